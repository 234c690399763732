package simulation

// counter identifies a kind of event. Coverage counts the events of a schedule.
type counter int

const (
	// Faults of processes and disks.
	faultPause counter = iota
	faultLongPause
	faultCrash
	faultPowerLoss
	faultCrashAll
	faultShutdown
	faultClockRate
	faultWrongClock
	faultWipe
	faultDamagedCopy
	faultAllInSyncLost
	faultHashCorruption
	faultDamagedFile
	faultForeignConfiguration
	faultNewLineage
	faultSlowDisk
	faultSlowNode
	faultBackpressure
	faultRestoredDirectory
	faultMovedDirectory
	faultClonedDirectory
	faultDuplicateNode
	faultUpgrade

	// Faults of the network.
	faultCutOneWay
	faultCutBothWays
	faultIsolated
	faultSplit
	faultReset
	faultDelayStorm
	faultSlowLearner
	faultSnapshotInterrupted

	// Faults of coordinators.
	faultLeaderChange
	faultCoordinatorOutage
	faultCoordinatorCrash
	faultAllCoordinatorsCrash
	faultCoordinatorDiskLost
	faultCoordinatorCutOneWay
	faultCoordinatorCutBothWays
	faultCoordinatorIsolated
	faultStaleLeader
	faultFollowerStalled
	faultLeaderStalled
	faultCoordinatorsRestored
	faultCoordinatorsRecreated
	faultHistoryOvertaken

	// Unneeded changes.
	faultMovePrimary
	faultFalseSuspicion
	faultDrain
	faultRemove
	faultPauseMoves
	faultSettings
	faultWeight

	// Messages between replicas.
	messagesSent
	sentProbes
	sentFetches
	sentMismatches
	sentRejects
	sentWrongEpochs
	sentReleases
	messagesLost
	messagesCut
	messagesDuplicated
	beaconsLost
	beaconsLate
	messagesOutdated
	messagesWithoutLink
	linksBroken
	entriesSlowed

	// The nodes' map streams.
	mapStreamsBroken
	mapStreamsMoved
	oldMapsStreamed

	// Disks.
	unsyncedWritesLost
	recordsReordered
	flushes

	// Coordinators.
	leadersElected
	staleLeaders
	raftLeasesLost
	staleProposals
	raftSnapshots
	coordinatorRemoved
	coordinatorAdded
	proposalsWithoutLeader
	commandsLost
	commandsDeferred
	commandsInherited
	commandsRejected
	mapsRecovered

	// Registration.
	incarnationsRejected
	clonesRejected
	clonesAccepted
	clonesStopped
	clonesAcceptedLate
	processesReplacedByClone
	incarnationsApproved
	lateRegistrations
	clusterVersionsRaised
	clusterVersionsRecovered
	oldBinariesRejected
	entriesBeforeMap
	processesFenced
	requestsAbandoned

	// Changes of partitions.
	nodesSuspected
	changesProposed
	accusationsReversed
	proposalsDeferred
	proposalsDropped
	primariesMoved
	replicasRemoved
	replicasAdded
	epochsRaised
	minInSyncRaised
	minInSyncLowered
	configurationsWithEligible
	markedReplicasLost
	configurationsWithoutReplica
	recoveries
	unsafeRecoveries
	partitionsLeftToUnsafeRecover

	// Replicas.
	takeovers
	entriesCommitted
	noOpEntries
	inputsBatched
	slowNodesFound
	slowDisksFound
	hashesEqual
	hashesDiffer
	copiesReplaced
	copiesDropped
	gracefulShutdowns
	machinesLostForever
	severalNodesLostForever
	sharedMachinesLostForever
	neighborsCrashed
	solePrimariesLostForever
	linksLostForever
	logsAccepted
	copiesPreserved
	schedulesFullyReplicated

	// Snapshots of partitions.
	snapshotsRequested
	snapshotsInterrupted
	snapshotsReconnected
	snapshotsResumed
	snapshotsInstalled
	recoveriesExtended
	learnersThrottled
	retainedReads
	retainedLogsDamaged
	learnersPaused

	// Clients.
	callsMade
	callsForwarded
	localReads
	secondaryReads
	dirtyKeyReads
	localReadsRejected
	responsesDone
	responsesRead
	responsesFailed
	responsesNotPrimary
	responsesTimedOut
	responsesUnknown
	responsesForgotten
	responsesExpired
	responsesBackpressure
	responsesSlowed
	responsesInProgress
	responsesKeyReused
	responsesReplayed
	callsUnavailable
	callsOutcomeUnknown
	callsLost
	retriedCalls
	keysReused
	valuesExpired
	localReadsWithTTL
	readsNearExpiry
	valuesRefreshed
	valuesRenewedOnFullDisk
	expiriesKept
	outagesSkipped
	outagesNotSkipped
	listsMade
	secondaryLists
	listHolds
	listLocksCommitted
	listWritesUndone
	listSnapshotsContinued
	listSnapshotsLost
	expiredValuesOmitted
	overdueValuesListed
	transactionsApplied
	transactionsDecided
	absencesChecked
	watchesSynced
	changesWithheld
	watchesLagged
	watchesResumed
	watchesRestarted
	batchesFiltered
	pollsHurried
	pollsRejected
	changesWatched
	pointsInTimeFound
	holdsOver
	tailsHeld
	holdsWithoutLease
	historiesChecked
	historiesUndecided

	// Transactions across partitions.
	transactionsSpanning
	transactionsRetried
	readsWithoutLocks
	readsWithLocks
	transactionGets
	lockedKeyReads
	responsesVoted
	responsesAborted
	responsesDuplicate
	locksAborted
	locksOverdue
	locksPreempted
	commitRecordsOverdue
	recoveriesEarly
	driversStopped
	resolvesCommitted
	resolvesAborted
	finishesRepeated
	backupLocksApplied
	backupLocksDropped
	turnsUsed
	turnsOfDrivers
	turnsCancelled
	turnsAbandoned

	// Rebalancing.
	movesBegun
	movesDone
	movesCancelled
	movesShortOfGoal
	goalsChanged
	handoversRequested
	nodesReplaced
	nodesReinstated
	nodesRemoved

	// Admin commands.
	adminCommands
	adminRetried
	adminAttemptsLost
	adminAttemptsLate
	adminRepliesLost
	adminResultsLate
	adminRejected
	adminUnknown
	adminNotApplied

	counters
)

// lastFault is the last of the counters that count faults.
const lastFault = faultWeight
