package simulation

import "time"

// The kinds of fault. A profile gives each a weight.
const (
	kindPause = iota
	kindLongPause
	kindCrash
	kindPowerLoss
	kindWipedDisk
	kindCutOneWay
	kindCutBothWays
	kindIsolation
	kindSplit
	kindReset
	kindDelayStorm
	kindClockRate
	kindSlowDisk
	kindLeaderChange
	kindCoordinatorOutage
	kindCoordinatorCrash
	kindCrashAll
	kindMovePrimary
	kindFalseSuspicion
	kindShutdown
	kindDamagedCopy
	kindAllInSyncLost
	kindBackpressure
	kindHashCorruption
	kindDamagedFile
	kindForeignConfiguration
	kindNewLineage
	kindDrain
	kindRemove
	kindPauseMoves
	kindCoordinatorDiskLost
	kindSnapshotInterrupted
	kindRestoredDirectory
	kindMovedDirectory
	kindClonedDirectory
	kindDuplicateNode
	kindWeight
	kindCoordinatorsRestored
	kindCoordinatorCutOneWay
	kindCoordinatorCutBothWays
	kindCoordinatorIsolated
	kindStaleLeader
	kindFollowerStalled
	kindLeaderStalled
	kindAllCoordinatorsCrash
	kindSlowLearner
	kindSlowNode
	kindSettings
	kindUpgrade
	faultKinds
)

// faultKind is a name for reports, and the function that injects the fault: atNode for a
// fault of one node, anywhere for the others. An injection may have no effect, for example
// at a node that is down.
type faultKind struct {
	name     string
	atNode   func(w *world, n *node)
	anywhere func(w *world)
}

