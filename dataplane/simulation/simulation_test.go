package simulation

import (
	"flag"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"
)

var (
	seedFlag = flag.Uint64("seed", 0, "TestReplay: seed of the schedule")
	seeds    = flag.Int("seeds", 0, "TestFreshSeeds: number of schedules; default $HOLDFAST_SEEDS, or at most 200 in 10 s")
)

// The default limits of TestFreshSeeds.
const (
	freshSeeds  = 200
	freshBudget = 10 * time.Second
)

// TestFreshSeeds runs schedules with new seeds each time.
func TestFreshSeeds(t *testing.T) {
	t.Parallel()
	count := *seeds
	budget := time.Duration(0)
	if n, err := strconv.Atoi(os.Getenv("HOLDFAST_SEEDS")); err == nil && count == 0 {
		count = n
	}
	if count == 0 {
		count = freshSeeds
		budget = freshBudget
	}

	base := uint64(time.Now().UnixNano())
	t.Logf("base seed %d", base)
	startedAt := time.Now()
	var (
		wait     sync.WaitGroup
		mu       sync.Mutex
		next     uint64
		coverage Coverage
	)

	for range 2 {
		wait.Go(func() {
			for {
				mu.Lock()
				stop := t.Failed() || next >= uint64(count) || (budget > 0 && time.Since(startedAt) > budget)
				seed := base + next
				next++
				mu.Unlock()
				if stop {
					return
				}

				r := Run(Options{Seed: seed})
				mu.Lock()
				coverage.Add(&r.Coverage)
				if r.Failure != "" {
					t.Errorf("seed %d: %s\nreplay: go test ./dataplane/simulation -run TestReplay -seed=%d -v", seed, r.Failure, seed)
				}
				mu.Unlock()
			}
		})
	}

	wait.Wait()
	t.Logf("%d calls, %d acknowledged writes, %d faults", coverage.Calls(), coverage.Acknowledged(), coverage.Faults())
}

// TestReplay runs the schedule of -seed and prints its last events. Without -seed it runs
// seed 1.
func TestReplay(t *testing.T) {
	t.Parallel()
	r := Run(Options{Seed: max(*seedFlag, 1), Trace: true})
	if len(r.Trace) == 0 {
		t.Error("the trace is empty")
	}
	for _, line := range r.Trace {
		t.Log(line)
	}
	if r.Failure != "" {
		t.Errorf("seed %d: %s", r.Seed, r.Failure)
	}
}

func TestSameSeedSameSchedule(t *testing.T) {
	t.Parallel()
	for seed := range uint64(3) {
		a := Run(Options{Seed: seed + 1})
		b := Run(Options{Seed: seed + 1, Trace: true})
		// This counter depends on real time.
		a.Coverage[historiesUndecided] = 0
		b.Coverage[historiesUndecided] = 0

		if a.Hash != b.Hash {
			t.Errorf("seed %d: the first run has hash %x, the second %x", seed+1, a.Hash, b.Hash)
		}
		if a.Failure != b.Failure {
			t.Errorf("seed %d: the first run has failure %q, the second %q", seed+1, a.Failure, b.Failure)
		}
		for c, first := range a.Coverage {
			if second := b.Coverage[c]; first != second {
				t.Errorf("seed %d: the first run has %d %s, the second %d", seed+1, first, counterNames[c], second)
			}
		}
	}
}

