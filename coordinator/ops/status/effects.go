package status

import (
	"fmt"
	"slices"

	"github.com/dustin/go-humanize/english"

	"github.com/holdfast-io/holdfast/partition"
)

// awaitsLastPrimary reports whether the last in-sync replica is down while an eligible one is running. The latter
// can take over only with an operator's approval (rule C5).
func (d *diagnosis) awaitsLastPrimary(p underReplicatedPartition) bool {
	runs := func(r partition.Replica) bool { return d.byID[r.Node] != nil && !isDown(d.byID[r.Node].State) }
	return len(p.Replicas) > 0 && p.inSync == 0 && slices.ContainsFunc(p.Eligible, runs)
}

// takeUnderReplicated removes and returns the partitions that are under-replicated because of one of the nodes,
// so that no later finding reports them.
func (d *diagnosis) takeUnderReplicated(nodes []partition.NodeID) (taken []underReplicatedPartition) {
	isCause := map[partition.NodeID]bool{}
	for _, id := range nodes {
		isCause[id] = d.byID[id] != nil
	}
	isOnNodes := func(r partition.Replica) bool { return isCause[r.Node] }
	isOnDownNode := func(r partition.Replica) bool { return isCause[r.Node] && isDown(d.byID[r.Node].State) }

	var remaining []underReplicatedPartition
	for _, p := range d.underReplicated {
		isOutOfSync := slices.ContainsFunc(p.Learners, isOnNodes) ||
			slices.ContainsFunc(p.Eligible, isOnNodes) ||
			slices.ContainsFunc(p.Unavailable, isOnNodes)
		isBlockedPrimary := isCause[p.Primary] && !p.canRead
		if slices.ContainsFunc(p.Replicas, isOnDownNode) || isOutOfSync || isBlockedPrimary {
			taken = append(taken, p)
		} else {
			remaining = append(remaining, p)
		}
	}
	d.underReplicated = remaining
	return taken
}

// addCause adds a finding about nodes, together with the partitions that are under-replicated because of them.
func (d *diagnosis) addCause(f Finding) {
	for _, id := range f.Nodes {
		d.explained[id] = true
	}
	d.add(d.withEffects(f, d.takeUnderReplicated(f.Nodes)))
}

// partitionEffects groups under-replicated partitions by what they can still serve.
type partitionEffects struct {
	unreadable, unwritable, writable []partition.ID

	minInSync int // the highest min-in-sync of the unwritable partitions
}

func effectsOf(affected []underReplicatedPartition) partitionEffects {
	var e partitionEffects
	for _, p := range affected {
		switch {
		case !p.canRead:
			e.unreadable = append(e.unreadable, p.ID)
		case !p.canWrite:
			e.unwritable = append(e.unwritable, p.ID)
			e.minInSync = max(e.minInSync, p.MinInSync)
		default:
			e.writable = append(e.writable, p.ID)
		}
	}
	return e
}

// withEffects extends a finding with what its under-replicated partitions can still serve, and what is at risk.
func (d *diagnosis) withEffects(f Finding, affected []underReplicatedPartition) Finding {
	e := effectsOf(affected)
	factor := d.local.Map.Settings.ReplicationFactor
	lacking := partitionsHave(e.writable, fmt.Sprintf("fewer than %d replicas in sync", factor))
	if len(e.unreadable) > 0 || len(e.unwritable) > 0 {
		belowMinInSync := fmt.Sprintf("fewer than %d replicas in sync, and cannot be written", e.minInSync)
		f.Detail = sentences(f.Detail,
			partitionsHave(e.unreadable, "no primary that serves, and cannot be read or written"),
			partitionsHave(e.unwritable, belowMinInSync),
			lacking)
	}

	// The worst effect determines the severity and the title.
	switch {
	case len(e.unreadable) > 0:
		return d.withUnreadable(f, len(e.unreadable), affected)
	case len(e.unwritable) > 0:
		return withUnwritable(f, len(e.unwritable))
	case len(e.writable) > 0:
		return d.withLessRedundancy(f, lacking, affected)
	default:
		return f
	}
}

// withUnreadable makes a finding critical, because count of the affected partitions serve nothing.
func (d *diagnosis) withUnreadable(f Finding, count int, affected []underReplicatedPartition) Finding {
	f.Severity = Critical
	f.Title = sentences(f.Title, plural(count, "partition serves", "partitions serve")+" nothing.")

	risk := "Acknowledged writes may exist only on the missing replicas. Keep their data directories."
	if d.local.Map.Settings.Ephemeral {
		risk = "The cluster is ephemeral: a partition starts empty if all its servers have exited."
	}
	f.Risk = sentences(risk, f.Risk)

	if slices.ContainsFunc(affected, d.awaitsLastPrimary) {
		const advice = "To serve without the last primary, make sure that its process is stopped, " +
			"and run `holdfast recover partition --all`."
		f.ToDo = sentences(f.ToDo, d.ifStatesKnown(advice))
	}
	return f
}

// withUnwritable makes a finding critical, because count partitions reject writes.
func withUnwritable(f Finding, count int) Finding {
	f.Severity = Critical
	f.Title = sentences(f.Title, plural(count, "partition rejects", "partitions reject")+" writes.")
	f.Risk = sentences("A partition that also loses its last replica in sync serves nothing.", f.Risk)
	return f
}

// withLessRedundancy makes a finding at least a warning, because the affected partitions serve with too few replicas.
// lacking is the sentence that says so.
func (d *diagnosis) withLessRedundancy(f Finding, lacking string, affected []underReplicatedPartition) Finding {
	if f.Severity == Info {
		f.Severity = Warning
	}
	if d.isAllServed() {
		f.Title = sentences(f.Title, "All requests are served.")
	}
	f.Risk = sentences(lacking, d.riskOfNextFailure(affected), f.Risk)
	return f
}

// partitionsHave returns a sentence such as "2 partitions have no primary", or "" for none. It names the partitions
// only if they are few.
func partitionsHave(ids []partition.ID, what string) string {
	const few = 3
	if len(ids) == 0 {
		return ""
	}
	if len(ids) <= few {
		what += ": " + list(ids)
	}
	return fmt.Sprintf("%s %s.", plural(len(ids), "partition has", "partitions have"), what)
}

// riskOfNextFailure describes how many of the partitions would reject writes if one more node failed.
func (d *diagnosis) riskOfNextFailure(affected []underReplicatedPartition) string {
	stoppedBy := map[partition.NodeID]int{} // how many partitions each node's failure would stop
	most := 0
	for _, p := range affected {
		if p.inSync > p.MinInSync {
			continue // the partition has a replica to spare
		}
		for _, r := range p.Replicas {
			if n := d.byID[r.Node]; n != nil && !isDown(n.State) {
				stoppedBy[r.Node]++
				most = max(most, stoppedBy[r.Node])
			}
		}
	}

	if most == 0 {
		return "Writes continue even if one more node fails."
	}
	subject := english.PluralWord(len(affected), "it may", fmt.Sprintf("up to %d of them will", most))
	return fmt.Sprintf("If another node fails, %s reject writes.", subject)
}
