package simulation

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// scenario is a situation in which systems like this one have lost data or availability. Its
// schedules inject few kinds of fault, but often.
type scenario struct {
	name   string
	adjust func(w *world)
	event  counter // the event must happen in some schedule
}

var scenarios = []scenario{
	{"a paused primary serves reads", only(kindPause, kindLongPause), takeovers},
	{"an isolated primary serves reads", only(kindIsolation), replicasRemoved},
	{"a primary that cannot send accuses its secondaries", only(kindCutOneWay, kindIsolation), accusationsReversed},
	{"a replica is promoted for what it reported before a restart", only(kindCrash, kindMovePrimary), primariesMoved},
	{"two primaries during a move", only(kindMovePrimary, kindPause), primariesMoved},
	{"replicas adopt a log that has lost unsynced writes", only(kindPowerLoss, kindCrashAll), unsyncedWritesLost},
	{"a node with a wiped disk becomes primary", only(kindWipedDisk), faultWipe},
	{"a replica is removed and added again unnoticed", only(kindFalseSuspicion, kindReset), replicasAdded},
	{"an entry is committed with the smaller of two configurations", only(kindIsolation, kindFalseSuspicion, kindCoordinatorOutage), replicasRemoved},
	{"a stale copy is promoted after all in-sync replicas failed", only(kindCrashAll, kindFalseSuspicion), configurationsWithEligible},
	{"a data directory is restored from an earlier copy", only(kindRestoredDirectory, kindCrash), incarnationsRejected},
	{"a data directory is restored while other nodes are isolated", only(kindRestoredDirectory, kindIsolation, kindCrash), incarnationsRejected},
	{"a clone is started while its node runs", only(kindClonedDirectory, kindCutOneWay), clonesRejected},
	{"a clone replaces a paused node", only(kindClonedDirectory, kindLongPause), processesReplacedByClone},
	{"a data directory moves to another address", only(kindMovedDirectory, kindCutOneWay), faultMovedDirectory},
	{"a superseded process keeps acting as the node", only(kindDuplicateNode, kindCutOneWay, kindMovePrimary), processesFenced},
	{"a replica follows a copy of its cluster", only(kindForeignConfiguration, kindFalseSuspicion, kindCrash), faultForeignConfiguration},
	{"a retry is applied twice", only(kindReset, kindCutOneWay, kindMovePrimary), callsOutcomeUnknown},
	{"an update of the map is lost", only(kindLeaderChange, kindCoordinatorCrash, kindCoordinatorOutage, kindCrash), leadersElected},
	{"a replaced leader keeps leading", only(kindStaleLeader, kindCrash, kindMovePrimary), staleProposals},
	{"a new leader commits entries of an earlier one", only(kindCoordinatorIsolated, kindCoordinatorCrash, kindCrash), commandsInherited},
	{"a lagging coordinator streams an old map", only(kindFollowerStalled, kindLeaderStalled, kindCrash, kindMovePrimary), oldMapsStreamed},
	{"coordinators reach each other in one direction only", only(kindCoordinatorCutOneWay, kindCoordinatorCutBothWays, kindCrash), raftLeasesLost},
	{"a learner acknowledges entries that it lacks", only(kindSlowDisk, kindPowerLoss, kindWipedDisk), snapshotsInstalled},
	{"a snapshot resumes after its connection broke", elastic(func(w *world) {
		only(kindWipedDisk, kindCutBothWays, kindIsolation, kindDrain)(w)
		w.profile.snapshotTime = time.Second
		w.profile.logRetention = 1
	}), snapshotsResumed},
	{"a change that may have been sent is withdrawn", func(w *world) {
		only(kindAllCoordinatorsCrash, kindFalseSuspicion, kindIsolation, kindCrash)(w)
		w.profile.droppedProposals = 0.5
		w.profile.unreceivedProposals = 0.5
	}, proposalsDropped},
	{"a learner is slower than the writes", func(w *world) {
		only(kindSlowLearner, kindWipedDisk, kindFalseSuspicion)(w)
		w.profile.learnerLogLimit = 500
		w.profile.logRetention = 1
	}, learnersPaused},
	{"a replica catches up from a retained log that may be damaged", func(w *world) {
		only(kindIsolation, kindCrash, kindCrashAll, kindMovePrimary)(w)
		w.profile.flushInterval = 100 * time.Millisecond
		w.profile.logRetention = 1
		w.profile.retainedEntries = 1000
	}, retainedLogsDamaged},
	{"parts of two snapshots are mixed after a learner restarted", func(w *world) {
		only(kindWipedDisk, kindSnapshotInterrupted)(w)
		w.profile.snapshotTime = time.Second
		w.profile.logRetention = 1
	}, snapshotsResumed},
	{"delayed messages arrive in a later epoch", only(kindDelayStorm, kindMovePrimary, kindReset), sentWrongEpochs},
	{"a write is acknowledged before the removal of a replica is committed", only(kindIsolation, kindCutOneWay, kindFalseSuspicion), replicasRemoved},
	{"logs are truncated to the known commit position", only(kindCrash, kindMovePrimary, kindCrashAll), sentFetches},
	{"secondaries differ after a failover", only(kindCrash, kindLongPause, kindMovePrimary), hashesEqual},
	{"a takeover continues without comparing all logs", only(kindReset, kindCrash, kindSlowDisk, kindMovePrimary), sentFetches},
	{"one damaged copy discards all replicas", only(kindDamagedCopy, kindHashCorruption), faultDamagedCopy},
	{"requests are forwarded in circles while the primary moves", only(kindMovePrimary, kindDelayStorm), primariesMoved},
	{"partitions move while nodes crash", elastic(only(kindDrain, kindRemove, kindCrash, kindPowerLoss)), movesDone},
	{"partitions move while links are cut", elastic(only(kindDrain, kindCutOneWay, kindIsolation)), copiesDropped},
	{"min-in-sync changes while replicas fail", elastic(only(kindSettings, kindCrash, kindIsolation, kindFalseSuspicion)), minInSyncRaised},
	{
		"lost disks of coordinators are replaced",
		elastic(only(kindCoordinatorDiskLost, kindLeaderChange, kindCoordinatorCrash, kindCrash, kindDrain)),
		coordinatorAdded,
	},
	{"an admin command is reported as not applied, but is applied", elastic(func(w *world) {
		only(kindDrain, kindRemove, kindWeight, kindPauseMoves, kindLeaderChange, kindCoordinatorOutage, kindCoordinatorCrash)(w)
		w.profile.unreliableAdmin = 0.4
	}), adminUnknown},
	{
		"a primary hands over while coordinators fail",
		elastic(only(kindDrain, kindLeaderChange, kindCoordinatorOutage, kindCoordinatorCrash)),
		handoversRequested,
	},
	{"a driver dies between Decide and Finish", transactional(only(kindCrash, kindPowerLoss)), commitRecordsOverdue},
	{"a paused driver commits after recovery has aborted its try", transactional(only(kindLongPause, kindMovePrimary)), responsesAborted},
	{"a driver resolves its Decide, which is still on its way", transactional(only(kindReset, kindDelayStorm, kindMovePrimary)), resolvesAborted},
	{"a driver resolves its Decide, which is about to commit", transactional(only(kindSlowDisk, kindReset)), resolvesCommitted},
	{"values are renewed on a full disk", func(w *world) {
		only(kindBackpressure)(w)
		w.profile.ttls = 1

		// Only a successful touch without an Idempotency-Key counts, so make those frequent.
		w.profile.idempotent = 0
		w.profile.conditional = 0
		w.profile.callInterval = 40 * time.Millisecond

		// Random shortages rarely leave a primary with a full disk and enough memory, so fill all disks first.
		startFaults := w.startFaults
		w.startFaults = func() {
			const fullAfter, fullFor = 2 * time.Second, 3 * time.Second // a touch needs a value from before
			w.after(fullAfter, func() {
				for _, n := range w.regularNodes() {
					w.setBackpressure(n, replica.DiskPressure|replica.LowDiskSpace, fullFor)
				}
				w.after(fullFor, startFaults)
			})
		}
	}, valuesRenewedOnFullDisk},
	{"slowed writes", transactional(only(kindBackpressure)), responsesSlowed},
	{"locks move to another node", transactional(elastic(only(kindDrain, kindWipedDisk, kindBackpressure))), snapshotsInstalled},
}

