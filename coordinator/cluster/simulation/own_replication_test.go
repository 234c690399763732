package simulation

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/partition"
)

// fill gives all replicas of the first placement the same data. Applications with
// Config.ManagesReplication do not change it.
func (w *world) fill() {
	for _, conf := range w.c.currentMap().Partitions {
		for _, r := range conf.Replicas {
			p := w.process(r.Node)
			p.disk.mu.Lock()
			for key := range keys {
				p.disk.replica(conf.ID).values[key] = 1
			}
			p.disk.mu.Unlock()
		}
		w.mu.Lock()
		for key := range keys {
			w.acked[conf.ID] = append(w.acked[conf.ID], ack{key, 1, time.Now()})
			w.counts.writes++
		}
		w.mu.Unlock()
	}
}

// copyAndPropose is the hook of a learner with Config.ManagesReplication. The application does not need
// Accept, because the coordinators apply a proposal only in the epoch of the copy.
func (p *process) copyAndPropose(_ context.Context, e cluster.PartitionEvent) error {
	defer p.use(e.Partition)()
	var content map[int]uint64
	rng := p.w.seed.newRand("copy", p.name, e.Partition)
	err := p.w.send(rng, e.CopyFrom, func(from *process) error {
		content = from.content(e.Partition)
		if part, err := from.client.GetPartitionByID(e.Partition); err != nil || part.Epoch != e.Epoch || !from.client.IsPrimary(part) {
			return errUnreachable
		}
		return nil
	})
	if err != nil {
		return err
	}
	pause(rng.upTo(300 * time.Millisecond))
	p.disk.mu.Lock()
	r := p.disk.replica(e.Partition)
	maps.Copy(r.values, content)
	if p.exited {
		clear(r.values)
	}
	r.incomplete = false
	p.disk.mu.Unlock()
	change := partition.Change{
		Partition: e.Partition, Epoch: e.Epoch, Primary: e.New.Primary, Promoted: []partition.Promoted{{Node: p.id, Incarnation: e.CopyTo.Incarnation()}},
		Replicas: append(slices.Clone(e.New.Replicas), partition.Replica{Node: p.id, Store: e.CopyTo.Store}),
	}
	slices.SortFunc(change.Replicas, func(a, b partition.Replica) int { return strings.Compare(string(a.Node), string(b.Node)) })
	for range 5 {
		_ = p.w.send(rng, e.CopyFrom, func(primary *process) error {
			primary.client.Propose(change)
			return nil
		})
		pause(rng.upTo(200 * time.Millisecond))
		if part, err := p.client.GetPartitionByID(e.Partition); err == nil && !part.Configuration.IsLearner(p.id) {
			return nil
		}
	}
	return errUnreachable
}

// advanceMoves proposes what the moves need from the primaries.
func (w *world) advanceMoves(rng randSource) {
	for _, node := range w.liveNodes() {
		p := w.process(node)
		if p == nil {
			continue
		}
		for id := range partition.ID(partitions) {
			if part, err := p.client.GetPartitionByID(id); err == nil {
				if change, wanted := p.client.ChangeForMove(part); wanted {
					p.client.Propose(change)
					pause(rng.upTo(time.Millisecond))
				}
			}
		}
	}
}
