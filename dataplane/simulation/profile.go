package simulation

import (
	"time"
)

// noLimit is the value of a limit that does not apply.
const noLimit = 0

// profile holds the properties of a schedule, which are drawn from its seed. Each schedule omits some
// kinds of fault and injects others often (swarm testing), because in an even mixture one fault hides another.
type profile struct {
	nodes     int
	machines  int // how many machines the nodes share, or 0 if no node names its machine
	keys      int
	clockSkew bool // the nodes' clocks run at different rates
	upgrades  bool // the cluster mixes old and new binaries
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
