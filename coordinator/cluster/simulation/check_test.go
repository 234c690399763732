package simulation

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// settled is how long ago an event must be so that all processes know of it.
const settled = 10 * time.Second

func (w *world) report(kind violation.Kind, format string, args ...any) {
	w.trace.add("VIOLATION: "+format, args...)
	if kind&violation.Wanted() == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.violations = append(w.violations, kind.String()+" "+fmt.Sprintf(format, args...))
}

// acknowledge records a write, unless the cluster has given up the partition's data since the write began. The
// response of a server with an old map may come that late. A sole replica needs no other server, so it also
// acknowledges later writes on a disk that the operator has given up, until it gets the new map.
func (w *world) acknowledge(p *process, id partition.ID, a attempt) {
	w.trace.add("%s acknowledges a write of key %d of %v in epoch %d", p.name, a.key, id, a.sequence>>32)
	if w.kind.ephemeral && a.lineage != a.newestLineage {
		w.report(violation.LostWrite, "%s acknowledges a write of %v that began after the partition had started empty", p.name, id)
	}
	if conf, _ := p.client.Map().Partition(id); a.copies < min(a.minInSync, conf.MinInSync) {
		w.report(violation.LostWrite, "%s acknowledges a write of %v that it has sent to %d replicas, want %d", p.name, id, a.copies, a.minInSync)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	hasAcceptedLoss := a.lineage != a.newestLineage || p.isGivenUp[id] // recover map may keep the lineage
	isOnGivenUpDisk := p.hasLostAddress && a.isAlone && hasAcceptedLoss
	w.counts.writes++
	if a.began.After(w.givenUp[id]) && !isOnGivenUpDisk {
		w.acked[id] = append(w.acked[id], ack{a.key, a.sequence, time.Now()})
	}
}

// checkCommit runs after each command that the coordinators have applied.
func (w *world) checkCommit(before, after *partition.Map) {
	for i := range before.Partitions {
		if w.kind.ephemeral && before.Partitions[i].Lineage != after.Partitions[i].Lineage {
			w.forget(partition.ID(i))
		}
	}
	if err := after.Validate(); err != nil {
		w.report(violation.InvalidMap, "the map is invalid: %v", err)
	}
	w.checkLeases(after)
}

// ackedBefore returns the highest acknowledged sequence of each key before a time.
func (w *world) ackedBefore(id partition.ID, t time.Time) map[int]uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := map[int]uint64{}
	for _, a := range w.acked[id] {
		if a.at.Before(t) {
			out[a.key] = max(out[a.key], a.sequence)
		}
	}
	return out
}

// missing returns a write that a disk lacks, or "".
func (d *disk) missing(id partition.ID, want map[int]uint64) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	for key, sequence := range want {
		if have := d.replica(id).values[key]; have < sequence {
			return fmt.Sprintf("write %d.%d of key %d, has %d.%d", sequence>>32, sequence&(1<<32-1), key, have>>32, have&(1<<32-1))
		}
	}
	return ""
}

// checkReplicas checks that every in-sync and eligible replica has every acknowledged write.
func (w *world) checkReplicas(when string) {
	for id := range partition.ID(partitions) {
		acked := w.ackedBefore(id, time.Now().Add(time.Second))
		m := w.c.currentMap()
		conf, placed := m.Partition(id)
		if !placed || w.c.isFrozen() {
			continue
		}

		for _, r := range slices.Concat(conf.Replicas, conf.Eligible) {
			w.mu.Lock()
			d := w.disks[r.Node]
			w.mu.Unlock()
			if d == nil || d.store != r.Store {
				continue // the disk is lost, and the coordinators do not know it yet
			}
			if lacks := d.missing(id, acked); lacks != "" && w.c.currentMap() == m {
				w.report(violation.LostWrite, "%s: %s is in sync or eligible for %v in epoch %d (%v), but lacks %s",
					when, r.Node, id, conf.Epoch, partition.NodeIDs(conf.Replicas), lacks)
			}
		}
	}
}

