// Package routing decides where a client's request goes next: to which node and in which
// epoch, or whether the request waits for a newer partition map. When the request ends, the package reports what is
// known about its outcome. The gateway and the simulator drive each Request.
//
// The package is pure: it uses no goroutines, no clock and no I/O. The caller passes in the time.
package routing

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// The waits between attempts double from minBackoff to maxBackoff. There is no jitter,
// because a run of the simulator must be reproducible. A newer epoch ends a wait early.
const (
	minBackoff = 5 * time.Millisecond
	maxBackoff = 200 * time.Millisecond
	// maxUnsentBackoff limits the wait after an attempt that did not leave this node. Such
	// an attempt costs little, and no map announces that the connection is back.
	maxUnsentBackoff = 20 * time.Millisecond
)

// DeadlineGrace is how long after the deadline a request waits for the response to its last
// attempt. The primary checks the deadline by its own clock and then returns TimedOut, which
// is more informative than no response. The grace covers the response's return trip.
const DeadlineGrace = 500 * time.Millisecond

// mapCheckInterval is how often a request checks the map while it waits for a response. The
// primary may be paused or unreachable, and another node may be primary by then.
const mapCheckInterval = 250 * time.Millisecond

// finalMapCheckInterval replaces mapCheckInterval shortly before the deadline. Otherwise a failover that ends
// in time could fall between the last check and the deadline.
const finalMapCheckInterval = 50 * time.Millisecond

// notInDoubt is the value of Request.inDoubt as long as no attempt can have been logged.
const notInDoubt partition.Epoch = 0

// noNode is the primary of a configuration that has none.
const noNode partition.NodeID = ""

// Request is the state of one client request. At most one attempt is in flight. A Request is
// not safe for concurrent use. Reset starts a request.
type Request struct {
	partition partition.ID
	action    replica.Action
	deadline  replica.Time // by the clock of the node that received the request

	// inDoubt is the highest epoch of an attempt that may be in a log, or may still get
	// there (rule Q4). Reads are always notInDoubt.
	inDoubt partition.Epoch
	// newerConf is the newest configuration that a response contained.
	newerConf *partition.Configuration

	attempts int
	last     attempt
	backoff  time.Duration
	retryAt  replica.Time // no attempt begins before this time, unless there is a newer epoch
	reason   Reason       // why the last attempt did not complete the request

	finished bool
	result   Decision
}

// attempt describes where a request was last sent.
type attempt struct {
	inFlight     bool
	epoch        partition.Epoch
	to           partition.NodeID
	nextMapCheck replica.Time
}

// Reset starts a new request and reuses the memory of r. The deadline is by the clock of the
// node that received the request.
func (r *Request) Reset(id partition.ID, action replica.Action, deadline replica.Time) {
	*r = Request{partition: id, action: action, deadline: deadline}
}

func (r *Request) isWrite() bool { return r.action != replica.Get }

// Attempts returns the number of attempts so far.
func (r *Request) Attempts() int { return r.attempts }

// Next returns what to do now. The caller calls Next at the start, after Responded and Failed,
// when a newer map arrives, and at Decision.Until. m may be nil.
func (r *Request) Next(now replica.Time, m *partition.Map) Decision {
	if r.finished {
		return r.result
	}
	if r.last.inFlight {
		if !r.hasPrimaryChanged(now, m) {
			return r.waitForResponse(now)
		}
		// The old primary may be dead. Since it may also have logged the write, the outcome is in doubt.
		r.abandonAttempt(now)
	}

	switch {
	case now >= r.deadline:
		return r.finishWithoutResponse(r.reason)
	case m == nil:
		return r.finishWithoutResponse(NoMap)
	case !isPlaced(m): // an operator must act first, so there is nothing to wait for
		return r.finishWithoutResponse(NotPlaced)
	}

	c := r.configuration(m)
	switch {
	case c == nil:
		return r.finishWithoutResponse(NoSuchPartition)
	case c.Primary == noNode:
		r.reason = NoPrimary
		return r.waitForMap(m, r.deadline)
	case now < r.retryAt && c.Epoch <= r.last.epoch:
		return r.waitForMap(m, r.retryAt)
	}
	return r.send(now, c)
}

