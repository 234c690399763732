package redis

import (
	"bytes"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// A job that reads keys and writes them back must retry if another client changes one in between. For a contended key
// it therefore takes a turn: a short time in which the primaries delay other writes of its keys.

// contendedTime is how long after a conflict the jobs for a key begin with a turn.
const contendedTime = time.Second

// conflicts records until when each key counts as contended. It is indexed by the key's hash, and a collision only
// costs a needless turn. It is safe for concurrent use.
type conflicts [4096]atomic.Int64

func (c *conflicts) contendedUntil(key []byte) *atomic.Int64 {
	return &c[maphash.Bytes(keySeed, key)%uint64(len(c))]
}

// note marks a key as contended for the next contendedTime.
func (c *conflicts) note(key []byte, now replica.Time) {
	c.contendedUntil(key).Store(int64(now.Add(contendedTime)))
}

// lowestContended returns the lowest of the keys that is contended, or nil if none is.
func (c *conflicts) lowestContended(keys [][]byte, now replica.Time) (first []byte) {
	for _, key := range keys {
		isLower := first == nil || bytes.Compare(key, first) < 0
		if isLower && int64(now) < c.contendedUntil(key).Load() {
			first = key
		}
	}
	return first
}

// turn is a replica.Turn at one or more primaries.
type turn struct {
	id   uint64
	keys []*value // the primaries may hold back the writes of these keys
}

// newTurnID returns a random ID other than 0, which would mean no turn.
func newTurnID() uint64 { return rand.Uint64() | 1 }

// hasTurn reports whether the job has asked for a turn and not yet ended it.
func (j *job) hasTurn() bool { return j.turn != nil }

// needsTurn reports whether the job should take a turn, because it would probably lose against other writers. lost is
// the number of attempts that it has already lost.
func (j *job) needsTurn(lost int) bool {
	if j.isWatched { // after one conflict, EXEC usually returns null, and writes nothing
		return lost > 1
	}
	return lost > 0 || j.server.conflicts.lowestContended(j.keys, j.server.backend.Now()) != nil
}

// takeTurn waits until the primaries hold back other writes of the keys.
func (j *job) takeTurn(values []*value) error {
	j.turn = &turn{id: newTurnID(), keys: slices.Clip(values)}
	op := readOf(values)
	op.Action = replica.TakeTurn
	op.Turn.ID = j.turn.id
	return failed(j.do(op).Failure)
}

// extendTurn adds the keys that are free now to the turn, and returns them. It never waits for a key, which could
// deadlock because the job already holds others.
func (j *job) extendTurn(values []*value) (added []*value) {
	const bundleSize = 1 // each key is granted or rejected on its own
	for i, r := range j.stepTurn(replica.TryTurn, values, bundleSize) {
		if r.Response.Outcome == replica.Decided {
			added = append(added, values[i])
		}
	}
	j.turn.keys = append(j.turn.keys, added...)
	return added
}

// cancelTurn ends a turn that no write has ended.
func (j *job) cancelTurn() {
	if j.hasTurn() {
		j.stepTurn(replica.CancelTurn, j.turn.keys, maxKeysPerBundle)
		j.turn = nil
	}
}

// briefCall returns a call with little time, so that one silent primary does not fail a whole group.
func (j *job) briefCall() request.Call { return j.call.Within(j.server.limits.Timeout / 8) }

// stepTurn sends a step of the turn to the primaries, in bundles of keys that share a partition. It returns the result
// of each bundle.
func (j *job) stepTurn(step replica.Action, values []*value, bundleSize int) []request.Result {
	gets := getsOf(values)
	bundles := j.makeBundles(gets, bundleSize)
	ops := make([]replica.Operation, len(bundles))
	for i, b := range bundles {
		ops[i] = replica.NewOperation(step, b.transactionOf(gets))
		ops[i].Turn.ID = j.turn.id
	}

	results := make([]request.Result, len(ops))
	call := j.briefCall()
	call.Do(ops, results)

	// After a failed step, a primary may hold a turn that the job will neither use nor end.
	var inDoubt []replica.Operation
	for i := range results {
		if results[i].Failure != nil {
			inDoubt = append(inDoubt, ops[i])
		}
	}
	if len(inDoubt) > 0 {
		call.CancelTurnLater(inDoubt)
	}
	return results
}