// checkDrop is called before a process deletes its data of a partition. lineage is that of the data, and
// beganWith is the map at the start of the hook.
func (w *world) checkDrop(ctx context.Context, p *process, id partition.ID, lineage uint32, beganWith *partition.Map) {
	w.trace.add("%s deletes %v", p.name, id)
	w.mu.Lock()
	w.counts.drops++
	replaced := p.replaced
	disks := maps.Clone(w.disks)
	w.mu.Unlock()

	if !replaced.IsZero() && time.Since(replaced) > settled && ctx.Err() == nil {
		w.report(violation.LostWrite, "%s deletes %v, but another process took its place %v ago", p.id, id, time.Since(replaced))
	}
	if w.c.reliesOn(p.id, p.disk.store, id) {
		w.report(violation.LostWrite, "%s deletes %v, which it has reported to coordinators that went back to an old map", p.id, id)
	}

	m := p.client.Map()
	if p.isInOnMap.Load() {
		m = beganWith // a newer map cancels the hook only after OnMap has returned
	}
	conf, _ := m.Partition(id)
	if ctx.Err() != nil {
		return // the conditions were met when the hook began
	}
	// A client that closes may still get a role in a new lineage. Its disk records no role then, and deletes nothing.
	if lineage != 0 && lineage != conf.Lineage && !p.hasExited() {
		w.report(violation.LostWrite, "%s deletes %v of lineage %d, but the cluster has lost that data", p.id, id, lineage)
	}

	copies := 0
	acked := w.ackedBefore(id, time.Now().Add(-settled))
	for _, node := range w.nodes() {
		d := disks[node]
		if node != p.id && ((d != nil && d.missing(id, acked) == "") || conf.InSync(node)) {
			copies++ // an in-sync replica may have failed since, which this process does not know yet
		}
	}
	if copies < m.Settings.ReplicationFactor {
		w.report(violation.LostWrite, "%s deletes %v, and there are only %d other copies", p.id, id, copies)
	}
}

// checkReports checks that no server's replicas have changed since its report, on which the recovered map will rely.
// A server without a map receives the frozen one.
func (w *world) checkReports(reports map[*process]report, frozen *partition.Map) {
	for _, p := range w.processes() {
		reported, hasReported := reports[p]
		if !hasReported {
			continue
		}

		m := p.client.Map()
		if m.Stamp() != reported.stamp && m.Stamp() != frozen.Stamp() {
			w.report(violation.LostWrite, "%s has reported with map %d, and then adopted map %d of the earlier coordinators",
				p.name, reported.stamp.Version, m.Version)
			continue
		}

		// Write and Accept use the map, so the server may store a write of each epoch that it shows.
		for _, r := range reported.replicas {
			conf, isPlaced := m.Partition(r.Partition)
			if isPlaced && m.Stamp() != frozen.Stamp() && conf.InSync(p.id) && r.Epoch < conf.Epoch {
				w.report(violation.LostWrite, "%s has reported epoch %d of %v, but acts in epoch %d", p.name, r.Epoch, r.Partition, conf.Epoch)
			}
		}
	}
}

// hasLeftover reports whether a process has data of a partition that it should have deleted. It keeps
// the data that the cluster has lost.
func (p *process) hasLeftover(conf *partition.Configuration) bool {
	p.disk.mu.Lock()
	defer p.disk.mu.Unlock()
	r := p.disk.replica(conf.ID)
	return len(r.values) > 0 && r.lineage == conf.Lineage
}

func (c *coordinators) isFrozen() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.machine.FrozenMap().Since != 0
}

// reliesOn reports whether the next map may rely on a copy, because the node has reported it since the
// coordinators went back to an old map.
func (c *coordinators) reliesOn(node partition.NodeID, store partition.StoreID, id partition.ID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, report := range c.machine.FrozenMap().Reports {
		if report.Node.ID != node || report.Node.Store != store {
			continue
		}
		for i := range report.Replicas {
			if report.Replicas[i].Partition == id && report.Replicas[i].Lineage != 0 {
				return true
			}
		}
	}
	return false
}