// hasPrimaryChanged reports whether a check of the map is due, and finds another primary than that of the last attempt.
func (r *Request) hasPrimaryChanged(now replica.Time, m *partition.Map) bool {
	isCheckDue := now >= r.last.nextMapCheck && now < r.deadline
	if !isCheckDue || m == nil || !isPlaced(m) {
		return false
	}

	c := r.configuration(m)
	if c == nil || c.Epoch <= r.last.epoch {
		return false
	}
	return c.Primary != r.last.to && c.Primary != noNode
}

// abandonAttempt stops waiting for the attempt in flight, if there is one.
func (r *Request) abandonAttempt(now replica.Time) {
	const maybeSent = true
	r.Failed(now, maybeSent)
}

// configuration returns the partition's newest known configuration, from the map or from a
// response. It returns nil if the partition is not in the map. A response from another lineage is ignored, because a
// new lineage may mark the start or the end of a restore, and only the map determines which requests are served then.
// The same holds for a response from beyond a fence, behind which the cluster may be closed.
func (r *Request) configuration(m *partition.Map) *partition.Configuration {
	if int(r.partition) >= len(m.Partitions) {
		return nil
	}
	c := &m.Partitions[r.partition]
	if r.newerConf != nil && c.Epoch.IsFencedBy(r.newerConf.Epoch) {
		return c
	}
	if r.newerConf != nil && r.newerConf.Epoch > c.Epoch && r.newerConf.Lineage == c.Lineage {
		return r.newerConf
	}
	return c
}

func (r *Request) send(now replica.Time, c *partition.Configuration) Decision {
	if c.Epoch > r.last.epoch {
		r.backoff = 0
	}
	r.attempts++
	r.last = attempt{inFlight: true, epoch: c.Epoch, to: c.Primary, nextMapCheck: r.nextMapCheck(now)}
	r.retryAt = replica.NoTime

	until := min(r.last.nextMapCheck, r.deadline.Add(DeadlineGrace))
	d := Decision{Step: Send, To: c.Primary, Epoch: c.Epoch, Until: until}
	if r.inDoubt == c.Epoch {
		// A lost attempt of this epoch may still arrive. The number lets the primary reject it (rule Q4).
		d.Attempt = r.attempts
	}
	return d
}

func (r *Request) nextMapCheck(now replica.Time) replica.Time {
	if left := r.deadline.Sub(now); left > 0 && left <= 2*mapCheckInterval {
		return now.Add(finalMapCheckInterval)
	}
	return now.Add(mapCheckInterval)
}

func (r *Request) waitForMap(m *partition.Map, until replica.Time) Decision {
	return Decision{Step: WaitForMap, MapVersion: m.Version, Until: min(until, r.deadline), Reason: r.reason}
}

// waitForResponse waits for the attempt in flight, until the grace after the deadline ends.
func (r *Request) waitForResponse(now replica.Time) Decision {
	until := r.deadline.Add(DeadlineGrace)
	if now < until {
		if r.last.nextMapCheck <= now {
			r.last.nextMapCheck = r.nextMapCheck(now)
		}
		return Decision{Step: WaitForResponse, Until: min(r.last.nextMapCheck, until)}
	}
	r.abandonAttempt(now)
	return r.finishWithoutResponse(NoResponse)
}

// finishWithoutResponse ends the request without a response. The verdict is Unavailable only if no
// attempt can be in a log.
func (r *Request) finishWithoutResponse(reason Reason) Decision {
	if r.isWrite() && r.inDoubt != notInDoubt {
		return r.finish(Decision{Step: Finish, Verdict: OutcomeUnknown, Reason: reason})
	}
	return r.finish(Decision{Step: Finish, Verdict: Unavailable, Reason: reason})
}

func (r *Request) finish(d Decision) Decision {
	r.finished = true
	r.result = d
	return d
}

// isPlaced reports whether the cluster has created its partitions.
func isPlaced(m *partition.Map) bool { return len(m.Partitions) > 0 }

