package raftgroup

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
)

// leadership is a coordinator's view of its own leadership.
type leadership struct {
	ready            atomic.Bool   // this coordinator leads, and has applied everything committed before its election
	diskStalled      atomic.Bool   // a write of Raft's log takes too long, so this coordinator must not lead
	diskResumed      chan struct{} // diskResumed is signalled when the disk responds again
	committed        chan struct{} // committed is signalled if the followers may not know of a commit
	detectingRestore atomic.Bool   // DetectRestore is running
	transferTerm     atomic.Uint64 // the last term in which this coordinator began a leadership transfer
	followerLag      followerLag
}

// Leader returns the ID of the leader that this member knows, or "".
func (mb *Member) Leader() string {
	running := mb.running.Load()
	if running == nil {
		return ""
	}
	_, id := running.raft.LeaderWithID()
	name, _ := parseServerID(id)
	return name
}

// LeaderAt returns when this member last led or heard from a leader. It is zero if the member never did.
func (mb *Member) LeaderAt() time.Time {
	if running := mb.running.Load(); running != nil {
		return running.raft.LastContact()
	}
	return time.Time{}
}

// Leading reports whether this member leads, and has applied everything that was committed before
// its election.
func (mb *Member) Leading() bool {
	return mb.leadership.ready.Load() && !mb.leadership.diskStalled.Load()
}

// Term returns the latest Raft term that this coordinator knows, or 0 if Raft is not running.
func (mb *Member) Term() uint64 {
	running := mb.running.Load()
	if running == nil || running.raft.State() == raft.Shutdown {
		return 0
	}
	return running.raft.CurrentTerm()
}

// leadershipLoop bootstraps or joins the group if necessary, and then follows Raft's elections.
func (mb *Member) leadershipLoop() {
	if mb.running.Load() == nil { // Join could not start Raft yet
		if err := mb.discoverAndStartGroup(); err != nil {
			if mb.scope.Context().Err() == nil { // a discovery that the shutdown interrupts is no failure
				mb.scope.Fail(fmt.Errorf("join the group of coordinators: %w", err))
			}
			return
		}
	}

	running := mb.running.Load()
	for {
		select {
		case <-mb.scope.Context().Done():
			return
		case isLeader := <-running.leaderCh:
			mb.leadership.ready.Store(false)
			mb.log.Info("leadership changed", "leading", isLeader)
			if isLeader {
				mb.becomeLeader(running)
			}
		case <-mb.leadership.diskResumed:
			mb.resumeAfterStall(running)
		}
	}
}

// discoverAndStartGroup waits for the other members without a timeout, and starts Raft.
func (mb *Member) discoverAndStartGroup() error {
	if err := mb.discovery.discover(mb.scope.Context(), noTimeout); err != nil {
		return err
	}
	return mb.startGroup()
}

// becomeLeader makes this coordinator ready to lead, once it has applied everything that was committed
// before its election. The first leader of the group creates the cluster.
func (mb *Member) becomeLeader(running *runningRaft) {
	for mb.isElected(running) {
		term := running.raft.CurrentTerm()
		if err := mb.barrier(mb.scope.Context(), running); err != nil {
			mb.log.Warn("new leader has not caught up; retrying", "err", err)
			mb.scope.Sleep(RetryInterval)
			continue
		}

		mb.awaitCreationAllowed(running)
		mb.detector.BecameLeader()
		if !mb.ensureCluster() {
			mb.scope.Sleep(RetryInterval)
			continue
		}

		if running.raft.State() != raft.Leader || running.raft.CurrentTerm() != term {
			continue // leadership was lost, and other leaders may have committed entries since the barrier
		}

		// A member of the previous release may have created the cluster at an old version after all handshakes. A
		// frozen map is exempt, because its recovery takes the cluster version from the nodes.
		if err := mb.fsm.Map().ClusterVersion.CheckSupported(); err != nil && !mb.fsm.IsFrozen() {
			mb.scope.Fail(fmt.Errorf("lead the coordinators: %w", err))
			return
		}

		mb.leases.BecameLeader(term, mb.fsm.Owners())
		mb.metrics.Elections.Inc()
		mb.leadership.ready.Store(true)
		mb.announceCommit()
		return
	}
}

// isElected reports whether Raft considers this coordinator the leader, and the coordinator is not stopping.
func (mb *Member) isElected(running *runningRaft) bool {
	return running.raft.State() == raft.Leader && mb.scope.Context().Err() == nil
}

// awaitCreationAllowed polls the other members until the cluster exists or may be created, or leadership is lost. That
// may last until an operator acts, so retrying in becomeLeader instead would fill Raft's log with barriers.
func (mb *Member) awaitCreationAllowed(running *runningRaft) {
	deadline := mb.scope.Now() + bootstrapClusterVersionWait
	for mb.fsm.Map().ClusterID == "" {
		mayCreate := mb.discovery.pollForCreation()
		awaitsMember := !mb.knowsBootstrapClusterVersion() && mb.scope.Now() < deadline
		if (mayCreate && !awaitsMember) || !mb.isElected(running) {
			return
		}
		mb.scope.Sleep(RetryInterval)
	}
}

