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

// Leases is an ownership.Lessor with the coordinator's clock. It is safe for concurrent use.
type Leases struct {
	scope *lifecycle.Scope

	mu     sync.Mutex
	lessor *ownership.Lessor
}

// NewLeases returns leases that need Init.
func NewLeases(scope *lifecycle.Scope) *Leases { return &Leases{scope: scope} }

// Init is called before Raft starts. isNew means that no earlier leader can have granted a lease.
func (o *Leases) Init(isNew bool) {
	grantsFrom := ownership.Expiry
	if isNew {
		grantsFrom = 0
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lessor = ownership.NewLessor(grantsFrom)
}

// BecameLeader forgets the leases of earlier terms.
func (o *Leases) BecameLeader(term uint64, owners []state.Owner) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lessor.BecameLeader(o.scope.Now(), term, owners)
}

// changes returns the command for what a renewal asks for, and the term in which it arrived.
func (o *Leases) changes(r *ownership.Renewal) (state.ChangeOwners, uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.lessor.Changes(o.scope.Now(), r, uint64(time.Now().UnixMicro())), o.lessor.Term()
}

// Registered reports whether a registered node may act in an ephemeral cluster.
func (o *Leases) Registered(m *partition.Map, n *partition.Node) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.lessor.Registered(o.scope.Now(), m, n)
}

// RenewOwnership replies to a node's renewal, as the leader.
func (l *Loops) RenewOwnership(ctx context.Context, r *ownership.Renewal) protocol.Reply {
	changes, term := l.Leases.changes(r)
	var failed error
	if needed, any := l.FSM.NeededOwnerChanges(changes); any {
		_, failed = l.Member.Commit(ctx, needed)
	}
	if !l.Member.ConfirmTerm(ctx, term) {
		return l.Member.NotLeaderReply()
	}
	l.Leases.mu.Lock()
	defer l.Leases.mu.Unlock()
	if l.Leases.lessor.Term() != term {
		return l.Member.NotLeaderReply()
	}
	reply := protocol.Reply{Code: protocol.OK, Ownership: l.Leases.lessor.Reply(l.Scope.Now(), l.FSM.Map(), l.FSM.Owners(), r)}
	reply.Ownership.Changed = failed == nil
	if failed != nil {
		reply.Text = fmt.Sprintf("change owners: %v", failed)
	}
	return reply
}

// ownersLoop ends the ownerships whose leases have expired, as the leader.
func (l *Loops) ownersLoop() {
	for l.Scope.WaitTick(ownersInterval) {
		if m := l.FSM.Map(); (l.FSM.Owners() == nil && !m.Settings.Ephemeral) || !l.mayChangeMap() {
			continue
		}
		for _, command := range l.expiredLeases() {
			if _, err := l.Member.CommitInternal(command); err != nil {
				l.log.Warn("leases that expired are not removed; retrying", "command", fmt.Sprintf("%T", command), "err", err)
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
	if command, any := lessor.Expired(now, l.FSM.Owners()); any {
		l.log.Info("leases of owners have expired", "partitions", len(command.Tokens))
		commands = append(commands, command)
	}
	for _, command := range lessor.ExpiredNodes(now, m, live) {
		l.log.Info("lease of a node has expired; removing it", "node", command.Node, "incarnation", command.Incarnation.String())
		commands = append(commands, command)
	}
	return append(commands, lessor.LostPartitions(now, m, live, randomLineage)...)
}