// Responded handles the response to the attempt in flight, and ignores responses to attempts that have ended. The
// responding node must have checked its lease (replica.Response.CheckLease).
func (r *Request) Responded(now replica.Time, response replica.Response) {
	if r.finished || !r.last.inFlight {
		return
	}
	r.last.inFlight = false
	r.noteConfiguration(response.Configuration)

	switch response.Outcome {
	case replica.Done:
		r.handleDone(now, response)
	case replica.Found, replica.NotFound:
		r.handleLookup(now, response)
	case replica.PreconditionFailed, replica.InProgress, replica.KeyReused,
		replica.Decided, replica.Voted, replica.Aborted, replica.Duplicate:
		r.handleUnlogged(now, response)
	case replica.Overloaded, replica.DiskFull:
		// There is no retry here: the waiting request would hold its value in memory, which
		// is what the nodes are short of. The client gets the response and may retry.
		r.handleUnlogged(now, response)
	case replica.NotPrimary:
		r.retryLater(now, WrongPrimary)
	case replica.TimedOut:
		r.retryLater(now, NotReady)
		if response.IsLocked {
			r.reason = KeyLocked
		}
	case replica.LeaseExpired:
		r.retryLater(now, LeaseLost)
	case replica.StorageFailed:
		r.retryLater(now, ReplicaFailed)
	case replica.Forgotten:
		// The primary considers the request finished, so an earlier attempt may have been applied and its
		// result dropped. No other attempt can find out more.
		r.markInDoubt()
		r.finishWithoutResponse(NoResponse)
	default: // the outcome is Unknown, or was added by a later release
		r.markInDoubt()
		r.retryLater(now, NoResponse)
	}
}

// noteConfiguration keeps the configuration from a response, which may be nil, if it is the newest so far.
func (r *Request) noteConfiguration(c *partition.Configuration) {
	if c == nil || c.ID != r.partition {
		return
	}
	if r.newerConf == nil || c.Epoch > r.newerConf.Epoch {
		r.newerConf = c
	}
}

// handleLookup handles Found and NotFound. The only write with such an outcome is the Touch of a missing key.
func (r *Request) handleLookup(now replica.Time, response replica.Response) {
	switch {
	case !r.isWrite():
		r.finishWithResponse(response)
	case r.action == replica.Touch && response.Outcome == replica.NotFound:
		r.handleUnlogged(now, response)
	default: // the response does not match the request
		r.retryLater(now, WrongPrimary)
	}
}

// handleDone handles the response to an applied write. A DELETE of a missing key logs nothing
// (rule W5), so its response carries no sequence and proves as little as a failed condition.
func (r *Request) handleDone(now replica.Time, response replica.Response) {
	switch {
	case !r.isWrite(): // the response does not match the request
		r.retryLater(now, WrongPrimary)
	case response.Result.Sequence == 0:
		r.handleUnlogged(now, response)
	default:
		r.finishWithResponse(response)
	}
}

// Failed ends the attempt in flight without a response. maybeSent says whether the operation
// may have left this node.
func (r *Request) Failed(now replica.Time, maybeSent bool) {
	if r.finished || !r.last.inFlight {
		return
	}
	r.last.inFlight = false
	if maybeSent {
		r.markInDoubt()
		r.retryLater(now, NoResponse)
		return
	}

	r.retryLater(now, Unreachable)
	r.backoff = min(r.backoff, maxUnsentBackoff)
	r.retryAt = now.Add(r.backoff)
}

// Abandon ends the request because the caller stops waiting. Abandon returns what is known of the
// outcome. An attempt in flight may still be applied.
func (r *Request) Abandon(now replica.Time) Decision {
	r.abandonAttempt(now)
	if r.finished {
		return r.result
	}
	return r.finishWithoutResponse(Abandoned)
}

// handleUnlogged handles a response which states that the request is not in the log. The primary
// looked up the request ID first. That response is final, because the primary rejects all earlier
// attempts from then on: by their epoch, or by their number (rule Q4). A response without an
// epoch has not come from the primary, and proves nothing.
func (r *Request) handleUnlogged(now replica.Time, response replica.Response) {
	if r.isWrite() && r.inDoubt != notInDoubt {
		if response.Epoch < r.inDoubt {
			r.retryLater(now, NoResponse)
			return
		}
		r.inDoubt = notInDoubt
	}
	r.finishWithResponse(response)
}

func (r *Request) finishWithResponse(response replica.Response) {
	r.finish(Decision{Step: Finish, Verdict: Responded, Response: response})
}

// markInDoubt records that the last attempt of a write may have been logged, or may still be.
func (r *Request) markInDoubt() {
	if r.isWrite() {
		r.inDoubt = max(r.inDoubt, r.last.epoch)
	}
}

// retryLater sets the time of the next attempt.
func (r *Request) retryLater(now replica.Time, reason Reason) {
	r.reason = reason
	r.backoff = min(max(2*r.backoff, minBackoff), maxBackoff)
	r.retryAt = now.Add(r.backoff)
}