// ensureCluster creates the cluster if that is necessary and allowed. It reports whether the cluster exists afterwards.
func (mb *Member) ensureCluster() bool {
	if mb.fsm.Map().ClusterID != "" {
		return true
	}
	if !mb.discovery.pollForCreation() {
		return false
	}
	return mb.createCluster()
}

const (
	// slowElectionTimeout is the election timeout after one failed election. It doubles with each further one.
	slowElectionTimeout = 2 * time.Second
	// maxElectionTimeout ends the doubling. An election takes up to four consecutive writes, and a disk that needs more
	// than a second for one of them counts as stalled.
	maxElectionTimeout = 6 * time.Second
)

// electionLoop lengthens Raft's election timeout while elections fail. A candidate and its voter each store the term
// and the vote, and a candidate that gives up before these writes end is never elected.
//
// Raft reads the timeout before it begins a term, so a change affects only the next attempt. The first election
// therefore keeps LeaderTimeout, and a split vote on fast disks is repeated without further delay. Failed pre-votes
// begin no term, so a coordinator that is merely cut off keeps the short timeout too.
func (mb *Member) electionLoop() {
	lastTerm := mb.Term()
	for mb.scope.WaitTick(mb.config.TickInterval) {
		running := mb.running.Load()
		if running == nil {
			continue // Raft has not started yet
		}

		conf := running.raft.ReloadableConfig()
		term := running.raft.CurrentTerm()
		// The target of a leadership transfer still names the old leader while it is a candidate.
		hasLeader := mb.Leader() != "" && running.raft.State() != raft.Candidate
		switch {
		case hasLeader:
			conf.ElectionTimeout = mb.config.LeaderTimeout
		case term > lastTerm && lastTerm > 0:
			longer := min(max(2*conf.ElectionTimeout, slowElectionTimeout), maxElectionTimeout)
			conf.ElectionTimeout = max(longer, mb.config.LeaderTimeout)
		}
		lastTerm = term
		_ = running.raft.ReloadConfig(conf) // any timeout from LeaderTimeout upwards is valid

		mb.forgetSilentLeader(running)
	}
}

// forgetSilentLeader makes a candidate forget a leader that it no longer hears from. Raft lets a candidate record a
// leader without becoming its follower, if that leader sends a snapshot, or if the candidate is the target of a
// leadership transfer. Because Raft times a leader out only on followers, the candidate would then reject all other
// candidates forever, although its own log may be too short to win.
func (mb *Member) forgetSilentLeader(running *runningRaft) {
	leader := mb.Leader()
	if leader == "" || running.raft.State() != raft.Candidate {
		return
	}

	// A candidate that is storing its vote may be about to win.
	isSilent := time.Since(running.raft.LastContact()) > max(slowElectionTimeout, 2*mb.config.LeaderTimeout)
	if !isSilent || mb.DiskWait() > 0 {
		return
	}

	mb.log.Info("candidate forgets a silent leader, so that it can vote for others", "leader", leader)
	running.stepDown()
}

// stepDown makes this member forget its leader, or stop leading, so that an ordinary election follows. Raft has no
// method for that, but does it for a heartbeat of the current term that names no leader. That is safe at any time.
func (rr *runningRaft) stepDown() {
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}
	rr.transport.offer(&raft.AppendEntriesRequest{RPCHeader: header, Term: rr.raft.CurrentTerm()})
}

// transferTimeout limits the wait for another leader. Raft itself gives up earlier, unless its disk
// is stalled.
const transferTimeout = 2 * time.Second

// TransferLeadership hands leadership over to another member if this one leads. If that fails, the
// others elect a leader by themselves. A member with a stalled disk has given up leadership already.
func (mb *Member) TransferLeadership(ctx context.Context) {
	running := mb.running.Load()
	isLeader := running != nil && running.raft.State() == raft.Leader && !mb.leadership.diskStalled.Load()
	if !isLeader || ctx.Err() != nil {
		return
	}

	// A second transfer in one term can block forever behind the first. Raft would then reject every command whenever
	// this member leads again (hashicorp/raft issue 696).
	term := running.raft.CurrentTerm()
	if previous := mb.leadership.transferTerm.Swap(term); previous == term {
		running.stepDown()
		return
	}

	ctx, cancel := context.WithTimeout(ctx, lifecycle.ShareOf(ctx, transferTimeout))
	defer cancel()
	_ = running.ask(ctx, func() raft.Future { return running.raft.LeadershipTransfer() })
}
