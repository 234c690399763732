// Package hold finds one point in time for a whole cluster: a set of log positions, one per partition, that were all
// current at the same moment. It stops the commits of all primaries, collects their positions, and lets them resume
// (rules B1 to B5 in ../replica/RULES.md). For a list it does the same with only the writes to some keys (S3, S4).
// Package capture and the simulator deliver its requests. The package is pure: it uses no goroutine, clock, socket or
// random source.
package hold

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/keyrange"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// UsualLimit is how long a hold lasts without a resume, unless the nodes are far apart (B3).
	UsualLimit = 200 * time.Millisecond
	// maxLimit caps that time between distant nodes.
	maxLimit = time.Second
	// resumeTimeout is how long the caller waits for the reply to a resume, which confirms that the node's holds lasted.
	resumeTimeout = 2 * time.Second
	// drainTimeout is how long a range hold waits for the commits of earlier writes.
	drainTimeout = 400 * time.Millisecond
)

// Request asks a node to hold its primaries, which stops their commits, or to resume them. The caller delivers each
// request at most once.
type Request struct {
	To         partition.NodeID
	ID         uint64 // the random ID of the attempt, which a hold and its resume share
	IsResume   bool
	Partitions []partition.ID
	// Scope restricts the hold to the writes that a list needs. It is nil for a backup, and empty in a list's resume.
	Scope *replica.HoldScope
	// IsRepeated means that the receiver asks its replicas again, because their range holds were draining. It is not sent.
	IsRepeated bool
	// RoundTrip is the round trip to the most distant node. It is not sent: caller and receiver each set their own.
	RoundTrip time.Duration
}

// limit returns how long a hold lasts without a resume. The resume waits for the node that is farthest from the caller,
// which can be twice as far as any node is from the receiver.
// A range hold must also last for the round that asks the homes.
func (q *Request) limit() time.Duration {
	if q.Scope != nil {
		return 2 * q.Timeout()
	}
	return min(max(2*q.RoundTrip, UsualLimit), maxLimit)
}

// Timeout returns how long the caller waits for the replies to the request. A later reply to a hold is of no
// use, because the holds of the other nodes have ended.
func (q *Request) Timeout() time.Duration {
	switch {
	case q.IsResume:
		return resumeTimeout
	case q.Scope != nil: // a commit may take a round trip too
		return min(drainTimeout+2*q.RoundTrip, maxLimit)
	}
	return q.limit()
}

// UndoTime returns how long the primaries should stay able to undo the writes that follow the request, which is zero
// unless it resumes the hold of a list. The list arrives after three messages, and may then have to wait for a Finish.
func (q *Request) UndoTime() time.Duration {
	if q.IsResume && q.Scope != nil {
		return 3 * q.RoundTrip
	}
	return 0
}

// Reply is a node's result for one partition of a request.
type Reply struct {
	Result    replica.HoldResult
	Point     replica.Point    // unset in the reply to a resume
	Decisions []entry.Decision // the commit records at that point
	Locks     []entry.Step     // the transactions that had locked a key of the request's scope
}

// Reply passes the request to the replica of one of its partitions. nextHash continues a rolling hash.
func (q *Request) Reply(
	g *replica.ExecutorGroup, now replica.Time, id partition.ID, nextHash func(uint64, *entry.Entry) uint64,
) Reply {
	if q.IsResume {
		return Reply{Result: g.Resume(now, q.ID, id)}
	}
	if q.Scope != nil {
		if !q.IsRepeated {
			g.HoldRange(now, q.ID, id, q.limit(), q.Scope)
		}
		point, result := g.RangePoint(q.ID, id)
		return Reply{Result: result, Point: point.Point, Decisions: point.Decisions, Locks: point.Locks}
	}

	point, result := g.Hold(now, q.ID, id, q.limit())

	// A new primary without enough in-sync replicas cannot apply the tail of its log. The point includes the tail,
	// because an earlier primary may have acknowledged those entries (B4).
	for _, e := range g.Tail(id) {
		point.Position = e.Position
		point.Hash = nextHash(point.Hash, e)
	}
	return Reply{Result: result, Point: point, Decisions: g.Decisions(id)}
}

