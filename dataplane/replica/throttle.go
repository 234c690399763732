package replica

// throttle limits how fast primaries send the backlog to learners that a move brings: the entries
// that were in the log when replication started. New entries are not throttled, or a learner would
// never catch up with fast writers. Replicas that return are not throttled either, because until
// they are in sync, one disk fewer has each acknowledged write.
type throttle struct {
	limited   bool
	available int  // bytes; negative after a message that was larger than the rest
	throttled bool // a learner waits
}

// AllowCatchUp allows that many more bytes of backlog. A negative number removes the limit. There
// is none at first.
func (g *Shard) AllowCatchUp(now Time, bytes int) {
	g.advanceClock(now)
	t := &g.throttle
	if t.limited = bytes >= 0; t.limited {
		t.available += bytes
	} else {
		t.available = 0
	}
	if !t.throttled || t.limited && t.available <= 0 {
		return
	}
	t.throttled = false
	for _, r := range g.sorted {
		if r.throttled {
			r.throttled = false
			r.queueSend()
		}
	}
}

// CatchUpBacklog returns how many bytes AllowCatchUp must allow for all backlog that waits. It is
// zero if no learner waits.
func (g *Shard) CatchUpBacklog() (bytes int) {
	if !g.throttle.throttled {
		return 0
	}
	for _, r := range g.sorted {
		if !r.throttled || !r.isPrimary() {
			continue
		}
		for _, pr := range r.progress {
			if r.isThrottledCatchUp(pr) {
				bytes += r.log.bytes(pr.next-1, min(pr.backlogEnd, r.log.last().Sequence))
			}
		}
	}
	if bytes > 0 {
		bytes += max(0, -g.throttle.available)
	}
	return bytes
}

// isThrottledCatchUp reports whether the next entry for the replica is backlog that the throttle
// limits.
func (r *replica) isThrottledCatchUp(pr *progress) bool {
	return !pr.inSync && pr.node == r.move.incoming && pr.state == stateReplicate && pr.next <= pr.backlogEnd
}

// waitForThrottle reports whether the next entry must wait for AllowCatchUp. The wait does not
// count as a lack of progress if the learner has acknowledged everything that it was sent.
func (r *replica) waitForThrottle(pr *progress) bool {
	if t := &r.g.throttle; !r.isThrottledCatchUp(pr) || !t.limited || t.available > 0 {
		return false
	}
	r.g.throttle.throttled, r.throttled = true, true
	if pr.lastSent <= pr.match {
		pr.progressAt = r.g.now
	}
	return true
}
