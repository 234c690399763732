package dataplane

import (
	"context"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/watch"
)

const (
	// maxPollBytes is roughly the largest answer to a poll.
	maxPollBytes = 4 << 20
	// pollCheckInterval is the shortest time between two looks for changes that a poll waits for. Under
	// load most changes are those of other partitions.
	pollCheckInterval = 2 * time.Millisecond
)

// Poll implements peer.Handler.
func (n peerNode) Poll(p *watch.Poll, done func(*watch.PollResult)) {
	n.background.Go(func() {
		ctx, cancel := context.WithTimeout(n.ctx, min(p.Wait, pollInterval))
		defer cancel()
		done(n.awaitChanges(ctx, p))
	})
}

// awaitChanges waits until a followed partition has changed, or until ctx ends.
func (n *DataNode) awaitChanges(ctx context.Context, p *watch.Poll) *watch.PollResult {
	for isFirst := true; ; isFirst = false {
		changed := n.history.Changed()
		if isFirst || ctx.Err() != nil || n.hasNews(p) {
			if r, isNews := n.changesOf(p); isNews || ctx.Err() != nil {
				return r
			}
		}
		select {
		case <-time.After(pollCheckInterval):
		case <-ctx.Done():
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

func (n *DataNode) hasNews(p *watch.Poll) bool {
	for i := range p.Partitions {
		if n.published.HasNews(&p.Partitions[i]) {
			return true
		}
	}
	return false
}

// changesOf returns what this node's replicas know of followed partitions, and whether it is anything new.
func (n *DataNode) changesOf(p *watch.Poll) (r *watch.PollResult, isNews bool) {
	r = &watch.PollResult{}
	size := 0
	for i := range p.Partitions {
		f := &p.Partitions[i]
		if size > maxPollBytes {
			r.Others = append(r.Others, f.Partition)
			continue
		}
		b, ok := n.published.Changes(*f, n.cfg.Clock)
		if !ok {
			r.Others = append(r.Others, f.Partition)
			continue
		}
		if b.IsNews(f) {
			isNews = true
		} else if b.IsServing {
			continue
		}
		r.Batches = append(r.Batches, b)
		for _, e := range b.Entries {
			size += e.Size()
		}
	}
	return r, isNews
}
