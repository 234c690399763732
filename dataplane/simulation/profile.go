package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// noLimit is the value of a limit that does not apply.
const noLimit = 0

// profile holds the properties of a schedule, which are drawn from its seed. Each schedule omits some
// kinds of fault and injects others often (swarm testing), because in an even mixture one fault hides another.
type profile struct {
	nodes       int
	machines    int // how many machines the nodes share, or 0 if no node names its machine
	zones       int // how many zones the nodes are in, or 0 if no node names its zone
	keys        int
	clockSkew   bool          // the nodes' clocks run at different rates
	wrongClocks float64       // share of the nodes' starts with a wrong wall clock
	clockError  time.Duration // how far such a clock is ahead
	upgrades    bool          // the cluster mixes old and new binaries
	// olderRelease is the cluster version from which the upgrade leads to the latest one. If it is zero, the upgrade
	// leads from the latest cluster version to the trial one.
	olderRelease partition.ClusterVersion
	networkProfile
	processProfile
	replicationProfile
	clientProfile
	twoPhaseProfile
	operatorProfile
	faultProfile
}

type networkProfile struct {
	loss       float64 // share of messages
	duplicate  float64 // share of messages
	inOrder    bool    // the messages of a link arrive in order, as over TCP
	delayed    float64 // share of messages that take up to 3 s
	badBeacons float64 // share of beacons, and of replies to them, that are lost or take up to 2 s
	stormDelay time.Duration
}

type processProfile struct {
	slowSyncs      float64 // share of syncs that take up to 500 ms
	reorderedSyncs float64 // share of syncs that leave one partition's records for the next sync
	slowCommits    float64 // share of the coordinators' commits that take up to a second longer
	lateTicks      float64 // share of the leader's ticks that are up to 900 ms late
	groups         int     // the number of executor groups of each node
	batchedInputs  float64 // share of inputs that begin a batch
	// droppedProposals is the share of proposals that a connected node never sends.
	// unreceivedProposals is the share that is sent although no coordinator is reachable.
	droppedProposals, unreceivedProposals float64
	stuckForwards                         float64 // share of forwarded operations whose connection breaks
	pausedChecks                          float64 // share of responses with a pause before the last check
}

type replicationProfile struct {
	snapshotTime    time.Duration // longest time of half a snapshot
	flushInterval   time.Duration
	maxAppendBytes  int   // 0 selects the default of replica.Config
	maxUnackedBytes int   // 0 selects the default of replica.Config
	retainedEntries int   // how many entries a replica retains on disk for a missing one
	logRetention    int   // bytes of flushed log kept in memory; 0 selects the default of replica.Config
	learnerLogLimit int   // bytes of log kept for one learner, or noLimit
	backlogPerTick  int   // bytes of old entries sent to learners in a tick, or noLimit
	historyBytes    int64 // bytes of applied entries that a process keeps for watches
}

type clientProfile struct {
	callInterval time.Duration // mean time between two calls
	longTimeouts bool          // every call has a timeout of 10 s
	reads        float64       // share of calls
	conditional  float64       // share of writes
	ttls         float64       // share of puts
	idempotent   float64       // share of writes with an Idempotency-Key
	promptLists  bool          // no list is delayed on purpose, and neither is a hold
	perKeyLists  bool          // lists ask for no snapshot, and so never make a write wait
}

type twoPhaseProfile struct {
	spanning        float64 // share of calls that are transactions on keys of any partitions
	lateSteps       float64 // share of a driver's operations that begin up to 1.5 s late
	stoppedDrivers  float64 // share of rounds before which a driver stops
	earlyRecoveries float64 // share of locks and commit records whose recovery begins at once
	turns           float64 // share of writes that first ask the primaries to delay other writes of their keys
}

