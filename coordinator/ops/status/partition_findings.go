package status

import (
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/holdfast-io/holdfast/partition"
)

// underReplicatedPartition is a partition with fewer replicas in sync than it should have, or without a primary.
type underReplicatedPartition struct {
	*partition.Configuration
	inSync            int // excludes replicas on nodes that are down
	canRead, canWrite bool
}

// countPartitions counts each node's replicas and the served partitions, and finds the under-replicated ones.
// It does not rely on the map to show that a node is down, because without a leader the map never changes.
func (d *diagnosis) countPartitions() {
	m := d.local.Map
	served := &d.out.Served
	served.Partitions = len(m.Partitions)
	served.Replicas = len(m.Partitions) * m.Settings.ReplicationFactor

	for i := range m.Partitions {
		c := &m.Partitions[i]
		d.countReplicasByNode(c)
		running, fullDisks := d.countRunningReplicas(c)
		p := underReplicatedPartition{Configuration: c, inSync: running}

		// A primary needs leases from all in-sync replicas, and only a new map takes one out of the set.
		canGetLeases := p.inSync > 0 && (d.canChangeMap() || p.inSync == len(p.Replicas))
		p.canRead = p.Primary != "" && canGetLeases && !d.isBlocked(p.Configuration)
		p.canWrite = p.canRead && p.inSync >= p.MinInSync
		served.ReplicasInSync += min(p.inSync, m.Settings.ReplicationFactor)
		if p.canRead {
			served.Readable++
		}

		// The next write removes full replicas, unless the partition needs them (rule C11).
		needsFullDisk := fullDisks > 0 && (p.inSync-fullDisks < p.MinInSync || !d.canChangeMap())
		d.needsFullDisk = d.needsFullDisk || needsFullDisk
		if p.canWrite && !needsFullDisk {
			served.Writable++
		}

		if !p.canWrite || p.inSync < m.Settings.ReplicationFactor {
			d.underReplicated = append(d.underReplicated, p)
		}
	}
}

// countReplicasByNode adds a partition's primary, learners and in-sync replicas to the counts of their nodes.
func (d *diagnosis) countReplicasByNode(c *partition.Configuration) {
	if n := d.byID[c.Primary]; n != nil {
		n.Primaries++
	}
	for _, r := range c.Learners {
		if n := d.byID[r.Node]; n != nil {
			n.Learners++
		}
	}
	for _, r := range c.Replicas {
		if n := d.byID[r.Node]; n != nil {
			n.Replicas++
		}
	}
}

// countRunningReplicas counts the in-sync replicas whose nodes are not down, and those among them with a full disk.
func (d *diagnosis) countRunningReplicas(c *partition.Configuration) (running, fullDisks int) {
	for _, r := range c.Replicas {
		n := d.byID[r.Node]
		if n == nil || isDown(n.State) {
			continue
		}
		running++
		if n.DiskFull {
			fullDisks++
		}
	}
	return running, fullDisks
}

// isBlocked reports whether a partition cannot serve although it has a running replica. That happens in three cases:
//   - Its only running replica is unverified, so it may have lost the end of its log in a crash (rule T4).
//   - Its primary is diverged, which means that the data is wrong although the checksums match (rule C9).
//   - Its primary is damaged, and an eligible replica could replace it (rule C9). An eligible replica is no longer in
//     sync, but still has every acknowledged write.
func (d *diagnosis) isBlocked(c *partition.Configuration) bool {
	return slices.ContainsFunc(c.Replicas, func(r partition.Replica) bool {
		n := d.byID[r.Node]
		if n == nil {
			return false
		}

		_, isUnverified := slices.BinarySearch(n.UnverifiedReplicas, c.ID)
		mayBeReplaced := len(c.Eligible) > 0 && slices.Contains(n.CorruptReplicas, c.ID)
		cannotLead := mayBeReplaced || slices.Contains(n.DivergedReplicas, c.ID)
		return isUnverified || (n.ID == c.Primary && cannotLead)
	})
}

