package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/history"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/partition"
)

// watchFeeds passes committed entries from replicas to the watches of a process.
type watchFeeds struct {
	hub     *watch.Hub
	log     *history.Log
	sources *watch.Sources
	asked   []partition.NodeID // for each partition, the node whose reply is pending, or ""
	// confirmedAt is when a serving replica last confirmed that the hub has all entries of each partition.
	confirmedAt []time.Time

	subscribers map[*process]*watch.Subscriber
}

const (
	// feedTimeout is how long a process waits for another one's entries.
	feedTimeout = 500 * time.Millisecond
	// pollWait is how long a replica waits for a change before it replies to a poll, in steps of pollStep.
	pollWait = 150 * time.Millisecond
	pollStep = 30 * time.Millisecond
	// confirmationLifetime is shorter than in a node, so that more watches resume without some partitions.
	confirmationLifetime = 400 * time.Millisecond
)

func (w *world) newWatchFeeds() watchFeeds {
	const backlogBytes = 1 << 20
	return watchFeeds{
		hub:     watch.NewHub(w.settings.Partitions, backlogBytes),
		log:     history.NewLog(w.profile.historyBytes),
		sources: watch.NewSources(),
		asked:   make([]partition.NodeID, w.settings.Partitions),

		confirmedAt: make([]time.Time, w.settings.Partitions),
		subscribers: map[*process]*watch.Subscriber{},
	}
}

func (p *process) wallTime() time.Time { return time.Unix(0, int64(p.now())) }

// feedWatches asks a replica of each followed partition for its next entries.
func (p *process) feedWatches() {
	w := p.n.w
	p.later(w.between(5*time.Millisecond, 40*time.Millisecond), p.feedWatches)
	if p.currentMap == nil || len(p.currentMap.Partitions) == 0 || p.isFenced() {
		return
	}

	for _, f := range p.watches.hub.Followed(nil) {
		if p.watches.asked[f.Partition] != "" {
			continue // the reply to the previous poll may still arrive
		}

		node, ok := p.watches.sources.Choose(&p.currentMap.Partitions[f.Partition], p.n.id, p.serves(f.Partition))
		switch {
		case !ok:
			// No replica can be asked, so the next round tries again.
		case node == p.n.id:
			if b, ok := p.readBatch(f, watch.AllEntries()); ok {
				p.takeBatch(f, &b)
			}
		default:
			p.followAt(node, f)
		}
	}

	for _, id := range p.watches.hub.TakeAwaited() {
		if node := p.watches.asked[id]; node != "" {
			p.sendPoll(node, watch.Poll{Kind: watch.Hurry}, func(*watch.PollResult) {})
		}
	}

	const pruneChance = 0.05
	if w.chance(pruneChance) {
		p.watches.hub.PruneTargets()
	}
	p.watches.hub.Flush(p.wallTime())
	p.checkLocks()
}

// partitionsBehind is the watch.Hub.Behind of the process.
func (p *process) partitionsBehind(first partition.ID, count int) []partition.ID {
	return slices.DeleteFunc(watch.PartitionsFrom(first, count), func(id partition.ID) bool {
		return p.wallTime().Sub(p.watches.confirmedAt[id]) <= confirmationLifetime
	})
}

// checkLocks asks the primaries for the lock checks that the hub needs.
func (p *process) checkLocks() {
	hub := p.watches.hub
	asked, round := hub.BeginChecks()
	for _, f := range asked {
		poll := watch.Poll{Kind: watch.Locks, Partitions: []watch.Followed{f}}
		done := func(r *watch.PollResult) {
			if r != nil {
				hub.TakeChecks(round, r.Batches)
			}
			hub.EndChecks(poll.Partitions)
		}

		if primary := p.currentMap.Partitions[f.Partition].Primary; primary == "" {
			done(nil)
		} else {
			p.sendPoll(primary, poll, done)
		}
	}
}

// readLocks returns the reply to a Locks poll of one partition, or nil unless the process is its serving primary.
func (p *process) readLocks(id partition.ID) *watch.PollResult {
	state := p.states[id]
	view := p.views[id]
	if state == nil || p.isFenced() || !view.MayRead(p.now()) {
		return nil
	}

	at := watch.Offset{Lineage: view.Lineage, Sequence: state.applied.Sequence}
	return &watch.PollResult{Batches: []watch.Batch{watch.LocksBatch(id, at, state.Unfinished())}}
}

