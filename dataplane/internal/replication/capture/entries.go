package capture

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// A run keeps its copies up to date by polling. A poll asks one node for the new log entries of all partitions that the
// run reads from that node, which is called their source.

const (
	// pollInterval is the minimum time between two polls of a node that has no backlog. In a large cluster, the
	// interval is pollGap times the number of nodes instead.
	pollInterval = 250 * time.Millisecond
	pollGap      = 2 * time.Millisecond
	// announceInterval is the time between two requests to a node that is no partition's source. Such a request
	// makes the node keep its whole history, from which a copy may continue.
	announceInterval = 5 * time.Second
	// maxPollsInFlight is how many nodes Run asks for entries at a time.
	maxPollsInFlight = 16
)

var (
	errNoReplica  = errors.New("the node has no replica")
	errNotServing = errors.New("the replica has neither a lease nor a read grant, so it may be out of date")
	errBehind     = errors.New("the replica has not applied the entries up to the point in time")
	errMissing    = errors.New("the replicas no longer have the entries that the backup needs next; " +
		"raise watch-history, or let the backup write faster")
	errLineage = errors.New("the partition has a new lineage")
)

// pollState is the part of a run that reads entries.
type pollState struct {
	pollsInFlight  int
	unwrittenBytes int // the total size of all partitionCopy.entries
	newBytes       int // the size of the entries since the last point of Follow
}

// polledCopy is a partition's copy as a part of a poll.
type polledCopy struct {
	copy     *partitionCopy
	restarts int // copy.restarts when the request was sent
}

// culprit is what a failed request is attributed to.
type culprit uint8

const (
	blameConnection culprit = iota // the connection to the cluster; another replica would not help
	blameReplica                   // the replica or its node
)

// needsEntries reports whether a copy may lack entries.
func (r *run) needsEntries(c *partitionCopy) bool {
	if c.stage == unread || c.stage == skipped {
		return false
	}
	return !r.hasPointInTime() || c.at.Position.Sequence < r.points[c.id].Position.Sequence
}

// requestEntries sends one request to each node that is due.
func (r *run) requestEntries() {
	now := time.Now()
	due := r.dueSources(now)
	if len(due) == 0 || !r.hasRoomForPoll() {
		return
	}

	for i := range r.copies {
		c := &r.copies[i]
		if list, ok := due[c.source]; ok && r.needsEntries(c) {
			due[c.source] = append(list, polledCopy{copy: c, restarts: c.restarts})
		}
	}

	for s, list := range due {
		switch {
		case len(list) == 0 && now.Sub(s.lastPollAt) < announceInterval:
			// The node needs no request in this interval.
			s.idleSince = now
			s.hasMore = false
		case r.hasRoomForPoll():
			r.sendPoll(s, list)
		}
	}
}

// dueSources returns an empty list for each node whose next poll is due. That includes the nodes that are no
// partition's source; see announceInterval.
func (r *run) dueSources(now time.Time) map[*source][]polledCopy {
	interval := max(pollInterval, pollGap*time.Duration(len(r.sources)))
	if r.hasPointInTime() {
		interval = tickInterval // secondaries are about to learn of the last commits
	}

	due := map[*source][]polledCopy{}
	for _, s := range r.sources {
		if !s.inFlight && (s.hasMore || now.Sub(s.idleSince) >= interval) {
			due[s] = nil
		}
	}
	return due
}

func (r *run) hasRoomForPoll() bool { return r.pollsInFlight < r.Scale(maxPollsInFlight) }

// pollRequest returns the request for the next entries of some partitions. It also names the node's snapshots, which
// keeps them open.
func (r *run) pollRequest(s *source, list []polledCopy) *request {
	var poll watch.Poll
	for _, polled := range list {
		p := watch.Followed{Partition: polled.copy.id}
		if !polled.copy.needsPositionOnly() {
			at := &polled.copy.at
			p.IsKnown = true
			p.At = watch.Offset{Lineage: at.Lineage, Sequence: at.Position.Sequence}
		}
		poll.Partitions = append(poll.Partitions, p)
	}

	q := &request{kind: kindPoll, to: s.node, poll: wire.AppendPoll(nil, &poll)}
	for _, t := range r.transfers {
		if t.source == s {
			q.sessions = append(q.sessions, t.session)
		}
	}
	return q
}

