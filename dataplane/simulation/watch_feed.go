package simulation

import (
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
	asked   []instant // for each partition, when the pending request to a replica was sent, or never
}

// feedTimeout is how long a process waits for another one's entries.
const feedTimeout = 500 * time.Millisecond

func (w *world) newWatchFeeds() watchFeeds {
	const backlogBytes = 1 << 20
	return watchFeeds{
		hub:     watch.NewHub(w.settings.Partitions, backlogBytes),
		log:     history.NewLog(w.profile.historyBytes),
		sources: watch.NewSources(),
		asked:   make([]instant, w.settings.Partitions),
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
		if at := p.watches.asked[f.Partition]; at != never && w.now < at.add(feedTimeout) {
			continue // the reply to the previous request may still arrive
		}

		node, ok := p.watches.sources.Choose(&p.currentMap.Partitions[f.Partition], p.n.id, p.serves(f.Partition))
		switch {
		case !ok:
			// No replica can be asked, so the next round tries again.
		case node == p.n.id:
			p.takeBatch(f, p.readBatch(f.Partition, f.At))
		default:
			p.watches.asked[f.Partition] = w.now
			p.askForEntries(p.machineIndexOf(node), f.Partition, f.At, func(b *watch.Batch) {
				p.watches.asked[f.Partition] = never
				p.takeBatch(f, b)
			})
		}
	}

	p.watches.hub.Flush(p.wallTime())
}

// serves reports whether the process's replica may serve reads.
func (p *process) serves(id partition.ID) bool {
	v := p.views[id]
	return v.MayRead(p.now()) || v.MayReadClean(p.now())
}

func (p *process) takeBatch(f watch.Followed, b *watch.Batch) {
	if b != nil {
		c := &p.currentMap.Partitions[f.Partition]
		p.watches.sources.Take(p.watches.hub, f, b, c, p.n.id, p.serves(f.Partition))
	}
}

// readBatch returns what the process's replica knows, or nil if the process has no replica.
func (p *process) readBatch(id partition.ID, at watch.Offset) *watch.Batch {
	state := p.states[id]
	view := p.views[id]
	if state == nil || view == nil || p.isFenced() {
		return nil
	}
	b := watch.ReadBatch(id, view.Lineage, state.history, at)
	return &b
}

// askForEntries asks another process. The reply may get lost.
func (p *process) askForEntries(to int, id partition.ID, at watch.Offset, reply func(*watch.Batch)) {
	w := p.n.w
	other := w.nodes[to]
	w.net.sendOnce(p.n.index, to, func() {
		if !other.up {
			return
		}
		q := other.process
		q.later(0, func() {
			b := q.readBatch(id, at)
			deliver := func() { p.later(0, func() { reply(b) }) }
			w.net.sendOnce(to, p.n.index, deliver)
		})
	})
}
