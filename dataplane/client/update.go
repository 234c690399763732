package client

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// Update reads keys at one point in time, calls compute with their values, and applies the writes that compute
// returns. The whole update is atomic: if one of the keys has changed in the meantime, Update pauses and starts
// again. Because compute may run several times, it must not have side effects.
//
// Keys that do not exist are missing from the map. compute may also write keys that it has not read, up to 4,096 keys
// in total and one write per key. If compute returns an error or no operations, Update writes nothing and returns that
// error or nil.
//
// One deadline covers all rounds. If conflicts use it up, the error wraps ErrPreconditionFailed. It is safe to call
// Update again after any error except ErrOutcomeUnknown, which means that the writes may have been applied.
func (c *Client) Update(
	ctx context.Context, keys []string, compute func(values map[string]*Value) ([]Op, error),
) error {
	ctx, cancel := c.withDefaultTimeout(ctx)
	defer cancel()

	keys = slices.Compact(slices.Sorted(slices.Values(keys)))
	deadline, _ := ctx.Deadline()
	for round := 1; ; round++ {
		startedAt := time.Now()
		values, checks, err := c.readForUpdate(ctx, keys)
		if err != nil {
			return err
		}

		writes, err := compute(values)
		if err != nil {
			return err
		}
		if len(writes) == 0 {
			return nil
		}

		result, err := c.Txn().If(checks...).Then(writes...).Do(ctx)
		if err != nil {
			return err
		}
		if result.Succeeded {
			return nil
		}

		pause := conflictDelay(round, time.Since(startedAt), time.Until(deadline))
		if err := pauseBeforeWrite(ctx, pause, responseGrace); err != nil {
			return &Error{
				Operation:  "update",
				Key:        checks[result.FailedCheck].key,
				Kind:       ErrPreconditionFailed,
				Detail:     fmt.Sprintf("another client changed the key in round %d", round),
				retryable:  true,
				stopReason: err,
			}
		}
	}
}

// conflictDelay returns a random pause after a round that has lost a conflict. took is the duration of that round.
// The first pause may be many times as long, so that the transactions that are waiting for the same keys can finish.
// Later pauses shrink, to favour the clients that have waited longest. With 64 clients on 10 keys, exponential
// backoff had a third of the throughput, and starved some clients.
func conflictDelay(round int, took, timeLeft time.Duration) time.Duration {
	const (
		firstPauseFactor = 64 // the first pause lasts up to this many times as long as the round
		maxPause         = 4 * time.Second
		maxShrinkFactor  = 16 // the pauses stop shrinking after this many rounds
	)
	firstPause := min(firstPauseFactor*took, maxPause)
	longest := firstPause / time.Duration(min(round, maxShrinkFactor))
	longest = min(longest, timeLeft/3) // leave time for further rounds
	return rand.N(max(longest, firstRetryDelay))
}

// readForUpdate returns the values of keys, and for each key a Check that holds while the key is unchanged.
//
// An ETag is never reused, so a failed ETag check proves that no delayed attempt can still write, whereas a key can
// become absent again. The ETag checks therefore come first: a response names only the first check that fails.
func (c *Client) readForUpdate(ctx context.Context, keys []string) (map[string]*Value, []Check, error) {
	if len(keys) == 0 { // a node rejects an empty transaction
		return map[string]*Value{}, nil, nil
	}

	txn := c.Txn()
	for _, key := range keys {
		txn.Then(GetOp(key))
	}
	read, err := txn.Do(ctx)
	if err != nil {
		return nil, nil, err
	}

	values := map[string]*Value{}
	var present, absent []Check
	for i, key := range keys {
		v := read.Results[i].Value
		if v == nil {
			absent = append(absent, Absent(key))
			continue
		}

		values[key] = v
		check := ETag(key, v.ETag)
		check.isFinal = true
		present = append(present, check)
	}
	return values, append(present, absent...), nil
}
