package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/ownership"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/rebalance"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

const leaderTick = 100 * time.Millisecond

// coordinator is one of the three coordinators. coordinators.mu guards it.
type coordinator struct {
	name string
	now  func() time.Duration

	lessor     *ownership.Lessor
	detector   *liveness.Detector    // only ephemeral clusters use it
	rebalancer *rebalance.Rebalancer // only ephemeral clusters use it

	term  uint64
	leads bool // the coordinator considers itself the leader
	// isCutOff means that Raft's messages do not reach the coordinator. It commits nothing, and keeps its
	// term, its map and its owners.
	isCutOff bool
	m        *partition.Map
	owners   []state.Owner
}

// restart begins another process of the coordinator.
func (k *coordinator) restart() {
	k.leads = false
	k.isCutOff = false
	k.lessor = ownership.NewLessor(k.now() + ownership.Expiry)
	k.detector = liveness.New(leaderTick)
	k.rebalancer = rebalance.New(rebalance.DefaultReplaceAfter)
}

// catchUp gives the committed state to all coordinators that are not cut off. The caller holds mu.
func (c *coordinators) catchUp() {
	for _, k := range c.members {
		if !k.isCutOff {
			k.term = c.term
			k.m = c.machine.Map()
			k.owners = c.machine.Owners()
			k.leads = k == c.leader
		}
	}
}

// elect begins a term, unless there is a leader. The caller holds mu.
func (c *coordinators) elect(rng randSource) {
	if c.leader != nil {
		return
	}
	for c.leader == nil || c.leader.isCutOff {
		c.leader = pick(rng, c.members)
	}
	c.term++
	c.catchUp()
	c.leader.lessor.BecameLeader(c.leader.now(), c.term, c.leader.owners)
	c.leader.detector.BecameLeader(c.leader.now())
	c.trace.add("%s leads in term %d", c.leader.name, c.term)
}

// replaceLeader deposes the leader, and elects one after the vacancy. The old leader steps down, or restarts,
// or is cut off and does not notice that it was deposed.
func (c *coordinators) replaceLeader(rng randSource, vacancy time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.leader
	if old == nil {
		return
	}

	c.leader = nil
	switch {
	case rng.oneIn(3):
		old.restart()
	case rng.oneIn(2) && c.cutOff() == nil:
		old.isCutOff = true
		c.after(rng.upTo(8*time.Second), func() {
			old.isCutOff = false
			c.catchUp()
		})
	}

	c.catchUp()
	c.trace.add("%s is deposed; cut off: %t", old.name, old.isCutOff)
	c.after(vacancy, func() { c.elect(c.seed.newRand("election")) })
}

// cutOff returns the coordinator that is cut off, or nil. The caller holds mu.
func (c *coordinators) cutOff() *coordinator {
	for _, k := range c.members {
		if k.isCutOff {
			return k
		}
	}
	return nil
}

// after calls f with mu held, after a delay.
func (c *coordinators) after(delay time.Duration, f func()) {
	time.AfterFunc(delay, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		f()
	})
}

// wait lets time pass. The caller holds mu, and wait gives it up meanwhile.
func (c *coordinators) wait(d time.Duration) {
	c.mu.Unlock()
	defer c.mu.Lock()
	pause(d)
}

// stall delays all commits.
func (c *coordinators) stall(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stalledUntil = time.Now().Add(d)
}

// commit applies a coordinator's command after a delay, if the same process leads then. It may lead in a later
// term. The caller holds mu.
func (c *coordinators) commit(rng randSource, k *coordinator, command state.Command) (r state.Result, isCommitted bool) {
	process := k.lessor
	c.wait(max(0, time.Until(c.stalledUntil)) + rng.upTo(5*time.Millisecond))
	if c.leader != k || k.lessor != process {
		return r, false
	}
	return c.applyLocked(command), true
}

// renew replies to a node's renewal, as coordinator k does if it considers itself the leader. The caller holds mu.
func (c *coordinators) renew(rng randSource, k *coordinator, r *ownership.Renewal) protocol.Reply {
	lessor := k.lessor
	term := lessor.Term()
	isChanged := true
	if needed, any := c.machine.NeededOwnerChanges(lessor.Changes(k.now(), r, uint64(time.Now().UnixMicro()))); any {
		result, isCommitted := c.commit(rng, k, needed)
		isChanged = isCommitted && result.Err == nil
	}

	votes := ownership.NewTermVotes(term, len(c.members))
	isConfirmed := false
	for _, voter := range c.members {
		if voter == k || (!k.isCutOff && !voter.isCutOff) || rng.oneIn(2) { // the question has its own connection
			isConfirmed = votes.Add(voter.name, voter.term)
		}
	}
	c.wait(rng.upTo(5 * time.Millisecond))
	if !isConfirmed || !k.leads || k.lessor.Term() != term {
		return noLeader
	}

	reply := protocol.Reply{Code: protocol.OK, Ownership: lessor.Reply(k.now(), k.m, k.owners, r)}
	reply.Ownership.Changed = isChanged
	return reply
}

// expireLeases is a leader's loop that removes what has expired. The later commands may be old when they are committed.
func (c *coordinators) expireLeases(rng randSource, k *coordinator) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !k.leads || c.machine.FrozenMap().Since != 0 {
		return
	}

	var commands []state.Command
	if command, any := k.lessor.Expired(k.now(), k.owners); any {
		commands = append(commands, command)
	}
	if k.m.Settings.Ephemeral {
		live := k.detector.Live(k.now(), k.m)
		for _, command := range k.lessor.ExpiredNodes(k.now(), k.m, live) {
			commands = append(commands, command)
		}
		commands = append(commands, k.lessor.LostPartitions(k.now(), k.m, live, rng.Uint32)...)
	}

	for _, command := range commands {
		c.commit(rng, k, command)
	}
}

// repair is a leader's loop for failovers and moves. In clusters that are not ephemeral, world.operate does this.
func (c *coordinators) repair(rng randSource, k *coordinator) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !k.leads {
		return
	}
	for _, command := range append(k.detector.Tick(k.now(), k.m), k.rebalancer.Tick(k.now(), k.m, k.detector.Survey(k.now(), k.m))...) {
		c.commit(rng, k, command)
	}
}