// withoutIntactReplica returns the partitions whose in-sync and eligible replicas are all corrupt.
func (d *diagnosis) withoutIntactReplica() (ids []partition.ID) {
	for i := range d.local.Map.Partitions {
		c := &d.local.Map.Partitions[i]
		mayBeIntact := func(r partition.Replica) bool {
			n := d.byID[r.Node]
			return n == nil || !slices.Contains(n.CorruptReplicas, c.ID)
		}
		if complete := c.Complete(); len(complete) > 0 && !slices.ContainsFunc(complete, mayBeIntact) {
			ids = append(ids, c.ID)
		}
	}
	return ids
}

// awaitedComparisons returns the partitions of the unverified replicas on the given nodes, and the other nodes whose
// logs these replicas could be compared with.
func (d *diagnosis) awaitedComparisons(nodes []partition.NodeID) (waiting []partition.ID, awaited []partition.NodeID) {
	for _, node := range nodes {
		for _, id := range d.byID[node].UnverifiedReplicas {
			if c, placed := d.local.Map.Partition(id); placed {
				waiting = append(waiting, id)
				awaited = append(awaited, partition.NodeIDs(c.Complete())...)
			}
		}
	}

	slices.Sort(awaited)
	awaited = slices.DeleteFunc(slices.Compact(awaited), func(id partition.NodeID) bool {
		return slices.Contains(nodes, id)
	})
	return waiting, awaited
}

// checkUnverifiedReplicas finds restarted nodes that wait for another log to compare theirs with.
func (d *diagnosis) checkUnverifiedReplicas() {
	nodes := d.nodesWhere(func(n *Node) bool { return len(n.UnverifiedReplicas) > 0 })
	if len(nodes) == 0 {
		return
	}
	waiting, awaited := d.awaitedComparisons(nodes)

	// This finding explains the waiting partitions, so no other one should claim that they are catching up.
	d.underReplicated = slices.DeleteFunc(d.underReplicated, func(p underReplicatedPartition) bool {
		return slices.Contains(waiting, p.ID)
	})
	d.add(d.unverifiedReplicasFinding(nodes, waiting, awaited))
}

// unverifiedReplicasFinding returns the finding for the results of awaitedComparisons. Its advice is milder if no WAL
// shows signs of damage.
func (d *diagnosis) unverifiedReplicasFinding(
	nodes []partition.NodeID, waiting []partition.ID, awaited []partition.NodeID,
) Finding {
	start := fmt.Sprintf("Start %s. One more replica of each partition is enough.", list(awaited))
	giveUp := d.ifStatesKnown("If they are permanently gone, accept the risk: " +
		"`holdfast recover partition --all --allow-data-loss`, which asks first.")
	f := Finding{
		Code:     "unverified-replica",
		Severity: Critical,
		Nodes:    nodes,
		Runbook:  "A restarted node waits for another replica",
		Title: listInto(nodes, "Node %s has restarted, and waits", "Nodes %s have restarted, and wait") +
			" for another replica.",
		Detail: sentences("A node cannot tell whether its WAL has lost the last writes.",
			partitionsHave(waiting, "no in-sync or eligible replica to compare it with")),
		ToDo: sentences(start, giveUp),
		Wait: "These partitions serve nothing.",
		Risk: "If the end of the WAL is damaged, `--allow-data-loss` loses the last acknowledged writes.",
	}

	suspect := d.nodesWhere(func(n *Node) bool { return len(n.UnverifiedReplicas) > 0 && !n.IntactWAL })
	switch {
	case len(suspect) == 0:
		f.ToDo = sentences(start, d.ifStatesKnown("Or end the wait now: `holdfast recover partition --all`."))
		f.Wait = fmt.Sprintf("These partitions serve nothing. If enough nodes run for writes, "+
			"the wait ends %v after the restart.", time.Duration(d.report.ReplaceAfter))
		f.Risk = "The WAL shows no sign of damage. " +
			"The end of the wait loses writes only if the disk has silently lost synced data."
	case d.local.Map.ClusterVersion >= partition.ClusterVersion3:
		f.Detail = sentences(f.Detail, fmt.Sprintf("The WAL of %s may be damaged, so the wait does not end by itself.",
			list(suspect)))
	}
	return f
}