// A change can make an event so rare that schedules do not test it any more.
func TestSchedulesMeetRareEvents(t *testing.T) {
	t.Parallel()
	var sum Coverage
	const schedules = 92
	for seed := range uint64(schedules) {
		r := Run(Options{Seed: seed + 4154})
		sum.Add(&r.Coverage)
	}
	if sum.Calls() < 200*schedules || sum.Faults() < 10*schedules {
		t.Errorf("%d schedules have %d calls and %d faults, want at least 200 and 10 in each", schedules, sum.Calls(), sum.Faults())
	}

	for _, c := range []counter{
		takeovers, primariesMoved, replicasRemoved, replicasAdded, configurationsWithEligible, snapshotsInstalled,
		snapshotsResumed, snapshotsReconnected, faultSnapshotInterrupted, learnersThrottled, unsyncedWritesLost,
		callsForwarded, localReads,
		sentFetches, sentRejects, sentReleases, accusationsReversed, responsesFailed, responsesBackpressure,
		callsOutcomeUnknown, callsUnavailable, faultCoordinatorsRestored, faultCoordinatorsRecreated,
		faultHistoryOvertaken, inputsBatched, recordsReordered, commandsDeferred, mapsRecovered,
		faultCoordinatorCutOneWay, faultCoordinatorCutBothWays, faultCoordinatorIsolated, faultStaleLeader, faultFollowerStalled, faultLeaderStalled,
		staleLeaders, staleProposals, raftLeasesLost, commandsLost, oldMapsStreamed, mapStreamsMoved,
		proposalsDropped, entriesSlowed, learnersPaused, slowNodesFound, slowDisksFound,
		valuesExpired, localReadsWithTTL, readsNearExpiry, valuesRefreshed, expiriesKept, listsMade, secondaryLists, transactionsApplied, transactionsDecided,
		absencesChecked, batchesFiltered, pollsHurried, pollsRejected,
		watchesSynced, watchesResumed, watchesRestarted, changesWatched, pointsInTimeFound, holdsOver, holdsWithoutLease,
		transactionsSpanning, transactionsRetried, readsWithoutLocks, readsWithLocks, lockedKeyReads, responsesVoted, responsesAborted, responsesDuplicate,
		locksAborted, locksOverdue, locksPreempted, transactionGets, commitRecordsOverdue, recoveriesEarly,
		resolvesCommitted, resolvesAborted, finishesRepeated,
		driversStopped, backupLocksApplied, backupLocksDropped, turnsUsed, turnsCancelled, turnsAbandoned,
		adminRetried, adminRepliesLost, adminAttemptsLate, adminResultsLate, adminRejected, adminUnknown,
	} {
		if sum[c] == 0 {
			t.Errorf("%d schedules have no %s, want some", schedules, counterNames[c])
		}
	}
}

// TestKnownSeeds runs schedules that once failed, named after the bug. A change of the code
// gives a seed another schedule, so each bug also has a test in its own package.
func TestKnownSeeds(t *testing.T) {
	t.Parallel()
	for _, known := range []struct {
		name string
		seed uint64
	}{
		{"a learner with a log longer than the window got no entries", 95},
		{"each rejected append resent the whole pipeline", 67},
		{"an older flush replaced the file of a snapshot", 413},
		{"an unstable replica was not readmitted below min-in-sync", 101261},
		{"a damaged copy counted as a deleted one", 4001563},
		{"the registration of a wiped disk came late", 5009359},
		{"values outlived their TTL after a restart of the only copy's node", 1795813031784351980},
		{"a handover to a corrupt replica blocked a repair", 1400400684},
		{"a move that waited for a paused learner got no time", 1404000086},
		{"a snapshot took entries from a learner whose addition was in flight", 1501200773},
		{"a restore before a partition had a replica crashed the final check", 1798356697420971260},
		{"a recovered node applied late commits of the old lineage", 1601200137},
		{"three moves in a row waited for a paused learner", 1601400365},
		{"a shutdown stopped the only node with a newer map after a restore", 1700400852},
		{"with min-in-sync 1, a failover left only a replica with a wrong hash", 1798367396992477647},
		{"a restart made an unusable replica primary beside an intact one", 1798368561948756347},
		{"a snapshot took entries from an eligible replica that was corrupt", 1798443395795342140},
		{"a late message reset logged time after a snapshot", 1798444004680479528},
		{"a handover blocked the repair of a partition that rejected writes", 1798948958867636589},
		{"a recovery missed a node without replicas, which then stayed out", 1799096840494795037},
		{"an unsafe recovery chose a copy whose deletion was not yet synced", 1799099357008655534},
		{"the last backup backed off while it waited for the operator", 1799404744153611478},
		{"a repeated Prepare voted for a branch that its lock lacked", 1799420301559190604},
	} {
		t.Run(known.name, func(t *testing.T) {
			t.Parallel()
			if r := Run(Options{Seed: known.seed}); r.Failure != "" {
				t.Errorf("%s\nreplay: %s", r.Failure, r.Replay())
			}
		})
	}
}