type operatorProfile struct {
	unreliableAdmin float64       // share of admin attempts that are lost or late, and of replies that are lost
	rebalancing     bool          // the leader runs a rebalancer
	replaceAfter    time.Duration // the time after which a silent node is replaced
	// restoredCoordinators allows the coordinators to be restored from old backups.
	restoredCoordinators bool
	// unsafeRecovery allows all in-sync copies of a partition to be lost, in which case the operator
	// recovers another copy.
	unsafeRecovery bool
	newLineages    bool // the operator gives new lineages, so clients use no ETags
}

type faultProfile struct {
	faultWeights  [faultKinds]float64
	burstInterval time.Duration // mean time between two bursts of faults
	burstSize     int
	faultGap      time.Duration // mean time between two faults of a burst
}

// drawProfile draws the schedule's profile, settings and timings. Reordering the draws would change the
// schedule of every seed.
func drawProfile(s *scheduler) (p profile, settings partition.Settings, timings replica.Timings) {
	p.nodes = 3 + s.pick(5)
	p.keys = 2 + s.pick(5)
	p.clockSkew = s.chance(0.8)

	p.networkProfile.draw(s)
	p.processProfile.draw(s)
	p.replicationProfile.draw(s)
	p.clientProfile.draw(s)
	p.drawFaults(s)
	settings = drawSettings(s, p.nodes)

	p.restoredCoordinators = s.chance(0.2) && !p.unsafeRecovery
	if p.restoredCoordinators {
		p.faultWeights[kindCoordinatorsRestored] = max(1, p.faultWeights[kindCoordinatorsRestored])
	}
	p.upgrades = s.chance(0.3)
	if p.upgrades {
		p.olderRelease = drawOlderRelease(s)
	}
	p.faultWeights[kindUpgrade] = s.oneOf(10, 30) // an upgrade takes many steps
	p.dropImpossibleFaults()

	p.historyBytes = int64(s.oneOf(1000, 10_000, 1<<20, 1<<20))
	timings = replica.DefaultTimings()
	timings.HashCheckInterval = time.Duration(s.oneOf(1, 3) * float64(time.Second))
	timings.SlowReplicaAfter = 3 * time.Second
	timings.SteadyAfter = 4 * time.Second
	p.drawTwoPhase(s, &settings)
	p.wrongClocks = s.oneOf(0, 0.2, 0.6)
	p.clockError = time.Duration(s.oneOf(1, 1, -1) * float64(time.Hour))
	return p, settings, timings
}

func (p *networkProfile) draw(s *scheduler) {
	p.loss = s.oneOf(0, 0, 0.005, 0.02, 0.05)
	p.duplicate = s.oneOf(0, 0.01, 0.05)
	p.inOrder = s.chance(0.5)
	p.delayed = s.oneOf(0, 0.005, 0.04)
	p.badBeacons = s.oneOf(0, 0, 0.1, 0.4)
	p.stormDelay = time.Duration(s.oneOf(0.1, 0.5, 1.5) * float64(time.Second))
}

func (p *processProfile) draw(s *scheduler) {
	p.slowSyncs = s.oneOf(0, 0.01, 0.05)
	p.reorderedSyncs = s.oneOf(0, 0.05, 0.4)
	p.slowCommits = 0.02
	p.batchedInputs = s.oneOf(0, 0, 0.1, 0.7)
	p.groups = int(s.oneOf(1, 1, 2, 3))
	p.droppedProposals = s.oneOf(0, 0.1, 0.5)
	p.unreceivedProposals = s.oneOf(0, 0.1, 0.5)
	p.lateTicks = s.oneOf(0, 0, 0.01)
	p.stuckForwards = s.oneOf(0, 0.005, 0.03)
	p.pausedChecks = s.oneOf(0, 0.002, 0.01)
}