// sendPoll asks a node for the next entries of some partitions.
func (r *run) sendPoll(s *source, list []polledCopy) {
	q := r.pollRequest(s, list)
	s.inFlight = true
	s.lastPollAt = time.Now()
	r.pollsInFlight++
	r.askAsync(q, func(response *reply, err error) {
		s.inFlight = false
		s.idleSince = time.Now()
		s.hasMore = false
		r.pollsInFlight--

		if err != nil {
			r.failPoll(s, list, err)
		} else {
			r.takePollResult(s, list, response.data)
		}

		if r.unwrittenBytes > r.bufferLimit() {
			r.writeAllEntries()
		}
	})
}

func (r *run) bufferLimit() int {
	if r.isFollowing() {
		return followBufferBytes
	}
	return r.Scale(MaxBufferBytes)
}

// isOutdated reports whether a copy has restarted, or has stopped needing entries, since the request was sent.
func (r *run) isOutdated(polled polledCopy) bool {
	return polled.copy.restarts != polled.restarts || !r.needsEntries(polled.copy)
}

// failPoll handles a failed request for each of its partitions.
func (r *run) failPoll(s *source, list []polledCopy, err error) {
	blame := blameConnection
	if isNodeError(err) {
		blame = blameReplica
		s.failedAt = time.Now()
	}

	for _, polled := range list {
		if !r.isOutdated(polled) {
			r.retryOrGiveUp(polled.copy, s, err, blame)
		}
	}
}

// takePollResult handles a node's reply for each of its partitions.
func (r *run) takePollResult(s *source, list []polledCopy, encoded []byte) {
	result, err := wire.DecodePollResult(encoded)
	if err != nil {
		r.failPoll(s, list, err)
		return
	}

	batches := map[partition.ID]*watch.Batch{}
	for i := range result.Batches {
		batches[result.Batches[i].Partition] = &result.Batches[i]
	}
	unserved := map[partition.ID]bool{}
	for _, id := range result.Others {
		unserved[id] = true
	}
	isReplyFull := result.EntryBytes() > maxPollBytes

	for _, polled := range list {
		if r.isOutdated(polled) {
			continue
		}

		c := polled.copy
		switch {
		case batches[c.id] != nil:
			r.takeBatch(c, s, batches[c.id])
		case !unserved[c.id]: // the replica is serving, and there is nothing new
			r.takeBatch(c, s, &watch.Batch{Lineage: c.at.Lineage, Last: c.at.Position.Sequence, IsServing: true})
		case isReplyFull: // the node may have left the partition out only for lack of room
			s.hasMore = true
			c.noteBehind()
		default:
			r.retryOrGiveUp(c, s, errNoReplica, blameReplica)
		}
	}
}

func (c *partitionCopy) noteCaughtUp() {
	c.failingSince = time.Time{}
	c.behindSince = time.Time{}
}

func (c *partitionCopy) noteBehind() {
	if c.behindSince.IsZero() {
		c.behindSince = time.Now()
	}
}

// retryOrGiveUp handles one partition for which a poll has failed. The next poll retries it, at another replica if this
// one is to blame, unless the partition has been failing for too long.
func (r *run) retryOrGiveUp(c *partitionCopy, s *source, err error, blame culprit) {
	c.noteBehind()
	c.failingSince = cmp.Or(c.failingSince, time.Now())
	r.stopIfFailingTooLong(c, c.failingSince, s, err)

	// A broken connection says nothing about the partition, so it must not cause a partial capture to skip it.
	isFirstFailure := c.unservedSince.Before(c.failingSince) // unservedSince predates this series of failures
	if isFirstFailure || blame == blameConnection {
		c.unservedSince = time.Now()
	}

	if r.IsPartial && time.Since(c.unservedSince) >= skipAfter {
		r.giveUp(c, fmt.Errorf("no replica has served %s for %v: %w", c.id, skipAfter, err))
		return
	}
	if blame == blameReplica {
		r.chooseNextSource(c)
	}
}

