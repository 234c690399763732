package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// drawProfile draws the schedule's profile and settings. Reordering the draws would change the
// schedule of every seed.
func (w *world) drawProfile() {
	p := &w.profile
	p.nodes = 3 + w.pick(5)
	p.keys = 2 + w.pick(5)
	p.clockSkew = w.chance(0.8)

	w.drawNetwork(&p.networkProfile)
	w.drawProcesses(&p.processProfile)
	w.drawReplication(&p.replicationProfile)
	w.drawClients(&p.clientProfile)
	w.drawFaults(p)
	w.drawSettings(p)

	p.restoredCoordinators = w.chance(0.2) && !p.unsafeRecovery
	if p.restoredCoordinators {
		p.faultWeights[kindCoordinatorsRestored] = max(1, p.faultWeights[kindCoordinatorsRestored])
	}
	p.upgrades = w.chance(0.3)
	p.faultWeights[kindUpgrade] = w.oneOf(10, 30) // an upgrade takes many steps
	p.dropImpossibleFaults()

	p.historyBytes = int64(w.oneOf(1000, 10_000, 1<<20, 1<<20))
	w.timings = replica.DefaultTimings()
	w.timings.HashCheckInterval = time.Duration(w.oneOf(1, 3) * float64(time.Second))
	w.timings.SlowReplicaAfter = 3 * time.Second
	w.timings.SteadyAfter = 4 * time.Second
	w.drawTwoPhase(p)
}

// drawTwoPhase leaves half of the schedules without transactions across partitions, because calls that wait for
// locks test little else.
func (w *world) drawTwoPhase(p *profile) {
	p.lateSteps = w.oneOf(0, 0.01, 0.05)
	p.stoppedDrivers = w.oneOf(0, 0, 0.01)
	p.earlyRecoveries = w.oneOf(0, 0.2, 0.8)

	switch w.pick(4) {
	case 0:
		p.spanning = 0.1
	case 1:
		w.stressTransactions()
	default: // no transaction spans partitions
	}
	if p.spanning > 0 {
		p.turns = w.oneOf(0, 0, 0.2)
	}
}

// stressTransactions makes many transactions compete. Each takes dozens of messages, so few would commit unless the
// network were made more reliable between faults.
func (w *world) stressTransactions() {
	p := &w.profile
	p.spanning = 0.4
	p.keys = 4 + w.pick(8)
	p.loss /= 10
	p.delayed /= 10
	p.pausedChecks /= 10
	p.badBeacons /= 4
	w.settings.Partitions = max(w.settings.Partitions, 2+w.pick(3))
}

// oneOf draws one of the values. Listing a value twice makes it twice as likely.
func (w *world) oneOf(values ...float64) float64 { return values[w.pick(len(values))] }

func (w *world) drawNetwork(p *networkProfile) {
	p.loss = w.oneOf(0, 0, 0.005, 0.02, 0.05)
	p.duplicate = w.oneOf(0, 0.01, 0.05)
	p.inOrder = w.chance(0.5)
	p.delayed = w.oneOf(0, 0.005, 0.04)
	p.badBeacons = w.oneOf(0, 0, 0.1, 0.4)
	p.stormDelay = time.Duration(w.oneOf(0.1, 0.5, 1.5) * float64(time.Second))
}

func (w *world) drawProcesses(p *processProfile) {
	p.slowSyncs = w.oneOf(0, 0.01, 0.05)
	p.reorderedSyncs = w.oneOf(0, 0.05, 0.4)
	p.slowCommits = 0.02
	p.batchedInputs = w.oneOf(0, 0, 0.1, 0.7)
	p.groups = int(w.oneOf(1, 1, 2, 3))
	p.droppedProposals = w.oneOf(0, 0.1, 0.5)
	p.unreceivedProposals = w.oneOf(0, 0.1, 0.5)
	p.lateTicks = w.oneOf(0, 0, 0.01)
	p.stuckForwards = w.oneOf(0, 0.005, 0.03)
	p.pausedChecks = w.oneOf(0, 0.002, 0.01)
}

func (w *world) drawReplication(p *replicationProfile) {
	p.snapshotTime = time.Duration(w.oneOf(0.01, 0.1, 1) * float64(time.Second))
	p.flushInterval = time.Duration(w.oneOf(0.2, 1, 5) * float64(time.Second))
	if w.chance(0.4) { // the limits are so small that a few entries reach them
		p.maxAppendBytes = int(w.oneOf(300, 1000))
		p.maxUnackedBytes = int(w.oneOf(1000, 4000))
	}
	p.logRetention = int(w.oneOf(0, 1, 1, 3000))
	p.retainedEntries = int(w.oneOf(0, 10, 1000, 1000))
	p.backlogPerTick = int(w.oneOf(0, 0, 0, 20, 400))
	p.learnerLogLimit = int(w.oneOf(0, 0, 500, 3000))
}

func (w *world) drawClients(p *clientProfile) {
	p.callInterval = time.Duration(w.oneOf(40, 70, 110) * float64(time.Millisecond))
	p.reads = w.oneOf(0.2, 0.4, 0.6)
	p.conditional = w.oneOf(0, 0.3, 0.7)
	p.ttls = w.oneOf(0, 0.1, 0.5)
	p.idempotent = w.oneOf(0, 0.3, 0.8)
}

// drawFaults draws the weights of all kinds of fault, and what the operator does.
func (w *world) drawFaults(p *profile) {
	for i := range p.faultWeights {
		p.faultWeights[i] = w.oneOf(0, 0.3, 1, 1, 3)
	}

	// The faults that take longest to recover from are made rarer.
	costlyFaults := map[int]float64{
		kindCrashAll:             0.15,
		kindRemove:               0.3,
		kindCoordinatorOutage:    0.4,
		kindAllCoordinatorsCrash: 0.4,
		kindCoordinatorDiskLost:  0.4,
		kindLeaderStalled:        0.4,
		kindWipedDisk:            0.6,
		kindDuplicateNode:        0.6,
		kindDamagedCopy:          0.6,
	}
	for kind, factor := range costlyFaults {
		p.faultWeights[kind] *= factor
	}

	p.unsafeRecovery = w.chance(0.1)
	p.newLineages = w.chance(0.1)
	p.replaceAfter = time.Duration(w.oneOf(1, 3, 8) * float64(time.Second))
	p.unreliableAdmin = w.oneOf(0, 0.1, 0.4)
	p.rebalancing = w.chance(0.6)

	p.burstInterval = time.Duration(w.oneOf(1, 2.5, 5) * float64(time.Second))
	p.burstSize = 1 + w.pick(8)
	p.faultGap = time.Duration(w.oneOf(0.02, 0.15, 0.6) * float64(time.Second))
}

// drawSettings draws the cluster's settings. Most clusters have three replicas and a
// min-in-sync of two.
func (w *world) drawSettings(p *profile) {
	w.settings = partition.Settings{Partitions: 1 + w.pick(4), ReplicationFactor: 3, ExpectNodes: p.nodes}
	switch x := w.random.Float64(); {
	case x < 0.1:
		w.settings.ReplicationFactor = 2
	case x < 0.15:
		w.settings.ReplicationFactor = 1
	case x < 0.25 && p.nodes >= 5:
		w.settings.ReplicationFactor = 5
	}

	rf := w.settings.ReplicationFactor
	w.settings.MinInSync = rf/2 + 1
	switch x := w.random.Float64(); {
	case x < 0.15:
		w.settings.MinInSync = 1
	case x < 0.2:
		w.settings.MinInSync = rf
	}

	if w.chance(0.3) {
		w.settings.ExpectNodes = rf
	}
}