// checkPreservedReplicas finds the nodes that have returned with writes that their partitions lack (rule T5).
func (d *diagnosis) checkPreservedReplicas() {
	nodes := d.nodesWhere(func(n *Node) bool { return n.Stats != nil && n.Stats.PreservedReplicas > 0 })
	if len(nodes) == 0 {
		return
	}

	count := 0
	for _, node := range nodes {
		count += d.byID[node].Stats.PreservedReplicas
	}

	d.add(Finding{
		Code:     "preserved-replica",
		Severity: Warning,
		Nodes:    nodes,
		Runbook:  "A node returns with writes that a partition lacks",
		Title:    nodesAre(nodes) + " back with writes that the cluster lacks. They may never have been acknowledged.",
		Detail: plural(count, "replica is", "replicas are") +
			" preserved in the quarantine. `holdfast quarantine list` names the partitions.",
		ToDo: fmt.Sprintf("Read the copies with `holdfast recover salvage`, and write again what you need. "+
			"Then run `holdfast quarantine empty` on %s.", list(nodes)),
		Wait: "The copies keep their disk space.",
		Risk: "Usually these writes were in progress at the crash. " +
			"Otherwise another disk has lost acknowledged writes.",
	})
}

// canChangeMap reports whether other nodes can take over from one that fails.
func (d *diagnosis) canChangeMap() bool {
	return d.hasLeader() && d.report.FrozenMap == nil
}

// isAllServed reports whether all partitions are known to take reads and writes. A frozen map may be out of date.
func (d *diagnosis) isAllServed() bool {
	served := d.out.Served
	if served.Partitions == 0 || served.Writable != served.Partitions || d.report.FrozenMap != nil {
		return false
	}
	return len(d.withoutIntactReplica()) == 0 && len(d.failingNodes()) == 0 && len(d.nodesWhere(blocksRequests)) == 0
}

// blocksRequests reports whether requests may fail because of a node that has not caused a failover yet. Either some
// nodes cannot reach its primaries, or restarted coordinators are still waiting for its first heartbeat.
func blocksRequests(n *Node) bool {
	isUnreachablePrimary := n.Primaries > 0 && len(n.UnreachableFrom) > 0
	return isUnreachablePrimary || (n.Replicas > 0 && n.State == stateUnknown)
}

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

// checkOtherPartitions reports the under-replicated partitions that no finding about a node explains.
func (d *diagnosis) checkOtherPartitions() {
	if len(d.underReplicated) == 0 {
		return
	}

	f := Finding{
		Code:     "under-replicated",
		Severity: Warning,
		Title:    "Replicas are catching up.",
		Runbook:  "A replica does not catch up",
		ToDo: "If this persists, check the network between the nodes. `holdfast partitions` names the learners, " +
			"and `holdfast moves throttle RATE` lets them copy faster.",
		Wait: "Each replica is in sync as soon as it has all writes.",
	}

	active := d.nodesWhere(func(n *Node) bool { return n.Membership == partition.Active })
	switch factor := d.local.Map.Settings.ReplicationFactor; {
	case slices.ContainsFunc(d.underReplicated, d.hasNoSuccessor):
		f.Code = "no-primary"
		f.Title = "No replica can become primary."
		f.Runbook = "A partition has no primary"
		const giveUp = "If their data is lost: `holdfast recover partition --all --allow-data-loss`, which asks first."
		f.ToDo = sentences("Start the nodes that had the partitions without a primary. "+
			"If their files are damaged, save the rest with `holdfast recover salvage`.", d.ifStatesKnown(giveUp))
		f.Wait = "Only a replica that has every acknowledged write becomes primary without an operator."
	case len(active) < factor:
		f.Title = fmt.Sprintf("The cluster has %s for %d replicas of each partition.",
			plural(len(active), "active node", "active nodes"), factor)
		f.ToDo = "Add a node, or end a drain with `holdfast undrain NODE`."
		f.Wait = "Nothing changes."
	}
	d.add(d.withEffects(f, d.underReplicated))
}