// takeBatch continues a copy with a replica's batch. Because every applied entry is committed, any replica of the
// lineage may supply entries. But only a serving replica can confirm that there are no more.
func (r *run) takeBatch(c *partitionCopy, s *source, b *watch.Batch) {
	sameLineage := b.Lineage == c.at.Lineage
	switch {
	case !c.needsPositionOnly() && sameLineage && len(b.Entries) > 0:
		r.takeEntries(c, s, b)
	case !b.IsServing:
		r.retryOrGiveUp(c, s, errNotServing, blameReplica)
	case c.needsPositionOnly():
		r.beginCopy(c, b)
	case !sameLineage:
		r.restart(c, errLineage)
	case b.IsMissing:
		r.handleMissingEntries(c, s)
	case r.hasPointInTime() && time.Since(r.heldAt) >= maxLag:
		// The copy has not reached its point, so there are more entries, but this replica still offers none.
		r.retryOrGiveUp(c, s, errBehind, blameReplica)
	default: // a serving replica has nothing new
		c.noteCaughtUp()
	}
}

// beginCopy decides from a serving replica's position how a copy begins. The previous copy is reused if the
// partition has not changed since then. Otherwise the partition is queued for a snapshot.
func (r *run) beginCopy(c *partitionCopy, b *watch.Batch) {
	c.noteCaughtUp()
	c.continues = c.stage == comparing && b.Lineage == c.at.Lineage && b.Last == c.at.Position.Sequence
	if c.continues {
		c.stage = copied // verifyCopies compares the hashes at the point in time
		return
	}
	c.stage = unread
	r.waiting = append(r.waiting, c)
}

// handleMissingEntries tries the next replica after one has dropped the entries that a copy needs. Once all replicas
// have been tried, only a new snapshot can close the gap.
func (r *run) handleMissingEntries(c *partitionCopy, s *source) {
	c.misses++
	if c.misses >= len(r.layout.replicas[c.id]) {
		r.restart(c, errMissing)
		return
	}
	r.retryOrGiveUp(c, s, errMissing, blameReplica)
}

// takeEntries takes entries up to the point in time, and no further.
func (r *run) takeEntries(c *partitionCopy, s *source, b *watch.Batch) {
	c.failingSince = time.Time{}
	c.misses = 0

	for _, e := range b.Entries {
		if !r.needsEntries(c) {
			return
		}
		if last := c.at.Position.Sequence; e.Sequence != last+1 {
			r.restart(c, fmt.Errorf("node %q sent entry %d after entry %d", s.node, e.Sequence, last))
			return
		}
		r.bufferEntry(c, e)
	}

	if c.at.Position.Sequence < b.Last {
		s.hasMore = true
		c.noteBehind()
	} else {
		c.behindSince = time.Time{}
	}
}

// bufferEntry appends an entry to the copy's next piece, and writes the piece once it is full.
func (r *run) bufferEntry(c *partitionCopy, e *entry.Entry) {
	sizeBefore := len(c.entries)
	if c.entries == nil {
		c.entries = beginEntries(c.at.Hash)
	}
	c.entries = e.AppendTo(c.entries)
	c.at.Position = e.Position
	c.at.Hash = partitionfile.NextHash(c.at.Hash, e)
	r.unwrittenBytes += len(c.entries) - sizeBefore
	r.newBytes += len(c.entries) - sizeBefore

	if len(c.entries) >= maxPieceBytes {
		r.writeEntries(c)
	}
}

// writeEntries passes a copy's buffered entries, if there are any, to the caller as one piece.
func (r *run) writeEntries(c *partitionCopy) {
	if c.entries != nil {
		r.unwrittenBytes -= len(c.entries)
		r.emit(Piece{Partition: c.id, IsEntries: true, Data: c.entries})
		c.entries = nil
	}
}

func (r *run) writeAllEntries() {
	for i := range r.copies {
		r.writeEntries(&r.copies[i])
	}
}