func (p *replicationProfile) draw(s *scheduler) {
	p.snapshotTime = time.Duration(s.oneOf(0.01, 0.1, 1) * float64(time.Second))
	p.flushInterval = time.Duration(s.oneOf(0.2, 1, 5) * float64(time.Second))
	if s.chance(0.4) { // the limits are so small that a few entries reach them
		p.maxAppendBytes = int(s.oneOf(300, 1000))
		p.maxUnackedBytes = int(s.oneOf(1000, 4000))
	}
	p.logRetention = int(s.oneOf(0, 1, 1, 3000))
	p.retainedEntries = int(s.oneOf(0, 10, 1000, 1000))
	p.backlogPerTick = int(s.oneOf(0, 0, 0, 20, 400))
	p.learnerLogLimit = int(s.oneOf(0, 0, 500, 3000))
}

func (p *clientProfile) draw(s *scheduler) {
	p.callInterval = time.Duration(s.oneOf(40, 70, 110) * float64(time.Millisecond))
	p.reads = s.oneOf(0.2, 0.4, 0.6)
	p.conditional = s.oneOf(0, 0.3, 0.7)
	p.ttls = s.oneOf(0, 0.1, 0.5)
	p.idempotent = s.oneOf(0, 0.3, 0.8)
}

// drawFaults draws the weights of all kinds of fault, and what the operator does.
func (p *profile) drawFaults(s *scheduler) {
	for i := range p.faultWeights {
		p.faultWeights[i] = s.oneOf(0, 0.3, 1, 1, 3)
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

	p.unsafeRecovery = s.chance(0.1)
	p.newLineages = s.chance(0.1)
	p.replaceAfter = time.Duration(s.oneOf(1, 3, 8) * float64(time.Second))
	p.unreliableAdmin = s.oneOf(0, 0.1, 0.4)
	p.rebalancing = s.chance(0.6)

	p.burstInterval = time.Duration(s.oneOf(1, 2.5, 5) * float64(time.Second))
	p.burstSize = 1 + s.pick(8)
	p.faultGap = time.Duration(s.oneOf(0.02, 0.15, 0.6) * float64(time.Second))
}

// drawSettings draws the cluster's settings. Most clusters have three replicas and a
// min-in-sync of two.
func drawSettings(s *scheduler, nodes int) partition.Settings {
	settings := partition.Settings{Partitions: 1 + s.pick(4), ReplicationFactor: 3, ExpectNodes: nodes}
	switch x := s.random.Float64(); {
	case x < 0.1:
		settings.ReplicationFactor = 2
	case x < 0.15:
		settings.ReplicationFactor = 1
	case x < 0.25 && nodes >= 5:
		settings.ReplicationFactor = 5
	}

	rf := settings.ReplicationFactor
	settings.MinInSync = rf/2 + 1
	switch x := s.random.Float64(); {
	case x < 0.15:
		settings.MinInSync = 1
	case x < 0.2:
		settings.MinInSync = rf
	}

	if s.chance(0.3) {
		settings.ExpectNodes = rf
	}
	return settings
}

// drawTwoPhase leaves half of the schedules without transactions across partitions, because calls that wait for
// locks test little else.
func (p *profile) drawTwoPhase(s *scheduler, settings *partition.Settings) {
	p.lateSteps = s.oneOf(0, 0.01, 0.05)
	p.stoppedDrivers = s.oneOf(0, 0, 0.01)
	p.earlyRecoveries = s.oneOf(0, 0.2, 0.8)

	switch s.pick(4) {
	case 0:
		p.spanning = 0.1
	case 1:
		p.stressTransactions(s, settings)
	default: // no transaction spans partitions
	}
	if p.spanning > 0 {
		p.turns = s.oneOf(0, 0, 0.2)
	}
}

// stressTransactions makes many transactions compete. Each takes dozens of messages, so few would commit unless the
// network were made more reliable between faults.
func (p *profile) stressTransactions(s *scheduler, settings *partition.Settings) {
	p.spanning = 0.4
	p.keys = 4 + s.pick(8)
	p.loss /= 10
	p.delayed /= 10
	p.pausedChecks /= 10
	p.badBeacons /= 4
	settings.Partitions = max(settings.Partitions, 2+s.pick(3))
}
