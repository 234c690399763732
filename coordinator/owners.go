package coordinator

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/ownership"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
)

// ownersInterval is the time between two searches for owners whose leases have run out.
const ownersInterval = 100 * time.Millisecond

// ownerLeases are the leases under which nodes own partitions alone.
type ownerLeases struct {
	scope  *lifecycle.Scope
	mu     sync.Mutex
	lessor *ownership.Lessor
}

// Init is called when the process starts. isNew means that it may create the cluster.
func (o *ownerLeases) Init(isNew bool) {
	grantsFrom := ownership.Expiry
	if isNew {
		grantsFrom = 0
	}
	o.lessor = ownership.NewLessor(grantsFrom)
}

// BecameLeader forgets the leases of earlier terms.
func (o *ownerLeases) BecameLeader(term uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lessor.BecameLeader(o.scope.Now(), term)
}

// changes returns the command for what a renewal asks for, and the term in which it arrived.
func (o *ownerLeases) changes(now time.Duration, r *ownership.Renewal) (state.ChangeOwners, uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.lessor.Changes(now, r, uint64(time.Now().UnixMicro())), o.lessor.Term()
}

// registered reports whether a registered node may act as a member of an ephemeral cluster.
func (o *ownerLeases) registered(now time.Duration, m *partition.Map, n *partition.Node) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.lessor.Registered(now, m, n)
}

// renewOwnership answers a node's renewal, as the leader.
func (c *Coordinator) renewOwnership(ctx context.Context, r *ownership.Renewal) protocol.Reply {
	changes, term := c.owners.changes(c.scope.Now(), r)
	var failed error
	if needed, any := c.fsm.NeededOwnerChanges(changes); any {
		_, failed = c.member.Commit(ctx, needed)
	}
	if !c.member.ConfirmTerm(ctx, term) {
		return c.member.NotLeaderReply()
	}
	c.owners.mu.Lock()
	defer c.owners.mu.Unlock()
	if c.owners.lessor.Term() != term {
		return c.member.NotLeaderReply()
	}
	reply := protocol.Reply{Code: protocol.OK, Ownership: c.owners.lessor.Answer(c.scope.Now(), c.fsm.Map(), c.fsm.Owners(), r)}
	if reply.Ownership.Changed = failed == nil; failed != nil {
		reply.Text = fmt.Sprintf("change owners: %v", failed)
	}
	return reply
}

// ownersLoop ends the ownerships whose leases have run out, as the leader.
func (c *Coordinator) ownersLoop() {
	for range c.scope.Ticks(ownersInterval) {
		if m := c.fsm.Map(); c.fsm.Owners() == nil && !m.Settings.Ephemeral || !c.member.CanChangeMap() || c.fsm.IsFrozen() {
			continue
		}
		for _, command := range c.expiredLeases() {
			if _, err := c.member.CommitInternal(command); err != nil {
				c.log.Warn("leases that ran out are not removed; retrying", "command", fmt.Sprintf("%T", command), "err", err)
			}
		}
	}
}

// expiredLeases returns the commands for owners and nodes whose leases have run out, and for the
// partitions that were lost with them.
func (c *Coordinator) expiredLeases() (commands []state.Command) {
	live := c.liveNodes()
	c.owners.mu.Lock()
	defer c.owners.mu.Unlock()
	lessor, now, m := c.owners.lessor, c.scope.Now(), c.fsm.Map()
	if command, any := lessor.Expired(now, c.fsm.Owners()); any {
		c.log.Info("leases of owners have run out", "partitions", len(command.Tokens))
		commands = append(commands, command)
	}
	for _, command := range lessor.ExpiredNodes(now, m, live) {
		c.log.Info("lease of a node has run out; removing it", "node", command.Node, "incarnation", command.Incarnation.String())
		commands = append(commands, command)
	}
	return append(commands, lessor.LostPartitions(now, m, live, func() uint32 { return uint32(randomUint64()) })...)
}
