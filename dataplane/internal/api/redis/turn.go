package redis

import (
	"hash/maphash"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// contendedTime is how long after a conflict the jobs for a key begin with a turn.
const contendedTime = time.Second

// conflicts has the time until which a key is contended, by the key's hash. A collision costs a needless turn. The
// type is safe for concurrent use.
type conflicts [4096]atomic.Int64

func (c *conflicts) of(key []byte) *atomic.Int64 {
	return &c[maphash.Bytes(keySeed, key)%uint64(len(c))]
}

func (c *conflicts) note(key []byte, now replica.Time) {
	c.of(key).Store(int64(now.Add(contendedTime)))
}

// turn is a replica.Turn at one or more primaries.
type turn struct {
	id       uint64
	requests []replica.Operation // one for each partition that was asked
}

// needsTurn reports whether a job would probably lose against other writers, after it has lost this many attempts.
func (j *job) needsTurn(lost int) bool {
	if j.isWatched { // after one conflict, EXEC usually returns null, and writes nothing
		return lost > 1
	}
	now := int64(j.server.backend.Now())
	return lost > 0 || slices.ContainsFunc(j.keys, func(key []byte) bool { return now < j.server.conflicts.of(key).Load() })
}

// takeTurn waits until the primaries hold back other writes of the keys. It asks them in the order of partitions, as
// a transaction takes its locks, so there is no deadlock.
func (j *job) takeTurn(values []*value) error {
	m, failure := j.call.Map()
	if failure != nil {
		return failure
	}
	parts := map[partition.ID][]*value{}
	for _, v := range values {
		id := partition.Of(v.key, len(m.Partitions))
		parts[id] = append(parts[id], v)
	}
	j.turn = &turn{id: rand.Uint64() | 1}
	for _, id := range slices.Sorted(maps.Keys(parts)) {
		op := readOf(parts[id])
		op.Turn = replica.Turn{ID: j.turn.id, Step: replica.TakeTurn}
		j.turn.requests = append(j.turn.requests, op)
		if r := j.do(op); r.Failure != nil {
			return r.Failure
		}
	}
	return nil
}

// cancelTurn ends a turn that no write has ended. If that fails, the turn expires.
func (j *job) cancelTurn() {
	if j.turn == nil {
		return
	}
	ops := j.turn.requests
	j.turn = nil
	for i := range ops {
		ops[i].Turn.Step = replica.CancelTurn
	}
	j.call.Do(ops, make([]request.Result, len(ops)))
}