// only returns a function that limits a schedule to these kinds of fault, with equal weights.
func only(kinds ...int) func(w *world) {
	return func(w *world) {
		w.profile.faultWeights = [faultKinds]float64{}
		w.profile.unsafeRecovery = false
		w.profile.restoredCoordinators = false
		for _, kind := range kinds {
			w.profile.faultWeights[kind] = 1
		}
		w.profile.burstInterval = time.Second
		w.profile.burstSize = 3
		w.profile.faultGap = 200 * time.Millisecond
	}
}

// transactional adds many transactions across partitions to a schedule.
func transactional(adjust func(w *world)) func(w *world) {
	return func(w *world) {
		adjust(w)
		w.profile.stressTransactions(w.scheduler, &w.settings)
	}
}

// elastic adds rebalancing to a schedule.
func elastic(adjust func(w *world)) func(w *world) {
	return func(w *world) {
		adjust(w)
		w.profile.rebalancing = true
		w.profile.replaceAfter = 3 * time.Second
	}
}

func TestScenarios(t *testing.T) {
	t.Parallel()
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			var sum Coverage
			// Four schedules, and up to 24 if the event has not happened by then.
			for seed := uint64(1); seed <= 4 || (seed <= 24 && sum[s.event] == 0); seed++ {
				r := run(Options{Seed: seed}, func(w *world) {
					s.adjust(w)
					w.profile.nodes = max(w.profile.nodes, 4)
					w.settings.ReplicationFactor = 3
					w.settings.MinInSync = 2
					w.settings.ExpectNodes = w.profile.nodes
				})
				sum.Add(&r.Coverage)
				if r.Failure != "" {
					t.Errorf("seed %d: %s", r.Seed, r.Failure)
				}
			}

			if sum[s.event] == 0 {
				t.Errorf("no schedule had %s, want some", counterNames[s.event])
			}
		})
	}
}