// followAt polls another node for the changes of a partition that concern this process's watches.
func (p *process) followAt(node partition.NodeID, f watch.Followed) {
	feeds := &p.watches
	poll := watch.Poll{Partitions: []watch.Followed{f}, Wait: pollWait}
	feeds.asked[f.Partition] = node
	feeds.sources.BeginPoll(feeds.hub, node, &poll)

	p.sendPoll(node, poll, func(r *watch.PollResult) {
		if r != nil && len(r.Batches) > 0 {
			if r.Batches[0].Skipped > 0 {
				p.n.w.coverage[batchesFiltered]++
			}
			p.takeBatch(poll.Partitions[0], &r.Batches[0])
		} else if r != nil && len(r.Others) == 0 { // the replica serves, and nothing has changed
			feeds.confirmedAt[f.Partition] = p.wallTime()
		}
		feeds.sources.EndPoll(feeds.hub, node, &poll, r != nil)
		feeds.asked[f.Partition] = ""
	})
}

// serves reports whether the process's replica may serve reads.
func (p *process) serves(id partition.ID) bool {
	v := p.views[id]
	return v.MayRead(p.now()) || v.MayReadClean(p.now())
}

func (p *process) takeBatch(f watch.Followed, b *watch.Batch) {
	if b.Confirms(&f) {
		p.watches.confirmedAt[f.Partition] = p.wallTime()
	}

	c := &p.currentMap.Partitions[f.Partition]
	p.watches.sources.Take(p.watches.hub, f, b, c, p.n.id, p.serves(f.Partition))
}

// readBatch is the watch.ReadFunc of the process.
func (p *process) readBatch(f watch.Followed, q history.Query) (watch.Batch, bool) {
	state := p.states[f.Partition]
	view := p.views[f.Partition]
	if state == nil || view == nil || p.isFenced() {
		return watch.Batch{}, false
	}

	b := watch.ReadBatch(f.Partition, view.Lineage, state.history, f.At, q)
	b.IsServing = p.serves(f.Partition)
	return b, true
}

// sendPoll polls a node, which may be the process's own. It calls done once, with nil if the poll is rejected or if
// the reply does not arrive in time.
func (p *process) sendPoll(node partition.NodeID, poll watch.Poll, done func(*watch.PollResult)) {
	if node == p.n.id {
		p.later(0, func() { p.replyWhenDue(&poll, done) })
		return
	}

	isDone := false
	finish := func(r *watch.PollResult) {
		if !isDone {
			isDone = true
			done(r)
		}
	}
	p.later(poll.Wait+feedTimeout, func() { finish(nil) })

	w := p.n.w
	to := p.machineIndexOf(node)
	reply := func(r *watch.PollResult) {
		w.net.sendOnce(to, p.n.index, func() { p.later(0, func() { finish(r) }) })
	}
	w.net.sendOnce(p.n.index, to, func() {
		if other := w.nodes[to]; other.up {
			q := other.process
			q.later(0, func() { q.receivePoll(p, &poll, reply) })
		}
	})
}

func (p *process) receivePoll(from *process, poll *watch.Poll, reply func(*watch.PollResult)) {
	if p.watches.subscribers[from] == nil {
		p.watches.subscribers[from] = &watch.Subscriber{}
	}
	if !p.watches.subscribers[from].Accept(poll) {
		p.n.w.coverage[pollsRejected]++
		reply(nil)
		return
	}
	p.replyWhenDue(poll, reply)
}

// replyWhenDue reads for a poll repeatedly, until there is a change for it, it is hurried, or its time is up.
func (p *process) replyWhenDue(poll *watch.Poll, reply func(*watch.PollResult)) {
	if poll.Kind == watch.Locks {
		reply(p.readLocks(poll.Partitions[0].Partition))
		return
	}

	select {
	case <-poll.Hurried():
		p.n.w.coverage[pollsHurried]++
		poll.Wait = 0
	default:
	}

	if r, isDue := poll.Read(p.readBatch, watch.MaxBatchBytes); isDue || poll.Wait <= 0 {
		reply(r)
		return
	}
	poll.Wait -= pollStep
	p.later(pollStep, func() { p.replyWhenDue(poll, reply) })
}
