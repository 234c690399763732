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

// contendedTime is how long after a conflict the jobs for a key begin with a turn.
const contendedTime = time.Second

// conflicts records until when each key counts as contended. It is indexed by the key's hash, and a collision only
// costs a needless turn. It is safe for concurrent use.
type conflicts [4096]atomic.Int64

func (c *conflicts) of(key []byte) *atomic.Int64 {
	return &c[maphash.Bytes(keySeed, key)%uint64(len(c))]
}

func (c *conflicts) note(key []byte, now replica.Time) {
	c.of(key).Store(int64(now.Add(contendedTime)))
}

// firstOf returns the lowest of the keys that is contended, or nil if none is.
func (c *conflicts) firstOf(keys [][]byte, now replica.Time) (first []byte) {
	for _, key := range keys {
		isLower := first == nil || bytes.Compare(key, first) < 0
		if isLower && int64(now) < c.of(key).Load() {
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

// needsTurn reports whether the job should take a turn, because it would probably lose against other writers. lost is
// the number of attempts that it has already lost.
func (j *job) needsTurn(lost int) bool {
	if j.isWatched { // after one conflict, EXEC usually returns null, and writes nothing
		return lost > 1
	}
	return lost > 0 || j.server.conflicts.firstOf(j.keys, j.server.backend.Now()) != nil
}

// takeTurn waits until the primaries hold back other writes of the keys.
func (j *job) takeTurn(values []*value) error {
	j.turn = &turn{id: rand.Uint64() | 1, keys: slices.Clip(values)} // an ID of 0 would mean no turn
	op := readOf(values)
	op.Turn = replica.Turn{ID: j.turn.id, Step: replica.TakeTurn}
	return failed(j.do(op).Failure)
}

// extendTurn adds the keys that are free now to the turn, and returns them. It never waits for a key, which could
// deadlock because the job already holds others. If a reply comes too late, that key's turn expires unused.
func (j *job) extendTurn(values []*value) (added []*value) {
	for i, r := range j.stepTurn(replica.TryTurn, values, 1) {
		if r.Response.Outcome == replica.Decided {
			added = append(added, values[i])
		}
	}
	j.turn.keys = append(j.turn.keys, added...)
	return added
}

// cancelTurn ends a turn that no write has ended. If that fails, the turn expires.
func (j *job) cancelTurn() {
	if j.turn != nil {
		j.stepTurn(replica.CancelTurn, j.turn.keys, maxBundle)
		j.turn = nil
	}
}

// briefCall returns a call with little time, so that one silent primary does not fail a whole group.
func (j *job) briefCall() request.Call { return j.call.Within(j.server.limits.Timeout / 8) }

// stepTurn sends a step for each bundle of at most size keys.
func (j *job) stepTurn(step replica.TurnStep, values []*value, size int) []request.Result {
	gets := getsOf(values)
	bundles := j.bundle(gets, size)
	ops := make([]replica.Operation, len(bundles))
	for i, b := range bundles {
		ops[i] = transactOperation(b.of(gets))
		ops[i].Turn = replica.Turn{ID: j.turn.id, Step: step}
	}

	results := make([]request.Result, len(ops))
	call := j.briefCall()
	call.Do(ops, results)
	return results
}