// IsDraining reports whether the receiver must repeat the request before it replies.
func IsDraining(replies []Reply) bool {
	return slices.ContainsFunc(replies, func(r Reply) bool { return r.Result == replica.HoldDraining })
}

// Attempt is one attempt to find a point in time. It has two rounds: every node holds its primaries and reports their
// points, and then every node resumes them and confirms that its holds have lasted. If a range hold finds locks, a round
// in between holds their Decides. An Attempt is not safe for concurrent use.
type Attempt struct {
	id        uint64
	m         *partition.Map
	holds     []Request
	replies   int // each node replies twice: to the hold, and to the resume
	points    []replica.Point
	locks     []entry.Step // the locks whose homes have not been asked yet
	decisions entry.Decisions
	err       error // the first failure, which invalidates all points
}

// Begin returns an attempt for a backup and its first requests, one for each node with a primary. id must be random,
// and m must contain partitions. If one of them lacks a primary, the attempt fails immediately. The attempt leaves out
// the skipped partitions, which must be sorted.
func Begin(id uint64, m *partition.Map, skipped ...partition.ID) (*Attempt, []Request) {
	var partitions []partition.ID
	for p := range partition.ID(len(m.Partitions)) {
		if _, isSkipped := slices.BinarySearch(skipped, p); !isSkipped {
			partitions = append(partitions, p)
		}
	}

	a := newAttempt(id, m)
	requests := a.addHolds(id, partitions, nil)
	return a, requests
}

// BeginRange is like Begin, for the writes to some keys in some partitions.
func BeginRange(id uint64, m *partition.Map, partitions []partition.ID, keys keyrange.Set) (*Attempt, []Request) {
	a := newAttempt(id, m)
	requests := a.addHolds(id, partitions, &replica.HoldScope{Keys: keys})
	return a, requests
}

func newAttempt(id uint64, m *partition.Map) *Attempt {
	return &Attempt{id: id, m: m, points: make([]replica.Point, len(m.Partitions)), decisions: entry.Decisions{}}
}

// addHolds returns the requests that hold some partitions. If one of these lacks a primary, the attempt fails instead.
func (a *Attempt) addHolds(id uint64, partitions []partition.ID, scope *replica.HoldScope) (holds []Request) {
	indexOf := map[partition.NodeID]int{} // each node's index in holds
	for _, p := range partitions {
		c, ok := a.m.Partition(p)
		if !ok || c.Primary == "" {
			a.err = fmt.Errorf("%s has no primary", p)
			return nil
		}

		if _, ok := indexOf[c.Primary]; !ok {
			indexOf[c.Primary] = len(holds)
			holds = append(holds, Request{To: c.Primary, ID: id, Scope: scope})
		}
		q := &holds[indexOf[c.Primary]]
		q.Partitions = append(q.Partitions, p)
	}

	a.holds = append(a.holds, holds...)
	return holds
}

// Reply records the replies to a request, in the order of its partitions, or the reason why there are none. The
// caller calls Reply once for each request, and sends the requests that Reply returns.
func (a *Attempt) Reply(q Request, replies []Reply, err error) []Request {
	if a.err == nil {
		a.err = a.record(&q, replies, err)
	}

	// No primary may continue before the last one has stopped (B2), so only the last reply to a hold yields requests.
	// The primaries resume even if the attempt has failed.
	a.replies++
	if a.replies != len(a.holds) {
		return nil
	}
	if homes := a.holdHomes(); len(homes) > 0 {
		return homes
	}

	resumes := make([]Request, len(a.holds))
	for i, h := range a.holds {
		resumes[i] = Request{To: h.To, ID: h.ID, IsResume: true, Partitions: h.Partitions}
		if h.Scope != nil {
			resumes[i].Scope = &replica.HoldScope{}
		}
	}
	return resumes
}

