package workload

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/scripts/internal/ledger"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// teller uses the accounts of package ledger over one protocol. An error means that a response contradicts the
// documentation.
type teller interface {
	// readGroup reads accounts at one point in time. The state is nil if the cluster is unavailable.
	readGroup(keys []string) (ledger.State, error)
	// increment makes a transfer without a read.
	increment(t *ledger.Transfer) (history.Outcome, error)
	// update reads both accounts, and writes their new balances if neither has changed.
	update(t *ledger.Transfer) (history.Outcome, error)
}

// RunTeller makes transfers and reads groups of accounts until ctx is done. Tellers with even numbers use the plain
// Redis port, if the nodes have one. An error means that the cluster has violated a guarantee.
func (w *Workload) RunTeller(ctx context.Context, l *ledger.Ledger, number int, seed uint64) error {
	c, err := w.newClient(number, seed)
	if err != nil {
		return err
	}
	defer c.Close()

	var via teller = httpTeller{c}
	isRedis := number%2 == 0 && w.Nodes[0].RedisAddr != ""
	if isRedis {
		r := w.newRedisClient(number, seed)
		defer r.close()
		via = redisTeller{r}
	}

	for err == nil && wait.Sleep(ctx, Between(c.Random, 0, 2*w.Pause+time.Millisecond)) {
		// half of all requests compete for group 0
		keys := l.Group(c.Random.IntN(2) * c.Random.IntN(ledger.Groups))
		if c.Random.IntN(4) == 0 {
			var state ledger.State
			if state, err = via.readGroup(keys); err == nil && state != nil {
				err = l.CheckGroup(state)
			}
			continue
		}

		order := c.Random.Perm(len(keys))
		t := &ledger.Transfer{
			Client:  number,
			From:    keys[order[0]],
			To:      keys[order[1]],
			Amount:  1 + c.Random.Int64N(1e9),
			IsRedis: isRedis,
		}
		transfer := via.increment
		if c.Random.IntN(3) == 0 {
			transfer = via.update
		} else {
			t.IsRetryable = !isRedis
		}

		l.Begin(t)
		var outcome history.Outcome
		outcome, err = transfer(t)
		l.End(t, outcome)
	}
	return err
}

// httpTeller is a teller with the Go client.
type httpTeller struct{ *Client }

// do runs one operation, sometimes with a deadline that ends it between two rounds of its commit.
func (c httpTeller) do(operation func(context.Context, *client.Client) error) (history.Outcome, error) {
	timeout := operationTimeout
	if c.Random.IntN(5) == 0 {
		timeout = Between(c.Random, 5*time.Millisecond, 500*time.Millisecond)
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	var e *client.Error
	switch err := operation(ctx, c.chooseClient()); {
	case err == nil:
		return history.Applied, nil
	case !errors.As(err, &e), errors.Is(err, client.ErrInvalid):
		return history.Unknown, err
	case errors.Is(err, client.ErrOutcomeUnknown):
		return history.Unknown, nil
	}
	return history.NotApplied, nil
}

func (c httpTeller) readGroup(keys []string) (state ledger.State, err error) {
	_, err = c.do(func(ctx context.Context, via *client.Client) error {
		return via.Update(ctx, keys, func(values map[string]*client.Value) (_ []client.Op, err error) {
			state, err = parseState(values)
			return nil, err
		})
	})
	return state, err
}

func (c httpTeller) increment(t *ledger.Transfer) (history.Outcome, error) {
	return c.do(func(ctx context.Context, via *client.Client) error {
		return SendTransfer(ctx, via, t)
	})
}

// SendTransfer makes a transfer with increments. Its receipt serves as the idempotency key, so it may be sent again.
func SendTransfer(ctx context.Context, via *client.Client, t *ledger.Transfer) error {
	_, err := via.Txn().Then(
		client.IncrementOp(t.From, -t.Amount),
		client.IncrementOp(t.To, t.Amount),
		client.IncrementOp(t.Receipt.Key, t.Receipt.Unit),
	).Do(ctx, client.IdempotencyKey(fmt.Sprintf("%s-%d", t.Receipt.Key, t.Receipt.Unit)))
	return err
}

func (c httpTeller) update(t *ledger.Transfer) (history.Outcome, error) {
	return c.do(func(ctx context.Context, via *client.Client) error {
		return via.Update(ctx, []string{t.From, t.To}, func(values map[string]*client.Value) ([]client.Op, error) {
			state, err := parseState(values)
			return []client.Op{
				client.PutOp(t.From, fmt.Append(nil, state[t.From]-t.Amount)),
				client.PutOp(t.To, fmt.Append(nil, state[t.To]+t.Amount)),
				client.IncrementOp(t.Receipt.Key, t.Receipt.Unit),
			}, err
		})
	})
}

func parseState(values map[string]*client.Value) (state ledger.State, err error) {
	state = ledger.State{}
	for key, v := range values {
		if state[key], err = strconv.ParseInt(string(v.Data), 10, 64); err != nil {
			return nil, fmt.Errorf("%s: %w", key, err)
		}
	}
	return state, nil
}

// ReadLedger returns the state of all keys of a ledger. A transfer of unknown outcome may still arrive, so ReadLedger
// reads until two passes agree.
func (w *Workload) ReadLedger(ctx context.Context, l *ledger.Ledger) (ledger.State, error) {
	c, err := w.newClient(0, 0)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	for last := ledger.State(nil); ; {
		state, err := readInBatches(ctx, c.chooseClient(), l.Keys())
		if err != nil || (last != nil && maps.Equal(state, last)) {
			return state, err
		}
		last = state
	}
}

func readInBatches(ctx context.Context, c *client.Client, keys []string) (ledger.State, error) {
	values := map[string]*client.Value{}
	for batch := range slices.Chunk(keys, 250) {
		var reads []client.Op
		for _, key := range batch {
			reads = append(reads, client.GetOp(key))
		}
		results, err := c.Batch(ctx, reads)
		if err != nil {
			return nil, err
		}
		for i, r := range results {
			if r.Value != nil {
				values[batch[i]] = r.Value
			}
		}
	}
	return parseState(values)
}
