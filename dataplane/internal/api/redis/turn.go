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
	server *Server
	call   *request.Call
	id     uint64
	keys   []*value // the primaries may hold back the writes of these keys
}

// newTurn returns a turn without keys.
func newTurn(s *Server, call *request.Call) *turn {
	return &turn{server: s, call: call, id: rand.Uint64() | 1} // the ID 0 would mean no turn
}

// take waits until the primaries hold back other writes of the keys.
func (t *turn) take(values []*value) error {
	t.keys = slices.Clip(values)
	op := readOf(values)
	op.Action = replica.TakeTurn
	op.Turn.ID = t.id
	return failed(do(t.call, op).Failure)
}

// extend adds the keys that are free now to the turn, and returns them. It never waits for a key, which could
// deadlock because the turn already holds others.
func (t *turn) extend(values []*value) (added []*value) {
	const bundleSize = 1 // each key is granted or rejected on its own
	for i, r := range t.send(replica.TryTurn, values, bundleSize) {
		if r.Response.Outcome == replica.Decided {
			added = append(added, values[i])
		}
	}
	t.keys = append(t.keys, added...)
	return added
}

// cancel ends the turn for the keys that it still holds.
func (t *turn) cancel() {
	if len(t.keys) > 0 {
		t.send(replica.CancelTurn, t.keys, maxKeysPerBundle)
	}
}

// briefCall returns a call with little time, so that one silent primary does not fail a whole group.
func (t *turn) briefCall() request.Call { return t.call.Within(t.server.limits.Timeout / 8) }

// send sends a step of the turn to the primaries, in bundles of keys that share a partition. It returns the result
// of each bundle.
func (t *turn) send(step replica.Action, values []*value, bundleSize int) []request.Result {
	gets := getsOf(values)
	bundles := makeBundles(t.server.backend.Map(), gets, bundleSize)
	ops := make([]replica.Operation, len(bundles))
	for i, b := range bundles {
		ops[i] = replica.NewOperation(step, b.transactionOf(gets))
		ops[i].Turn.ID = t.id
	}

	results := make([]request.Result, len(ops))
	call := t.briefCall()
	call.Do(ops, results)

	// After a failed step, a primary may hold a turn that the group will neither use nor end.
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
