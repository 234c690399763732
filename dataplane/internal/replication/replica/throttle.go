package replica

// The throttle only ever delays entries for a learner. It never applies to an in-sync replica, because every commit
// would then wait for it.

// throttle limits how fast primaries send the backlog to the incoming replicas of moves: the entries
// that were in the log when replication started. New entries are not throttled, or a learner would
// never catch up with fast writers. Returning replicas are not throttled either, because acknowledged
// writes are one copy short until such a replica is back in sync.
type throttle struct {
	limited    bool
	available  int  // the bytes that may be sent; negative if the last message exceeded the allowance
	hasWaiters bool // a learner is waiting for a larger allowance
}

// isExhausted reports whether the backlog must wait for the next call of AllowCatchUp.
func (t *throttle) isExhausted() bool { return t.limited && t.available <= 0 }

// AllowCatchUp lets the group send that many more bytes of backlog. Unlimited removes the limit, which is the default.
func (g *ExecutorGroup) AllowCatchUp(now Time, bytes int) {
	g.advanceClock(now)
	t := &g.throttle
	t.limited = bytes >= 0
	if t.limited {
		t.available += bytes
	} else {
		t.available = 0
	}

	if !t.hasWaiters || t.isExhausted() {
		return
	}

	t.hasWaiters = false
	for _, r := range g.sorted {
		if r.throttled {
			r.throttled = false
			r.queueSend()
		}
	}
}

// CatchUpBacklog returns how many bytes AllowCatchUp must allow before the whole backlog can be sent, or zero if no
// learner is waiting.
func (g *ExecutorGroup) CatchUpBacklog() (bytes int) {
	if !g.throttle.hasWaiters {
		return 0
	}

	for _, r := range g.sorted {
		if !r.throttled || !r.isActingPrimary() {
			continue
		}
		for _, pr := range r.progress {
			if r.isThrottledCatchUp(pr) {
				bytes += r.log.bytes(pr.next-1, min(pr.backlogEnd, r.log.last().Sequence))
			}
		}
	}

	if bytes > 0 && g.throttle.available < 0 {
		overdraft := -g.throttle.available
		bytes += overdraft
	}
	return bytes
}
