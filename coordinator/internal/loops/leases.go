package loops

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/ownership"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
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

// changes returns the command for the changes that a renewal requests, and the term in which the renewal arrived.
func (ls *Leases) changes(r *ownership.Renewal) (state.ChangeOwners, uint64) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	wallClock := uint64(time.Now().UnixMicro())
	command := ls.lessor.Changes(ls.scope.Now(), r, wallClock)
	return command, ls.lessor.Term()
}

// Registered reports whether a node that has just registered may act in the cluster. In an ephemeral cluster, whose
// servers keep nothing on disk, the call also begins the node's lease.
func (ls *Leases) Registered(m *partition.Map, n *partition.Node) bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.lessor.Registered(ls.scope.Now(), m, n)
}

// RenewOwnership handles a node's renewal on the leader.
func (l *Loops) RenewOwnership(ctx context.Context, r *ownership.Renewal) protocol.Reply {
	changes, term := l.Leases.changes(r)

	// The lease is renewed even if its changes fail. The node then resends them with its next renewal.
	var commitErr error
	if needed, ok := l.FSM.NeededOwnerChanges(changes); ok {
		_, commitErr = l.Member.Commit(ctx, needed)
	}

	// The reply extends the lease, so it must not come from a leader that has been replaced.
	if !l.Member.ConfirmTerm(ctx, term) {
		return l.Member.NotLeaderReply()
	}

	l.Leases.mu.Lock()
	defer l.Leases.mu.Unlock()
	if l.Leases.lessor.Term() != term { // this coordinator was elected again, and the lessor has forgotten the renewal
		return l.Member.NotLeaderReply()
	}

	reply := protocol.Reply{
		Code:      protocol.OK,
		Ownership: l.Leases.lessor.Reply(l.Scope.Now(), l.FSM.Map(), l.FSM.Owners(), r),
	}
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

		for _, command := range l.expiredLeases() {
			if _, err := l.Member.CommitInternal(command); err != nil {
				l.log.Warn("expired leases not removed; retrying",
					"command", fmt.Sprintf("%T", command), "err", err)
			}
		}
	}
}

// expiredLeases returns the commands for owners and nodes whose leases have expired, and for the
// partitions that were lost with them.
func (l *Loops) expiredLeases() (commands []state.Command) {
	live := l.Detector.LiveNodes()

	l.Leases.mu.Lock()
	defer l.Leases.mu.Unlock()
	lessor := l.Leases.lessor
	now := l.Scope.Now()
	m := l.FSM.Map()

	if command, ok := lessor.Expired(now, l.FSM.Owners()); ok {
		l.log.Info("leases of owners have expired", "partitions", len(command.Tokens))
		commands = append(commands, command)
	}
	for _, command := range lessor.ExpiredNodes(now, m, live) {
		l.log.Info("lease of a node has expired; removing it",
			"node", command.Node, "incarnation", command.Incarnation.String())
		commands = append(commands, command)
	}
	return append(commands, lessor.LostPartitions(now, m, live, randomLineage)...)
}
