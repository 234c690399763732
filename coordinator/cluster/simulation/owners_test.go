package simulation

import (
	"context"
	"errors"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/core/ownership"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// owner is a process with an ownership that it has not released.
type owner struct {
	p *process
	*cluster.Ownership
}

// own owns a partition repeatedly, until the process exits. The work may end by itself, and may continue for a while
// after its context is done.
func (p *process) own(id partition.ID) {
	rng := p.w.seed.newRand("owner", p.name, id)
	for {
		pause(rng.upTo(300 * time.Millisecond))
		part, err := p.client.GetPartitionByID(id)
		if errors.Is(err, cluster.ErrNotPlaced) && p.w.ctx.Err() == nil {
			continue
		}

		ctx, cancel := context.WithCancel(p.w.ctx)
		o, err := p.client.Own(ctx, part)
		if err != nil {
			cancel()
			return // the client is closed or fenced
		}

		p.w.addOwner(owner{p, o})
		select {
		case <-o.Context().Done():
		case <-time.After(rng.upTo(30 * time.Second)):
		}

		if rng.oneIn(3) && !p.w.calm.Load() {
			cancel()
			pause(rng.upTo(2 * ownership.Lease))
		}
		pause(rng.upTo(50 * time.Millisecond))
		o.Release()
		cancel()
	}
}

// addOwner checks an ownership that has just begun.
func (w *world) addOwner(o owner) {
	id := o.Partition()
	w.trace.add("%s owns %v with token %d", o.p.name, id, o.Token())
	w.mu.Lock()
	earlier := w.owners[id]
	w.owners[id] = append(earlier, o)
	w.counts.ownerships++
	w.mu.Unlock()
	if n := len(earlier); n > 0 && earlier[n-1].Token() >= o.Token() {
		w.report(violation.Fencing, "%s owns %v with token %d after an owner with token %d", o.p.name, id, o.Token(), earlier[n-1].Token())
	}
	w.checkOwners(id)
}

// checkOwners checks that at most one process could act as the partition's owner. It returns this process, or nil.
func (w *world) checkOwners(id partition.ID) (only *process) {
	w.mu.Lock()
	owners := w.owners[id]
	w.mu.Unlock()
	for _, o := range owners {
		if o.Context().Err() != nil || o.p.hasExited() {
			continue
		}
		if only != nil {
			w.report(violation.Fencing, "%v has two owners, %s and %s", id, only.name, o.p.name)
		}
		only = o.p
	}
	return only
}

// checkLeases runs after each reply and each commit. It also checks that an ephemeral cluster has not removed a
// server whose lease is still valid.
func (w *world) checkLeases(m *partition.Map) {
	for id := range partition.ID(partitions) {
		w.checkOwners(id)
	}
	if !w.kind.ephemeral {
		return
	}
	for _, p := range w.processes() {
		if n, known := m.Node(p.id); (!known || p.client.Protocol().CheckReceiver(cluster.Receiver(n)) != nil) && p.mayAct() {
			w.report(violation.Fencing, "%s may still act as a node, but the coordinators have removed it", p.name)
		}
	}
}

// mayAct reports whether the process has the lease of a node. Accept with the oldest epoch changes nothing.
func (p *process) mayAct() bool {
	part, err := p.client.GetPartitionByID(0)
	if err != nil || p.hasExited() {
		return false
	}
	err = p.client.Protocol().Accept(part, 0)
	return errors.Is(err, cluster.ErrStaleEpoch) && !errors.Is(err, cluster.ErrLeaseExpired)
}
