package health

import (
	"fmt"
	"slices"

	"github.com/dustin/go-humanize/english"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
)

// A diagnosis has three steps. newView combines the facts into one picture of the cluster. Each check then reads that
// view and returns its findings. Finally, diagnose sorts them by severity.
//
// One cause should be one finding, however. If the coordinators reject a node, then it is also down, and its
// partitions lack a replica. A ledger therefore tracks which symptoms have been explained, and the first finding that
// names the node claims them. A check that does not receive the ledger cannot depend on an earlier one.

// findings are the result of a check. Most checks return at most one.
type findings []status.Finding

// diagnosis is a status together with the results that are not part of the response.
type diagnosis struct {
	status.Status
	superseded       []string                // the codes that still apply but were replaced by a more specific finding
	largeCollections status.LargeCollections // includes the key names that the finding omits
}

// diagnose returns the status that follows from the facts. It is a pure function.
func diagnose(f *facts) *diagnosis {
	v := newView(f)
	d := &diagnosis{Status: v.Status, largeCollections: largestCollections(v)}
	l := &ledger{explainedNodes: map[partition.NodeID]bool{}, unexplained: slices.Clone(v.underReplicated)}

	// Causes come before their effects. Findings of the same severity are also shown in this order.
	found := slices.Concat(
		l.explain(v, checkMap(v)),
		checkUnverifiedReplicas(v, l),
		checkPreservedReplicas(v),
		l.explain(v, checkWaitingStarts(v)),
		checkRejections(v, l),
		checkCertificates(v),
		l.explain(v, checkSlowNodes(v)),
		checkUnknownNodes(v, l),
		checkAbsentNodes(v, l),
		checkLeader(v),
		checkOwnMap(v),
		checkCoordinators(v),
		checkReports(v),
		checkPlacement(v),
		l.explain(v, checkPeerAddresses(v)),
		l.explain(v, checkFullDisks(v)),
		checkSpaceForMoves(v),
		checkNearlyFullDisks(v),
		checkUnplacedPartitions(v),
		checkLargePartitions(v),
		l.explain(v, checkCurrentCorruption(v)),
		l.explain(v, checkRecentCorruption(v)),
		checkConnections(v),
		checkOtherPartitions(v, l),
		checkOldLocks(v),
		checkDiskSaturation(v),
		checkSlowerDisks(v),
		checkStuckMoves(v),
		checkPausedMoves(v),
		checkHotKeys(v),
		checkStandby(v),
		checkClosure(v),
		checkSchedule(v),
		checkMissingSchedule(v),
		checkChangeFiles(v),
		checkGap(v),
		checkHTTPAddresses(v),
		checkSpareReplicas(v),
		checkPendingMinInSync(v),
		checkMoveLimits(v),
		checkInsecureServers(v),
		checkUpgrade(v),
	)

	// A critical finding above explains why requests fail, and an overdue backup hides a failed one. The hidden
	// codes are recorded, so that no event announces their end.
	failing := checkFailingRequests(v)
	isCritical := func(f status.Finding) bool { return f.Severity == status.Critical }
	if len(failing) > 0 && slices.ContainsFunc(found, isCritical) {
		d.superseded = append(d.superseded, failing[0].Code)
		failing = nil
	}
	if v.Backups != nil && v.Backups.IsOverdue && v.Map.Backups.Failure != "" {
		d.superseded = append(d.superseded, backupFailedCode)
	}

	found = slices.Concat(found, failing,
		checkMachines(v),
		checkZones(v),
		checkPlaceNames(v),
		checkLoadBalance(v),
		checkEqualSettings(v),
		checkUnsupportedCommands(v),
		checkLargeCollections(d.largeCollections),
		checkRBACPolicy(v),
		checkRBACPolicyChanges(v),
		checkKeyRefreshes(v),
		checkUnknownKeys(v),
		checkCredentials(v),
		checkClocks(v),
	)

	d.Findings = findings{} // the JSON always contains lists, never null
	for _, finding := range found {
		finding.Nodes = append([]partition.NodeID{}, finding.Nodes...)
		if finding.Since.IsZero() {
			finding.Since = v.recordedStart(finding.Code, finding.Nodes)
		}
		d.Findings = append(d.Findings, finding)
	}

	order := []status.Severity{status.Critical, status.Warning, status.Info}
	slices.SortStableFunc(d.Findings, func(a, b status.Finding) int {
		return slices.Index(order, a.Severity) - slices.Index(order, b.Severity)
	})
	if !d.IsDegraded() {
		d.Summary = "Healthy: every partition has a primary, and all replicas are in sync."
	}
	return d
}

// ledger tracks the symptoms that the findings so far have explained, so that no later finding repeats them.
type ledger struct {
	explainedNodes map[partition.NodeID]bool // if such a node is absent, there is better advice than to start it
	unexplained    []underReplicatedPartition
}

