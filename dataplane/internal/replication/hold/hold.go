// Package hold finds one point in time for a whole cluster: a set of log positions, one per partition, that were all
// current at the same moment. It stops the commits of all primaries, collects their positions, and lets them resume
// (rules B1 to B5 in ../replica/RULES.md). Package capture and the simulator deliver its requests. The package is pure:
// it uses no goroutine, clock, socket or random source.
package hold

import (
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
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
)

// Request asks a node to hold its primaries, which stops their commits, or to resume them. The caller delivers each
// request at most once.
type Request struct {
	To         partition.NodeID
	ID         uint64 // the random ID of the attempt, which a hold and its resume share
	IsResume   bool
	Partitions []partition.ID
	// RoundTrip is the round trip to the most distant node. It is not sent: caller and receiver each set their own.
	RoundTrip time.Duration
}

// limit returns how long a hold lasts without a resume. The resume waits for the node that is farthest from the caller,
// which can be twice as far as any node is from the receiver.
func (q *Request) limit() time.Duration { return min(max(2*q.RoundTrip, UsualLimit), maxLimit) }

// Timeout returns how long the caller waits for the replies to the request. A later reply to a hold is of no
// use, because the holds of the other nodes have ended.
func (q *Request) Timeout() time.Duration {
	if q.IsResume {
		return resumeTimeout
	}
	return q.limit()
}

// Reply is a node's result for one partition of a request.
type Reply struct {
	Result    replica.HoldResult
	Point     replica.Point    // unset in the reply to a resume
	Decisions []entry.Decision // the commit records at that point
}

// Reply passes the request to the replica of one of its partitions. nextHash continues a rolling hash.
func (q *Request) Reply(
	g *replica.ExecutorGroup, now replica.Time, id partition.ID, nextHash func(uint64, *entry.Entry) uint64,
) Reply {
	if q.IsResume {
		return Reply{Result: g.Resume(now, q.ID, id)}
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

// Attempt is one attempt to find a point in time. It has two rounds: every node holds its primaries and reports their
// points, and then every node resumes them and confirms that its holds have lasted. It is not safe for concurrent use.
type Attempt struct {
	holds     []Request
	replies   int // each node replies twice: to the hold, and to the resume
	points    []replica.Point
	decisions entry.Decisions
	err       error // the first failure, which invalidates all points
}

// Begin returns an attempt and its first requests, one for each node with a primary. id must be random, and m must
// contain partitions. If one of them lacks a primary, the attempt fails immediately. The attempt leaves out the skipped
// partitions, which must be sorted.
func Begin(id uint64, m *partition.Map, skipped ...partition.ID) (*Attempt, []Request) {
	a := &Attempt{points: make([]replica.Point, len(m.Partitions)), decisions: entry.Decisions{}}
	indexOf := map[partition.NodeID]int{} // each node's index in a.holds
	for i := range m.Partitions {
		c := &m.Partitions[i]
		if _, isSkipped := slices.BinarySearch(skipped, c.ID); isSkipped {
			continue
		}
		if c.Primary == "" {
			return &Attempt{err: fmt.Errorf("%s has no primary", c.ID)}, nil
		}

		if _, ok := indexOf[c.Primary]; !ok {
			indexOf[c.Primary] = len(a.holds)
			a.holds = append(a.holds, Request{To: c.Primary, ID: id})
		}
		q := &a.holds[indexOf[c.Primary]]
		q.Partitions = append(q.Partitions, c.ID)
	}
	return a, a.holds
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

	resumes := make([]Request, len(a.holds))
	for i, h := range a.holds {
		h.IsResume = true
		resumes[i] = h
	}
	return resumes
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
		if !q.IsResume {
			a.points[id] = replies[i].Point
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

// MaxAttempts is the number of consecutive failed attempts after which a backup fails.
const MaxAttempts = 10

// RetryAfter returns the pause after one or more failed attempts: 1 s, then 2 s, and 4 s from then on.
func RetryAfter(failed int) time.Duration { return time.Second << min(failed-1, 2) }