// holdHomes returns the requests that hold the Decides of the reported locks, and ask for their commit records (S3). A
// home may write no listed key, so the first round has not stopped it.
func (a *Attempt) holdHomes() []Request {
	locks := a.locks
	a.locks = nil
	if a.err != nil {
		return nil
	}

	homes := map[partition.ID]bool{}
	scope := &replica.HoldScope{}
	for _, step := range locks {
		homes[step.Home] = true
		if !slices.Contains(scope.Decides, step.ID) {
			scope.Decides = append(scope.Decides, step.ID)
		}
	}
	return a.addHolds(a.id+1, slices.Sorted(maps.Keys(homes)), scope) // a home may have both holds
}

// record stores the points and commit records of one node's replies, or returns why the attempt has failed.
func (a *Attempt) record(q *Request, replies []Reply, err error) error {
	if err != nil {
		return fmt.Errorf("%s on node %s: %w", q.Partitions[0], q.To, err)
	}
	if len(replies) != len(q.Partitions) {
		return fmt.Errorf("%s on node %s: got %d replies for %d partitions",
			q.Partitions[0], q.To, len(replies), len(q.Partitions))
	}

	for i, id := range q.Partitions {
		if replies[i].Result != replica.Held {
			return fmt.Errorf("%s on node %s: %s", id, q.To, replies[i].Result)
		}
		if !q.IsResume && q.ID == a.id {
			a.points[id] = replies[i].Point
			a.locks = append(a.locks, replies[i].Locks...)
		}
		if len(replies[i].Decisions) > 0 {
			a.decisions[id] = replies[i].Decisions
		}
	}
	return nil
}

// IsDone reports whether Reply was called for every request.
func (a *Attempt) IsDone() bool { return a.replies == 2*len(a.holds) }

// Result returns the points of a finished attempt, by partition. The error names a partition and the reason.
func (a *Attempt) Result() ([]replica.Point, error) {
	if a.err != nil {
		return nil, a.err
	}
	return a.points, nil
}

// Decisions returns the commit records at the points of Result (B5).
func (a *Attempt) Decisions() entry.Decisions { return a.decisions }

// RangeResult is Result for the partitions of BeginRange. The first reply carries all commit records, because a home
// need not be among the partitions.
func (a *Attempt) RangeResult(partitions []partition.ID) ([]Reply, error) {
	if a.err != nil || len(partitions) == 0 {
		return nil, a.err
	}

	replies := make([]Reply, len(partitions))
	for i, id := range partitions {
		replies[i] = Reply{Result: replica.Held, Point: a.points[id]}
	}
	for _, home := range slices.Sorted(maps.Keys(a.decisions)) {
		replies[0].Decisions = append(replies[0].Decisions, a.decisions[home]...)
	}
	return replies, nil
}

// ListCut turns the replies of RangeResult into the cut of a list.
func ListCut(partitions []partition.ID, replies []Reply) *listing.Cut {
	cut := &listing.Cut{Offsets: make([]listing.PartitionOffset, len(partitions))}
	for i, r := range replies {
		at := r.Point
		cut.Offsets[i] = listing.PartitionOffset{
			Partition:   partitions[i],
			Lineage:     at.Lineage,
			Sequence:    at.Position.Sequence,
			ExpiredUpTo: at.Now,
		}
		for _, d := range r.Decisions {
			cut.Committed = append(cut.Committed, d.ID)
		}
	}
	return cut
}

// MaxAttempts is the number of consecutive failed attempts after which a backup fails.
const MaxAttempts = 10

// RetryAfter returns the pause after one or more failed attempts: 1 s, then 2 s, and 4 s from then on.
func RetryAfter(failed int) time.Duration { return time.Second << min(failed-1, 2) }