// explain records findings as the causes of their nodes' symptoms, and extends each with the partitions that are
// under-replicated because of these nodes.
func (l *ledger) explain(v *view, causes findings) (extended findings) {
	for _, f := range causes {
		for _, id := range f.Nodes {
			l.explainedNodes[id] = true
		}
		extended = append(extended, withEffects(v, f, l.takePartitions(v, f.Nodes)))
	}
	return extended
}

// takePartitions removes and returns the partitions that are under-replicated because of one of the nodes,
// so that no later finding reports them.
func (l *ledger) takePartitions(v *view, nodes []partition.NodeID) (taken []underReplicatedPartition) {
	isCause := map[partition.NodeID]bool{}
	for _, id := range nodes {
		isCause[id] = v.byID[id] != nil
	}
	isOnNodes := func(r partition.Replica) bool { return isCause[r.Node] }
	isOnDownNode := func(r partition.Replica) bool { return isCause[r.Node] && isDown(v.byID[r.Node].State) }

	var remaining []underReplicatedPartition
	for _, p := range l.unexplained {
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
	l.unexplained = remaining
	return taken
}

// withEffects extends a finding with what its under-replicated partitions can still serve, and what is at risk.
func withEffects(v *view, f status.Finding, affected []underReplicatedPartition) status.Finding {
	var unreadable, unwritable, writable []partition.ID
	minInSync := 0 // the highest min-in-sync of the unwritable partitions
	for _, p := range affected {
		switch {
		case !p.canRead:
			unreadable = append(unreadable, p.ID)
		case !p.canWrite:
			unwritable = append(unwritable, p.ID)
			minInSync = max(minInSync, p.MinInSync)
		default:
			writable = append(writable, p.ID)
		}
	}

	factor := v.Map.Settings.ReplicationFactor
	lacking := partitionsHave(writable, fmt.Sprintf("fewer than %d replicas in sync", factor))
	if len(unreadable) > 0 || len(unwritable) > 0 {
		belowMinInSync := fmt.Sprintf("fewer than %d replicas in sync, and cannot be written", minInSync)
		f.Detail = sentences(f.Detail,
			partitionsHave(unreadable, "no primary that serves, and cannot be read or written"),
			partitionsHave(unwritable, belowMinInSync),
			lacking)
	}

	// The worst effect determines the severity and the title.
	switch {
	case len(unreadable) > 0:
		f.Severity = status.Critical
		f.Title = sentences(f.Title, plural(len(unreadable), "partition serves", "partitions serve")+" nothing.")

		risk := "Acknowledged writes may exist only on the missing replicas. Keep their data directories."
		if v.Map.Settings.Ephemeral {
			risk = "The cluster is ephemeral: a partition starts empty if all its servers have exited."
		}
		f.Risk = sentences(risk, f.Risk)

		if slices.ContainsFunc(affected, v.awaitsLastPrimary) {
			const advice = "To serve without the last primary, make sure that its process is stopped, " +
				"and run `holdfast recover partition --all`."
			f.ToDo = sentences(f.ToDo, v.ifStatesKnown(advice))
		}
	case len(unwritable) > 0:
		f.Severity = status.Critical
		f.Title = sentences(f.Title, plural(len(unwritable), "partition rejects", "partitions reject")+" writes.")
		f.Risk = sentences("A partition that also loses its last replica in sync serves nothing.", f.Risk)
	case len(writable) > 0:
		if f.Severity == status.Info {
			f.Severity = status.Warning
		}
		if v.isAllServed() {
			f.Title = sentences(f.Title, "All requests are served.")
		}
		f.Risk = sentences(lacking, riskOfNextFailure(v, affected), f.Risk)
	}

	// A list needs every partition. Below min-in-sync, a new primary cannot commit its no-op entry, and until then it
	// serves reads of single keys, but neither lists nor transactions that only read (rule T3).
	if v.Cluster.Application == state.DataNodeApplication {
		switch {
		case len(unreadable) > 0:
			f.Title = sentences(f.Title, "Lists and transactions fail if they need such a partition.")
		case len(unwritable) > 0:
			f.Title = sentences(f.Title, "Lists and read-only transactions can fail too.")
		}
	}
	return f
}

// awaitsLastPrimary reports whether the last in-sync replica is down while an eligible one is running. The latter
// can take over only with an operator's approval (rule C5).
func (v *view) awaitsLastPrimary(p underReplicatedPartition) bool {
	runs := func(r partition.Replica) bool { return v.byID[r.Node] != nil && !isDown(v.byID[r.Node].State) }
	return len(p.Replicas) > 0 && p.inSync == 0 && slices.ContainsFunc(p.Eligible, runs)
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
func riskOfNextFailure(v *view, affected []underReplicatedPartition) string {
	stoppedBy := map[partition.NodeID]int{} // how many partitions each node's failure would stop
	most := 0
	for _, p := range affected {
		if p.inSync > p.MinInSync {
			continue // the partition has a replica to spare
		}
		for _, r := range p.Replicas {
			if n := v.byID[r.Node]; n != nil && !isDown(n.State) {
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
