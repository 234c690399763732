package executor

import (
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/hold"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// Set contains all executors of a node. Its methods pass an input to every executor, and wait for the
// executors only if the method's comment says so. Executors that have stopped ignore the input.
type Set []*Executor

// Index returns the index of the executor that owns a group.
func (s Set) Index(group int) int { return group % len(s) }

// Of returns the executor that owns a partition.
func (s Set) Of(id partition.ID) *Executor { return s[s.Index(replica.ExecutorGroupOf(id))] }

// askGroup is Executor.ask for a query of a partition's group.
func (s Set) askGroup(id partition.ID, query func(*replica.ExecutorGroup, replica.Time) bool) bool {
	e := s.Of(id)
	return e.ask(func(t replica.Time) bool { return query(e.touch(replica.ExecutorGroupOf(id)), t) })
}

// forEachGroup calls f with every group, on the goroutine of its executor.
func (s Set) forEachGroup(f func(group *replica.ExecutorGroup, now replica.Time)) {
	for _, e := range s {
		e.inbox.addEvent(func(t replica.Time) {
			e.touchEach(func(group *replica.ExecutorGroup) { f(group, t) })
		})
	}
}

// SetMap gives the next map to the replicas. The caller must pass the maps in order.
func (s Set) SetMap(m *partition.Map) {
	stamp := m.Stamp()
	for _, e := range s {
		e.inbox.addEvent(func(t replica.Time) {
			e.touchEach(func(group *replica.ExecutorGroup) { group.SetMap(t, m) })
			e.outbox.forgetUnlinkedNodes()
			e.stamp.Store(&stamp)
		})
	}
}

// MapStamp returns the stamp of the newest map that all executors have applied. The stamp is zero before the
// first map.
func (s Set) MapStamp() (oldest partition.Stamp) {
	for i, e := range s {
		stamp := e.stamp.Load()
		if stamp == nil {
			return partition.Stamp{}
		}
		if i == 0 || stamp.Version < oldest.Version {
			oldest = *stamp
		}
	}
	return oldest
}

// StuckAfter is how long one batch may take before its executor counts as stuck.
const StuckAfter = 10 * time.Second

// IsStuck reports whether an executor has been handling one batch for StuckAfter.
func (s Set) IsStuck(now replica.Time) bool {
	return slices.ContainsFunc(s, func(e *Executor) bool {
		began := replica.Time(e.busySince.Load())
		return began != replica.NoTime && now.Sub(began) >= StuckAfter
	})
}

// SetConnected reports that the data link to a node went up or down.
func (s Set) SetConnected(node partition.NodeID, up bool) {
	s.forEachGroup(func(group *replica.ExecutorGroup, t replica.Time) { group.SetConnected(t, node, up) })
}

// Fence stops all replicas from serving, because another incarnation has replaced this process (F1): see
// replica.ExecutorGroup.Fence.
func (s Set) Fence() {
	s.forEachGroup(func(group *replica.ExecutorGroup, t replica.Time) { group.Fence(t) })
}

// BeginShutdown prepares the replicas for the exit of the process: they return their read grants
// (L4). It waits for the executors.
func (s Set) BeginShutdown() {
	s.forEachGroup(func(group *replica.ExecutorGroup, t replica.Time) { group.BeginShutdown(t) })

	// Wait until every executor has handled that event. No heartbeat may say that the node has resigned while a
	// replica still allows reads (C5).
	for _, e := range s {
		e.await(func(replica.Time) {})
	}
}

// GrantsSettled reports whether no other node has to wait for a read grant when this process exits.
// It waits for the executors.
func (s Set) GrantsSettled() bool {
	for _, e := range s {
		// The question is negated because a stopped executor answers false, and must count as settled.
		isUnsettled := e.ask(func(t replica.Time) bool {
			return slices.ContainsFunc(e.groups, func(group *ownedGroup) bool { return !group.GrantsSettled(t) })
		})
		if isUnsettled {
			return false
		}
	}
	return true
}

// Hold pauses or resumes the commits of some primaries for a backup, and waits for their replies. The executors handle
// the request concurrently. A stopped executor rejects it.
func (s Set) Hold(q *hold.Request) []hold.Reply {
	replies := make([]hold.Reply, len(q.Partitions))

	// Each executor fills in only the replies for its own partitions, so the slice needs no lock.
	fillReplies := func(e *Executor, t replica.Time) {
		for i, id := range q.Partitions {
			if s.Of(id) == e {
				group := e.touch(replica.ExecutorGroupOf(id))
				replies[i] = q.Reply(group, t, id, partitionfile.NextHash)
			}
		}
	}

	var wg sync.WaitGroup
	for _, e := range s {
		wg.Go(func() {
			e.await(func(t replica.Time) { fillReplies(e, t) })
		})
	}
	wg.Wait()
	return replies
}

// Tail returns the entries that a new primary cannot commit for lack of in-sync replicas, or nil: see
// replica.ExecutorGroup.Tail. It waits for an executor.
func (s Set) Tail(id partition.ID) (tail []*entry.Entry) {
	e := s.Of(id)
	e.await(func(replica.Time) {
		tail = e.touch(replica.ExecutorGroupOf(id)).Tail(id)
	})
	return tail
}

// Replicas returns the replicas of all executors, for a registration with the coordinators. Unless
// frozenUpTo is replica.NotFrozen, the replicas adopt no configuration from then on until a map above
// that version (see replica.ExecutorGroup.Freeze). Replicas waits for the executors.
func (s Set) Replicas(frozenUpTo uint64) (all []partition.StoredReplica) {
	for _, e := range s {
		e.await(func(replica.Time) {
			e.Freeze(frozenUpTo)
			for _, group := range e.groups {
				group.Copies(func(c replica.Copy) {
					all = append(all, c.Stored())
				})
			}
		})
	}
	return all
}

// Freeze stops the replicas from adopting configurations until a map above that version.
// replica.NotFrozen changes nothing. Freeze must be called before Run, or on the executor's goroutine.
func (e *Executor) Freeze(version uint64) {
	for _, group := range e.groups {
		group.Freeze(version)
	}
}

// VerifiedLogs returns the partitions whose logs are verified (T4), sorted. All executors must have stopped.
func (s Set) VerifiedLogs() (ids []partition.ID) {
	for _, e := range s {
		for _, group := range e.groups {
			group.Copies(func(c replica.Copy) {
				if c.Verified {
					ids = append(ids, c.Partition)
				}
			})
		}
	}
	slices.Sort(ids)
	return ids
}
