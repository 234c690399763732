package main

import (
	"regexp"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// coordinatorRules has the rules of the coordinators.
var coordinatorRules = []rule{
	{"X9 primaries stay at the ends of a cut link", violation.Unavailable, []edit{{"coordinator/core/rebalance/rebalancer.go",
		"now-since >= relieveAfter", "now < since"}}},
	{"4 a partition that rejects writes gets no copy in a large loss", violation.Unavailable, []edit{{"partition/plan.go",
		"	p.repairWrites(o)\n", ""}}},
	{"4 replicas are not spread over machines", violation.Placement, []edit{{"partition/spread.go",
		"if len(machines.names) < len(nodes) {", "if len(machines.names) < 0 {"}}},
	{"4 moves pair nodes regardless of their zones and machines", violation.Placement, []edit{{"partition/plan_moves.go",
		"(isLast || !p.m.IsWeakened(", "(true || isLast || !p.m.IsWeakened("}}},

	// The state machine and its map.
	{"4 a change is applied to another epoch than it was proposed for", violation.LostWrite, []edit{{stateDir + "changes.go",
		"case epoch != cur.Epoch, cur.Epoch != before.Epoch:", "case cur.Epoch != before.Epoch:"}}},
	{"4 a new incarnation does not raise the epochs of its partitions", violation.LostWrite, []edit{{stateDir + "register.go",
		"	next := *cur\n	next.Epoch++\n	if next.Primary == u.node.ID {",
		"	next := *cur\n	if true {\n		return next\n	}\n	if next.Primary == u.node.ID {"}}},
	// Map.Validate rejects replicas on a disk that their node no longer has.
	{"4 a wiped disk counts as the earlier one", violation.LostWrite | violation.InvalidMap, []edit{{stateDir + "register.go",
		"lostDisk := exists && known.Store != n.Store", "lostDisk := false"}}},
	{"4 a directory restored from an earlier copy registers", violation.Fencing | violation.LostWrite, []edit{{stateDir + "incarnations.go",
		"	case last.Number > c.AcceptedIncarnation.Number:\n",
		"	case last.Number > c.AcceptedIncarnation.Number && n.IncarnationNumber > last.Number:\n" +
			"		return nil\n	case last.Number > c.AcceptedIncarnation.Number:\n"}}},
	{"4 a moved node with the only copy registers without approval", violation.Fencing | violation.StaleRead | violation.LostWrite,
		[]edit{{stateDir + "register.go",
			"only && !t.isApproved(c) {", "only && false {"}}},
	{"4 a damaged copy counts as present", violation.LostWrite, []edit{{stateDir + "register.go",
		"usable := reported && !replica.IsLost() && ", "usable := true || reported && "}}},
	{"4 recover map ignores configurations newer than the coordinators' map", violation.LostWrite, []edit{{stateDir + "recover_map_plan.go",
		"case c == nil || (s.configuration != nil && c.Epoch < s.configuration.Epoch):", "case c == nil || s.configuration != nil:"}}},
	{"4 recover map runs before all nodes have reported", violation.LostWrite, []edit{{stateDir + "recover_map_plan.go",
		"if _, reported := v.report(id); !reported && !v.lostNodes[id] {", "if false {"}}},
	{"4 recover map puts learners in sync", violation.LostWrite, []edit{{stateDir + "recover_map_plan.go",
		"	for _, m := range base.Replicas {\n		switch r,", "	for _, m := range union(base.Replicas, base.Learners) {\n		switch r,"}}},

	// holdfast recover map makes a new map from the nodes' reports.
	{"4 a node deletes a copy that it has reported", violation.LostWrite, []edit{{replicaDir + "adopt.go",
		"	if r.group.isFrozen() {\n		return // the node", "	if false {\n		return // the node"}}},

	// The state machines of all coordinators stay equal.
	{"4 raft: a snapshot loses the history of the map", violation.Coordinators, []edit{{stateDir + "machine.go",
		"Bookkeeping: &m.bookkeeping}", "Bookkeeping: func() *bookkeeping { b := m.bookkeeping; b.History.Hash = 0; return &b }()}"}}},
	{"4 raft: a command depends on the local clock", violation.Coordinators, []edit{
		{stateDir + "moves.go", "import (\n	\"fmt\"\n", "import (\n	\"fmt\"\n	\"time\"\n"},
		{stateDir + "moves.go", "move.StartVersion = t.index", "move.StartVersion = uint64(time.Now().UnixNano())"},
	}},

	// Random schedules rarely need the other rules of cluster versions: see clusterVersionRules.
	{"4 cluster versions: a primary writes the highest cluster version that it knows", violation.ClusterVersion, []edit{{replicaDir + "adopt.go",
		"max(g.clusterVersion, m.ClusterVersion)", "partition.HighestClusterVersion()"}}},

	// An admin command is applied once, to the state that the operator has read.
	{"4 admin: a retried command is applied again", violation.AdminCommand, []edit{{stateDir + "operation.go",
		"case known && (!operation.Unfinished || c.Unfinished):", "case known && operation.Unfinished && c.Unfinished:"}}},
	{"4 admin: a Raft snapshot loses the results of commands", violation.AdminCommand, []edit{{stateDir + "machine.go",
		"Bookkeeping: &m.bookkeeping}", "Bookkeeping: func() *bookkeeping { b := m.bookkeeping; b.Operations = nil; return &b }()}"}}},
	{"4 admin: a rejected command is not remembered", violation.AdminCommand, []edit{{stateDir + "operation.go",
		"	m.bookkeeping.setOperation(operation)\n", "	if operation.Rejected == \"\" {\n		m.bookkeeping.setOperation(operation)\n	}\n"}}},
	{"4 admin: a recovery replaces a newer configuration", violation.AdminCommand, []edit{{stateDir + "changes.go",
		"	if epoch != cur.Epoch {", "	if false {"}}},
	{"4 admin: a new weight cancels a drain", violation.AdminCommand, []edit{{stateDir + "membership.go",
		"		next.Weight = c.Weight\n", "		next.Weight, next.Membership = c.Weight, partition.Active\n"}}},
	{"4 admin: two drains leave too few active nodes", violation.AdminCommand, []edit{{stateDir + "membership.go",
		"c.Membership != partition.Active && err != nil", "c.Membership != partition.Active && err != nil && false"}}},
	{"4 admin: a rebalancing setting resets the others", violation.AdminCommand, []edit{{stateDir + "moves.go",
		"c.Change.ApplyTo(t.old.Rebalance)", "c.Change.ApplyTo(partition.DefaultRebalance)"}}},
	{"4 admin: a move begins after rebalancing was paused", violation.AdminCommand, []edit{{stateDir + "moves.go",
		"if c.Version < t.bookkeeping.PlanInputsVersion {", "if false {"}}},
}

// lateRemovalRules are checked by a test of package state. A cancellation must commit while the removal is being
// proposed, which thousands of random schedules can miss.
var lateRemovalRules = []rule{
	{"4 admin: a node is removed after its removal was cancelled", byTest, []edit{{stateDir + "membership.go",
		"isStillWanted := ", "isStillWanted := true || "}}},
}

// cloneRules are checked by a test of package liveness. In a schedule, the edit would void all heartbeats.
var cloneRules = []rule{
	{"4 the failure detector identifies processes by their incarnation number only", byTest, []edit{{"coordinator/core/liveness/detector.go",
		"return NodeIncarnation{n.ID, n.Store, n.Incarnation()}",
		"return NodeIncarnation{n.ID, n.Store, partition.Incarnation{Number: n.IncarnationNumber}}"}}},
}

// clusterVersionRules has the rules of cluster versions that the tests of package state check.
var clusterVersionRules = []rule{
	{"4 cluster versions: the leader raises a cluster version that is held", byTest, []edit{{stateDir + "cluster_versions.go",
		"case !c.ByOperator && (u.Held || u.Since != c.Since):", "case false:"}}},
	{"4 cluster versions: a late proposal raises the cluster version", byTest, []edit{{stateDir + "cluster_versions.go",
		"case c.To.ClusterVersion > max(c.From, common):", "case false:"}}},
	{"4 cluster versions: a duplicate proposal is applied", byTest, []edit{{stateDir + "cluster_versions.go",
		"case c.From != t.old.ClusterVersion:", "case false:"}}},
	{"4 cluster versions: an old binary registers", byTest, []edit{{stateDir + "cluster_versions.go",
		"if n.HighestClusterVersion < t.old.ClusterVersion {", "if false {"}}},
	{"4 cluster versions: recover map keeps the cluster version of the backup", byTest, []edit{{stateDir + "recover_map.go",
		"	t.recoverClusterVersion()\n", ""}}},
}

// ownerRules has the rules by which a partition has one owner at a time. The simulation of the cluster
// library checks them.
var ownerRules = []rule{
	{"9 the leader ends an ownership as soon as its own clock shows the expiry of the lease", violation.Fencing,
		[]edit{{ownershipDir + "messages.go",
			"Expiry = Lease + Lease/4", "Expiry = Lease"}}},
	{"9 a new leader does not wait for leases that others have renewed", violation.Fencing, []edit{{ownershipDir + "lessor.go",
		"at := max(l.leadingSince, l.renewed[o.Session.ID])", "at := l.renewed[o.Session.ID]"}}},
}

// libraryWriteRules has the rules of the cluster library's Write.
var libraryWriteRules = []rule{
	{"C10 a primary of the library uses the min-in-sync of an earlier epoch", violation.LostWrite, []edit{
		{libraryDir + "leadership.go", "type leadership struct {\n", "type leadership struct {\n	minInSync int\n"},
		{
			libraryDir + "leadership.go",
			"	l.mu.changed = make(chan struct{})\n	l.mu.open",
			"	l.mu.changed, l.minInSync = make(chan struct{}), p.Configuration.MinInSync\n	l.mu.open",
		},
		{
			libraryDir + "write.go",
			"case len(p.Configuration.Replicas) < p.Configuration.MinInSync:",
			"case len(p.Configuration.Replicas) < min(l.minInSync, p.Configuration.MinInSync):",
		},
		{
			libraryDir + "write.go",
			"if len(p.Configuration.Replicas) < p.Configuration.MinInSync {",
			"if len(p.Configuration.Replicas) < min(l.minInSync, p.Configuration.MinInSync) {",
		},
	}},
}

// reportRules has the rules by which a server's replicas do not change between its report and the recovered map.
var reportRules = []rule{
	{"4 a server follows a connection of the earlier coordinators after its report", violation.LostWrite, []edit{
		{"coordinator/mapclient/map_stream.go", "if s.mu.earlier[conn] {", "if false {"},
	}},
	{"4 a library server reports an earlier epoch than it acts in", violation.LostWrite, []edit{
		{libraryDir + "layer.go", "!r.IsLost() && mapped.Epoch > r.Epoch", "false"},
	}},
}

// storageRules has the rules by which the library replicates a Storage.
var storageRules = []rule{
	{"11 a write does not go to learners", byTest, []edit{{libraryDir + "kv_round.go",
		"targets := w.Targets()", "targets := k.c.GetReplicas(w.Partition)"}}},
	{"11 a target that lacks a write stays in sync", byTest, []edit{{libraryDir + "kv_round.go", "w.MarkFailed(target)", ""}}},
	{"11 a read does not replicate its value", byTest, []edit{{libraryDir + "kv_round.go",
		"next = current", "continue"}}},
	{"11 a write of unknown outcome is retried", byTest, []edit{{libraryDir + "kv.go", "mayBeApplied := ", "mayBeApplied := false && "}}},
	{"11 a server accepts messages for another process", byTest, []edit{{libraryDir + "kv.go", "(r.Receiver); err != nil", "(r.Receiver); false"}}},
	{"11 a replica accepts an old epoch", byTest, []edit{{libraryDir + "kv_replica.go",
		"Accept(p, at.Epoch); err != nil", "Accept(p, at.Epoch); false"}}},
	{"11 a replica stores a write before its configuration", byTest, []edit{
		{libraryDir + "kv_replica.go", "p.Epoch >= epoch", "p.Epoch > 0"},
		{libraryDir + "accept.go", "if epoch > cur.Epoch {", "if false {"},
	}},
	{"11 a restarted server hides its replicas from recover map", byTest, []edit{{libraryDir + "layer.go",
		"hasJoined := ", "hasJoined := true || "}}},
	{"11 a late update replaces a later one", byTest, []edit{{libraryDir + "kv_replica.go", "update.Sequence <= r.sequence", "false"}}},
	{"11 a page replaces a later update", byTest, []edit{{libraryDir + "kv_replica.go", "r.updated[change.Key] = true", ""}}},
	{"11 a page is read during a write", byTest, []edit{
		{libraryDir + "kv_replica.go", "r.turn.Acquire(ctx, 1)", "ctx.Err()"},
		{libraryDir + "kv_replica.go", "defer r.turn.Release(1)", ""},
	}},
	{"11 a copy keeps deleted keys", byTest, []edit{{libraryDir + "kv_replica.go", "changes[key] = Change{Key: key, Deleted: true}", ""}}},
	{"11 an empty partition keeps old values", byTest, []edit{{libraryDir + "kv_replica.go", "r.lineage != at.Lineage &&", "false &&"}}},
	{"11 a round includes a call that was withdrawn", byTest, []edit{{libraryDir + "kv_round.go",
		"c.state = callWithdrawn\n\tq.waiting = slices.DeleteFunc(q.waiting, func(other *call) bool { return other == c })", ""}}},
	{"11 a scan does not confirm the primary", byTest, []edit{{libraryDir + "kv_scan.go",
		"k.serveInRound(ctx, r.Partition, r, time.Now())", "time.Now(), ctx.Err()"}}},
	{"11 S8 a check compares with one replica", byTest, []edit{{libraryDir + "kv_read.go",
		"reply.Page.Records)...)\n", "reply.Page.Records)...)\nbreak\n"}}},
	{"11 S8 a copy raises no doubts", byTest, []edit{{libraryDir + "kv_replica.go", "r.doubts.reset() // the primary", "// the primary"}}},
}

// updateRules has the rules of the cluster library's Update.
var updateRules = []rule{
	{"11 an update is a Get and a Put", violation.WrongResult, []edit{
		{libraryDir + "kv_update.go", "Kind: lockRequest,", "Kind: readRequest,"},
		{libraryDir + "kv_update.go", "Kind: swapRequest, Change: next, Expected: &stored,", "Kind: writeRequest, Change: next,"},
	}},
	{"11 an update trusts its lock, and has no condition", violation.WrongResult, []edit{{libraryDir + "kv_round.go",
		"r.Expected != nil && !current", "false && !current"}}},
	{"11 an update of unknown outcome calls its function again", violation.WrongResult, []edit{{libraryDir + "kv_update.go",
		"return errors.Is(err, errConflict), err", "return err != nil, err"}}},
}

// libraryReadRules has the rules by which a server with a Storage reads alone.
var libraryReadRules = []rule{
	{"11 S1 a reader needs no promise", violation.WrongResult, []edit{{libraryDir + "kv_lease.go", "return holdsAll", "return true"}}},
	{"11 S1 a secondary needs only the primary's promise", violation.WrongResult, []edit{{libraryDir + "kv_lease.go",
		"if other.Node == k.c.NodeID() {",
		"if other.Node == k.c.NodeID() || !k.c.isSelf(p.primary) && other.Node != p.Configuration.Primary {"}}},
	{"11 S1 an old epoch is promised", violation.WrongResult, []edit{{libraryDir + "kv_lease.go",
		" || !isShared || p.Epoch != wanted", " || !isShared && false"}}},
	{"11 S1 a lease covers any epoch", violation.WrongResult, []edit{{libraryDir + "kv_lease.go", " && l.epochs[p.Number] == p.Epoch", ""}}},
	{"11 S2 a lease never ends", violation.WrongResult, []edit{{libraryDir + "kv_lease.go", " && now < l.end", ""}}},
	{"11 S2 a lease counts from the reply", violation.WrongResult, []edit{{libraryDir + "kv_lease.go",
		"sentAt + readLeaseTime", "c.config.Clock() + readLeaseTime"}}},
	{"11 S2 a promise is no longer than a lease", violation.WrongResult, []edit{{libraryDir + "kv_lease.go",
		"end := now + promiseTime", "end := now + readLeaseTime"}}},
	{"11 S3 nobody waits for promises", violation.WrongResult, []edit{{libraryDir + "kv_lease.go",
		"for Epoch(r.outwaited.Load()) < epoch {", "for false {"}}},
	{"11 S3 a primary waits for promises only before it acknowledges", violation.WrongResult, []edit{{libraryDir + "kv_replica.go",
		"return r.outwaitPromises(ctx, at.Epoch)", "return nil"}}},
	{"11 S4 an acknowledgement does not wait for a removed replica", violation.WrongResult, []edit{{libraryDir + "kv_read.go",
		"r.outwaitPromises(ctx, p.Epoch)", "r.outwaitPromises(ctx, 0*p.Epoch)"}}},
	{"11 S5 a restart forgets the promises", violation.WrongResult, []edit{{libraryDir + "kv_lease.go", "if !config.startsEmpty {", "if false {"}}},
	{"11 S6 a promotion does not wait for promises", violation.WrongResult, []edit{{libraryDir + "leadership.go",
		"l.mu.promotesFrom > 0 &&", "false &&"}}},
	{"11 S6 a primary promises after a promotion", violation.WrongResult, []edit{{libraryDir + "kv_lease.go",
		"lr.copyReady || lr.maybeInSync", "(lr.copyReady || lr.maybeInSync) && !(lr.maybeInSync && until > 0)"}}},
	{"11 S6 a primary reads alone after a promotion", violation.WrongResult, []edit{{libraryDir + "kv_read.go",
		"if k.c.isSelf(p.primary) &&", "if false &&"}}},
	{"11 S7 a secondary reads a key in doubt", violation.WrongResult, []edit{{libraryDir + "kv_read.go",
		"if state != keySettled {", "if state == keyUnchecked || state != keySettled && r.k.c.isSelf(p.primary) {"}}},
	{"11 S7 a primary reads a key in doubt", violation.WrongResult, []edit{{libraryDir + "kv_read.go",
		"if state != keySettled {", "if state == keyUnchecked || state != keySettled && !r.k.c.isSelf(p.primary) {"}}},
	{"11 S7 the next round settles the previous one", violation.WrongResult, []edit{{libraryDir + "kv_read.go",
		"if sequence != d.lastSequence {", "if false {"}}},
	{"11 S7 a failed round is settled", violation.WrongResult, []edit{{libraryDir + "kv_round.go",
		"sequence = w.Sequence\n", "sequence = w.Sequence\ndefer rd.own.settled.Store(sequence)\n"}}},
	{"11 S8 a restarted replica has no doubts", violation.WrongResult, []edit{{libraryDir + "kv_replica.go",
		"r.lineage = at.Lineage\n", "if r.lineage == 0 && r.sequence == 0 {\nr.doubts.checked.isDone = true\n}\nr.lineage = at.Lineage\n"}}},
	{"11 S9 a replica reads alone below min-in-sync", violation.WrongResult, []edit{{libraryDir + "kv_read.go",
		" && len(conf.Replicas) >= conf.MinInSync", ""}}},
}

// test is a test that notices rules in place of the simulator.
type test struct {
	dir, pattern string
	result       *regexp.Regexp // it matches the output if the test has noticed; its group is the result
}

var (
	failedSchedule = regexp.MustCompile(`found by schedule (\d+)`)
	failedWalk     = regexp.MustCompile(`found after (\S+ s)`)
	failedTest     = regexp.MustCompile(`--- FAIL: (\w+)`)
)

// testedRules has the rules that a test notices.
var testedRules = map[test][]rule{
	{libraryDir, "^TestKV|^TestNoAcknowledgedWriteIsLost$", failedTest}:                             storageRules,
	{"dataplane/simulation/walk", "^TestWalk$/^transactions$", failedWalk}:                          transactionWalkRules,
	{"dataplane/simulation/walk", "^TestWalk$/^replication$", failedWalk}:                           walkRules,
	{"dataplane/simulation", "^TestCompetingTransactions", failedTest}:                              lockOrderRules,
	{replicaDir, "^TestLateDuplicateOfClosedRequest|^TestSessionStays", failedTest}:                 lateDuplicateRules,
	{twoPhaseDir, "^TestRoundsOfLocalRead$", failedTest}:                                            localReadRules,
	{replicaDir, "^TestSecondaryWithLockServesNoSnapshot$", failedTest}:                             secondaryListRules,
	{replicaDir, "Slow|Stall", failedTest}:                                                          slowNodeRules,
	{stateDir, "^TestRemovalIsRejectedAfterUndrain$", failedTest}:                                   lateRemovalRules,
	{"dataplane/simulation", "^TestNoWriteCrossesAFence", failedTest}:                               fenceRules,
	{"dataplane/simulation", "^TestOutagesWithWrongClocks$", failedTest}:                            outageRules,
	{livenessDir, "^TestHeartbeatOfCloneDoesNotCount$", failedTest}:                                 cloneRules,
	{stateDir, "ClusterVersion", failedTest}:                                                        clusterVersionRules,
	{libraryDir + "simulation", "^TestLeasesNeverOverlap$/^owners$", failedSchedule}:                slices.Concat(ownerRules, reportRules),
	{libraryDir + "simulation", "^TestDropsLoseNoAcknowledgedWrite$/^with_stores$", failedSchedule}: libraryWriteRules,
	{libraryDir + "simulation", "^TestUpdatesAreLinearizable$/^storage$", failedSchedule}:           updateRules,
	{libraryDir + "simulation", "^TestLocalReadsAreLinearizable$/^storage$", failedSchedule}:        libraryReadRules,
}
