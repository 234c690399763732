package capture

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

const (
	// partitionTimeout is how long the requests for a partition may keep failing. It covers a failover or a restart.
	partitionTimeout = 2 * time.Minute
	// skipAfter is how long a partial capture waits for a partition that no replica serves. It covers a failover.
	skipAfter = 15 * time.Second
	// maxCopyAttempts is how many times a partition's copy may start.
	maxCopyAttempts = 10
	// maxRetryDoublings caps the growth of the pause before a copy starts over.
	maxRetryDoublings = 4
	// avoidFor is how long Run prefers other replicas to those of a node that has failed.
	avoidFor = 30 * time.Second
)

// stage is the progress of a partition's copy.
type stage uint8

const (
	unread    stage = iota // the partition needs a snapshot, and no piece has arrived yet
	probing                // a partial capture waits for a serving replica without occupying one of maxTransfers
	comparing              // it is not known yet whether the previous copy is still up to date
	copying                // the snapshot has begun, and entries follow it
	copied                 // the snapshot is complete, and only entries follow
	skipped                // a partial capture has given up on the partition
)

// partitionCopy tracks the copying of one partition: a snapshot, and the log entries that follow it.
type partitionCopy struct {
	id        partition.ID
	stage     stage
	continues bool   // the copy begins with the previous one
	restarts  int    // how often the copy started over; replies from before a restart are ignored
	at        Point  // the state after the last entry that was taken, without the time
	entries   []byte // a piece that is not written yet

	source        *source
	replicaIndex  int       // the index of source among the partition's replicas, modulo their number
	misses        int       // how many replicas in a row have lacked the next entries
	behindSince   time.Time // when the copy fell behind its replica, or zero if it is up to date
	failingSince  time.Time // when requests began to fail, or zero if the last one succeeded
	retryAt       time.Time // the earliest start of the next snapshot
	unservedSince time.Time // like failingSince, but ignoring failures of the connection to the cluster
}

// source is a node whose replicas the capture can read.
type source struct {
	node       partition.NodeID
	failedAt   time.Time // when the node last failed a request; see avoidFor
	inFlight   bool      // a request for entries is in flight
	idleSince  time.Time // when the last such request ended, or was skipped as unnecessary
	lastPollAt time.Time // when the last such request began; see announceInterval
	hasMore    bool      // the last reply had no room for all entries
}

// sourceFor returns the source for a node, which it creates on first use.
func (r *run) sourceFor(node partition.NodeID) *source {
	if r.sources[node] == nil {
		r.sources[node] = &source{node: node}
	}
	return r.sources[node]
}

// chooseSource sets a copy's source to the next in-sync replica, preferring nodes that have not failed recently. The
// primary comes last. If no replica is in sync, the request names no node, and fails at whichever node receives it.
func (r *run) chooseSource(c *partitionCopy) {
	replicas := r.layout.replicas[c.id]
	if len(replicas) == 0 {
		c.source = r.sourceFor("")
		return
	}

	sourceAt := func(index int) *source {
		node := r.layout.nodes[replicas[index%len(replicas)]]
		return r.sourceFor(node)
	}
	for i := range replicas {
		if time.Since(sourceAt(c.replicaIndex+i).failedAt) >= avoidFor {
			c.replicaIndex += i
			break
		}
	}
	c.source = sourceAt(c.replicaIndex)
}

// chooseNextSource switches a copy to another replica, if there is one.
func (r *run) chooseNextSource(c *partitionCopy) {
	r.isLayoutStale = true
	c.replicaIndex++
	r.chooseSource(c)
}

// isNodeError reports whether the target node failed, as opposed to the connection to the cluster.
func isNodeError(err error) bool {
	_, ok := errors.AsType[nodeError](err)
	return ok
}

// stopIfFailingTooLong ends the run if the requests for a partition have been failing for partitionTimeout.
func (r *run) stopIfFailingTooLong(c *partitionCopy, since time.Time, from *source, err error) {
	if time.Since(since) < partitionTimeout {
		return
	}

	err = fmt.Errorf("no replica of %s could be read for %v; the last attempt was at node %q: %w",
		c.id, partitionTimeout, from.node, err)
	if !r.isFollowing() {
		err = fmt.Errorf("%w; --partial skips such partitions", err)
	}
	r.stop(err)
}

// restart queues a partition for a new snapshot from another replica. This invalidates the point in time, because the
// snapshot may be newer.
func (r *run) restart(c *partitionCopy, reason error) {
	if r.isFollowing() {
		r.stop(fmt.Errorf("%w: %s: %w", ErrGap, c.id, reason))
		return
	}

	// In a full capture, an attempt that has read nothing does not count. partitionTimeout limits those.
	if c.stage != unread || r.IsPartial {
		c.restarts++
		if c.restarts >= maxCopyAttempts {
			r.giveUp(c, fmt.Errorf("%s was copied %d times without success: %w", c.id, c.restarts, reason))
			return
		}
		r.Logger.Info("copy for the backup interrupted; copying the partition again",
			slog.String("partition", c.id.String()), slog.Any("err", reason))
	}

	r.discard(c)
	c.retryAt = time.Now().Add(retryPause << min(c.restarts, maxRetryDoublings))
	r.chooseNextSource(c)

	switch {
	case r.IsPartial:
		c.stage = probing
	case isNodeError(reason):
		// Retry this copy first, because a wait behind other partitions would use up partitionTimeout.
		r.waiting = slices.Insert(r.waiting, 0, c)
	default:
		// A replica has replied, so the partition is no longer failing.
		r.waiting = append(r.waiting, c)
		c.failingSince = time.Time{}
	}
}

// needsPositionOnly reports whether the copy asks its replica for a position rather than for entries.
func (c *partitionCopy) needsPositionOnly() bool { return c.stage == probing || c.stage == comparing }

// giveUp skips a partition if the capture is partial and another partition remains. Otherwise it ends the run.
func (r *run) giveUp(c *partitionCopy, reason error) {
	isOnlyOneLeft := len(r.skipped)+1 == len(r.copies)
	if !r.IsPartial || isOnlyOneLeft {
		r.stop(reason)
		return
	}

	r.Logger.Warn("partition skipped; the backup continues without it",
		slog.String("partition", c.id.String()), slog.Any("err", reason))
	r.discard(c)
	c.stage = skipped
	c.at = Point{}
	i, _ := slices.BinarySearch(r.skipped, c.id)
	r.skipped = slices.Insert(r.skipped, i, c.id)
}

// discard drops a copy's progress, and with it the point in time.
func (r *run) discard(c *partitionCopy) {
	if i := slices.IndexFunc(r.transfers, func(t *transfer) bool { return t.copy == c }); i >= 0 {
		r.release(r.transfers[i])
		r.transfers = slices.Delete(r.transfers, i, i+1)
	}

	r.unwrittenBytes -= len(c.entries)
	c.stage = unread
	c.continues = false
	c.entries = nil
	c.misses = 0
	c.behindSince = time.Time{}
	r.points = nil // the next snapshot may be newer than the point in time
}
