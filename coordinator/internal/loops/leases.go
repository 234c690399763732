package loops

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/ownership"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/fsm"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/partition"
)

// ownersInterval is the time between two searches for owners whose leases have expired.
const ownersInterval = 100 * time.Millisecond

// Leases tracks the leases under which servers own partitions exclusively. It wraps an ownership.Lessor with the
// coordinator's clock, and makes it safe for concurrent use.
type Leases struct {
	scope *lifecycle.Scope

	mu     sync.Mutex
	lessor *ownership.Lessor
}

// NewLeases returns the leases of a coordinator. Init must be called before any other method.
func NewLeases(scope *lifecycle.Scope) *Leases { return &Leases{scope: scope} }

// Init is called before Raft starts. isNew means that no earlier leader can have granted a lease.
func (ls *Leases) Init(isNew bool) {
	// Coordinators that were restored from a backup may not know all owners, so earlier leases must expire first.
	grantsFrom := ownership.Expiry
	if isNew {
		grantsFrom = 0
	}

	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.lessor = ownership.NewLessor(grantsFrom)
}

// BecameLeader forgets the leases of earlier terms.
func (ls *Leases) BecameLeader(term uint64, owners []state.Owner) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.lessor.BecameLeader(ls.scope.Now(), term, owners)
}

// beginRenewal records the arrival of a renewal. It returns the command for the changes that the renewal requests, and
// the term in which it arrived.
func (ls *Leases) beginRenewal(renewal *ownership.Renewal) (changes state.ChangeOwners, term uint64) {
	ls.mu.Lock()
	defer ls.mu.Unlock()

	// Leases expire by the monotonic clock. The wall clock is only a lower bound for the tokens of new owners, so that
	// tokens keep increasing even if the coordinators lose their latest state.
	minToken := uint64(time.Now().UnixMicro())
	changes = ls.lessor.Changes(ls.scope.Now(), renewal, minToken)
	return changes, ls.lessor.Term()
}

// finishRenewal extends the lease, and returns the reply to a renewal that arrived in the given term. It returns false
// if this coordinator has been elected again since, because the lessor has then forgotten the renewal.
func (ls *Leases) finishRenewal(renewal *ownership.Renewal, term uint64, applied *fsm.FSM) (ownership.Reply, bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.lessor.Term() != term {
		return ownership.Reply{}, false
	}
	return ls.lessor.Reply(ls.scope.Now(), applied.Map(), applied.Owners(), renewal), true
}

// Registered is called when a node has registered, just as BecameLeader is after an election. In an ephemeral cluster,
// whose servers keep nothing on disk, it begins the node's lease, and returns false if the node can no longer get one.
// In other clusters, nodes act without a lease.
func (ls *Leases) Registered(m *partition.Map, n *partition.Node) (mayAct bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.lessor.Registered(ls.scope.Now(), m, n)
}

// RenewOwnership handles a node's renewal on the leader.
func (l *Loops) RenewOwnership(ctx context.Context, renewal *ownership.Renewal) protocol.Reply {
	changes, term := l.Leases.beginRenewal(renewal)

	// The lease is renewed even if its changes fail. The node then resends them with its next renewal.
	var commitErr error
	if needed, ok := l.FSM.NeededOwnerChanges(changes); ok {
		_, commitErr = l.Member.Commit(ctx, needed)
	}

	// The reply extends the lease, so it must not come from a leader that has been replaced.
	if !l.Member.ConfirmTerm(ctx, term) {
		return l.Member.NotLeaderReply()
	}

	granted, isSameTerm := l.Leases.finishRenewal(renewal, term, l.FSM)
	if !isSameTerm {
		return l.Member.NotLeaderReply()
	}

	reply := protocol.Reply{Code: protocol.OK, Ownership: granted}
	if commitErr == nil {
		reply.Ownership.Changed = true
	} else {
		reply.Text = fmt.Sprintf("change owners: %v", commitErr)
	}
	return reply
}

// ownersLoop lets the leader end the ownerships whose leases have expired.
func (l *Loops) ownersLoop() {
	for l.Scope.WaitTick(ownersInterval) {
		usesLeases := l.FSM.Owners() != nil || l.FSM.Map().Settings.Ephemeral
		if !usesLeases || !l.mayChangeMap() {
			continue
		}

		for _, command := range l.Leases.expire(l.FSM, l.Detector.LiveNodes()) {
			if _, err := l.Member.CommitInternal(command); err != nil {
				l.log.Warn("expired leases not removed; retrying",
					"command", fmt.Sprintf("%T", command), "err", err)
			}
		}
	}
}

// expire logs the owners and nodes whose leases have expired. It returns the commands that remove them, and those that
// revive the partitions that were lost with them. From then on, the lessor no longer renews the leases of these nodes.
func (ls *Leases) expire(applied *fsm.FSM, live []partition.NodeID) (commands []state.Command) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	log := ls.scope.Logger()
	now := ls.scope.Now()
	m := applied.Map()

	if command, ok := ls.lessor.Expired(now, applied.Owners()); ok {
		log.Info("leases of owners have expired", "partitions", len(command.Tokens))
		commands = append(commands, command)
	}
	for _, command := range ls.lessor.ExpiredNodes(now, m, live) {
		log.Info("lease of a node has expired; removing it",
			"node", command.Node, "incarnation", command.Incarnation.String())
		commands = append(commands, command)
	}
	return append(commands, ls.lessor.LostPartitions(now, m, live, randomLineage)...)
}