// hasNoSuccessor reports whether a partition has no primary, and no replica that the coordinators will promote.
func (d *diagnosis) hasNoSuccessor(p underReplicatedPartition) bool {
	return p.Primary == "" && !slices.ContainsFunc(p.Eligible, func(r partition.Replica) bool {
		n := d.byID[r.Node]
		return n != nil && !isDown(n.State) && !slices.Contains(n.DivergedReplicas, p.ID)
	})
}

// checkPlacement finds a cluster that waits for its first nodes.
func (d *diagnosis) checkPlacement() {
	m := d.local.Map
	if m.Placed() || m.ClusterID == "" || d.report.FrozenMap != nil {
		return
	}

	down := d.nodesWhere(func(n *Node) bool { return isDown(n.State) })
	f := Finding{
		Code:     "not-placed",
		Severity: Critical,
		Title:    "No partition is placed yet.",
		Runbook:  "A node does not become ready",
		Detail:   "The cluster " + m.PlacementStatus(down) + ".",
		ToDo:     "Wait a few seconds.",
		Wait:     "Requests for keys get status 503.",
	}
	if len(m.Nodes)-len(down) < m.Settings.ExpectNodes {
		f.ToDo = fmt.Sprintf("Start nodes until %d run. `holdfast settings set expect-nodes N` changes this number.",
			m.Settings.ExpectNodes)
	}
	d.add(f)
}

// checkMoves reports stuck moves and paused rebalancing.
func (d *diagnosis) checkMoves() {
	d.checkStuckMoves()
	d.checkPausedMoves()
}

func (d *diagnosis) checkStuckMoves() {
	stuck := slices.DeleteFunc(slices.Clone(d.out.Moves), func(v Move) bool { return v.StuckReason == "" })
	if len(stuck) == 0 {
		return
	}

	f := Finding{
		Code:     "stuck-move",
		Severity: Warning,
		Title:    plural(len(stuck), "move is", "moves are") + " stuck.",
		Runbook:  movesRunbook,
		Detail:   each(stuck, func(v Move) string { return fmt.Sprintf("%v: %s.", v.Move.Move, v.StuckReason) }),
		Wait:     "A stuck move is cancelled after 10 minutes, and planned again.",
		Risk:     "No data is at risk. Other moves and repairs may wait for the same nodes.",
	}

	command := "holdfast moves cancel"
	for _, v := range stuck[:min(len(stuck), maxListed)] {
		command += " " + v.Partition.String()
		if n := v.To; n != "" && !slices.Contains(f.Nodes, n) {
			f.Nodes = append(f.Nodes, n)
		}
	}

	if len(f.Nodes) > 0 {
		f.ToDo = fmt.Sprintf("Check the disk and the network of %s.", list(f.Nodes))
	}
	f.ToDo = sentences(f.ToDo, "`holdfast moves` shows the progress and the throttle. "+
		"To cancel now: `"+command+"`.")
	d.add(f)
}

func (d *diagnosis) checkPausedMoves() {
	if d.out.Rebalance.Paused {
		d.add(Finding{
			Code:     "moves-paused",
			Severity: Info,
			Title:    "Moves are paused.",
			ToDo:     "To end the pause: `holdfast moves resume`.",
			Wait:     "Moves in progress finish, and no new one begins.",
			Runbook:  movesRunbook,
		})
	}
}