var faultTable = [faultKinds]faultKind{
	kindPause:     {name: "pause", atNode: func(w *world, n *node) { w.injectPause(n, kindPause) }},
	kindLongPause: {name: "long pause", atNode: func(w *world, n *node) { w.injectPause(n, kindLongPause) }},
	kindCrash:     {name: "crash", atNode: func(w *world, n *node) { w.injectCrash(n, processExit) }},
	kindPowerLoss: {name: "power loss", atNode: func(w *world, n *node) { w.injectCrash(n, powerLoss) }},
	kindCrashAll:  {name: "crash of all nodes", anywhere: (*world).crashAll},
	kindShutdown:  {name: "graceful shutdown", atNode: func(_ *world, n *node) { n.shutDown() }},
	kindClockRate: {name: "changed clock rate", atNode: (*world).injectClockRate},

	kindWipedDisk:      {name: "wiped disk", atNode: (*world).injectWipe},
	kindDamagedCopy:    {name: "damaged copy of a partition", atNode: (*world).damageCopy},
	kindAllInSyncLost:  {name: "loss of all in-sync copies of a partition", anywhere: (*world).loseAllInSync},
	kindHashCorruption: {name: "wrong rolling hash", atNode: (*world).corruptHash},
	kindDamagedFile:    {name: "file damaged while in use", atNode: (*world).damageFile},
	kindNewLineage:     {name: "new lineage of all partitions", anywhere: (*world).newLineage},
	kindSlowDisk:       {name: "slow disk", atNode: (*world).injectSlowDisk},
	kindSlowNode: {
		name:   "slow node",
		atNode: func(w *world, n *node) { w.slowNode(n, w.between(4*time.Second, 15*time.Second)) },
	},
	kindBackpressure: {name: "backpressure", atNode: (*world).applyBackpressure},

	kindForeignConfiguration: {
		name:   "configuration from a copy of the cluster",
		atNode: func(_ *world, n *node) { n.awaitsForeignConfiguration = true },
	},

	kindRestoredDirectory: {name: "restored data directory", atNode: (*world).restoreDirectory},
	kindMovedDirectory:    {name: "data directory moved to another address", atNode: (*world).moveDirectory},
	kindClonedDirectory:   {name: "cloned data directory", atNode: (*world).startClone},
	kindDuplicateNode:     {name: "second process with the node's ID", atNode: (*world).replaceProcess},

	kindCutOneWay:   {name: "one-way cut", atNode: func(w *world, n *node) { w.cutLink(n.index, kindCutOneWay) }},
	kindCutBothWays: {name: "two-way cut", atNode: func(w *world, n *node) { w.cutLink(n.index, kindCutBothWays) }},

	kindIsolation:           {name: "isolation", atNode: (*world).isolateNode},
	kindSplit:               {name: "network split", atNode: (*world).splitNetwork},
	kindReset:               {name: "reset connections", atNode: (*world).resetConnections},
	kindDelayStorm:          {name: "high network delay", anywhere: (*world).injectDelayStorm},
	kindSlowLearner:         {name: "throttled link to a learner", atNode: (*world).slowLearner},
	kindSnapshotInterrupted: {name: "interrupted snapshot", anywhere: func(w *world) { w.pendingInterruptions++ }},

	kindLeaderChange:      {name: "forced leader election", anywhere: func(w *world) { w.raft.forceElection() }},
	kindCoordinatorOutage: {name: "seconds without a leader", anywhere: func(w *world) { w.raft.injectOutage() }},
	kindCoordinatorCrash: {
		name:     "crash of a coordinator",
		anywhere: func(w *world) { w.raft.randomCoordinator().crash() },
	},
	kindAllCoordinatorsCrash: {name: "crash of all coordinators", anywhere: func(w *world) { w.raft.crashAll() }},
	kindCoordinatorDiskLost: {
		name:     "lost disk of a coordinator",
		anywhere: func(w *world) { w.raft.loseCoordinator() },
	},
	kindCoordinatorCutOneWay: {
		name:     "one-way cut between coordinators",
		anywhere: func(w *world) { w.cutCoordinators(kindCoordinatorCutOneWay) },
	},
	kindCoordinatorCutBothWays: {
		name:     "two-way cut between coordinators",
		anywhere: func(w *world) { w.cutCoordinators(kindCoordinatorCutBothWays) },
	},
	kindCoordinatorIsolated: {
		name:     "isolated coordinator",
		anywhere: func(w *world) { w.cutCoordinators(kindCoordinatorIsolated) },
	},

	kindStaleLeader: {
		name:     "isolated leader with a stalled disk",
		anywhere: func(w *world) { w.raft.isolateStalledLeader() },
	},
	kindFollowerStalled: {
		name:     "stalled disk of a follower",
		anywhere: func(w *world) { w.raft.stallFollower() },
	},
	kindLeaderStalled:        {name: "stalled disk of the leader", anywhere: func(w *world) { w.raft.stallLeader() }},
	kindCoordinatorsRestored: {name: "coordinators restored from a backup", anywhere: (*world).restoreFromBackup},

	kindMovePrimary: {
		name:     "unneeded move of a primary",
		anywhere: func(w *world) { w.injectSpuriousChange(kindMovePrimary) },
	},
	kindFalseSuspicion: {
		name:     "unneeded removal of a replica",
		anywhere: func(w *world) { w.injectSpuriousChange(kindFalseSuspicion) },
	},
	kindDrain:      {name: "drain", atNode: func(w *world, n *node) { w.admin.drainNode(n) }},
	kindRemove:     {name: "removal", atNode: func(w *world, n *node) { w.admin.removeNode(n) }},
	kindPauseMoves: {name: "paused rebalancing", anywhere: func(w *world) { w.admin.pauseMoves() }},
	kindUpgrade:    {name: "step of an upgrade", atNode: (*world).stepUpgrade},
	kindWeight:     {name: "changed weight", atNode: func(w *world, n *node) { w.admin.changeWeight(n) }},
	kindSettings: {
		name:     "changed replication factor or min-in-sync",
		anywhere: func(w *world) { w.admin.changeSettings() },
	},
}
