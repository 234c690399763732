package coordinator

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// leadership is a coordinator's view of its own leadership.
type leadership struct {
	ready            atomic.Bool   // it leads, and has applied everything committed before its election
	diskStalled      atomic.Bool   // a write of Raft's log takes too long, so it must not lead
	diskResumed      chan struct{} // has an element when the disk answers again
	checkingRollback atomic.Bool   // checkRollback is running
	followerLag      followerLag
}

// leadershipLoop founds or joins the group if necessary, and then follows Raft's elections.
func (c *Coordinator) leadershipLoop() {
	if c.group.Load() == nil {
		if err := c.discoverGroup(); err != nil {
			if c.scope.Context().Err() == nil {
				c.scope.Fail(err)
			}
			return
		}
	}
	g := c.group.Load()
	for {
		select {
		case <-c.scope.Context().Done():
			return
		case isLeader := <-g.leaderCh:
			c.leadership.ready.Store(false)
			c.log.Info("leadership changed", "leading", isLeader)
			if isLeader {
				c.becomeLeader(g)
			}
		case <-c.leadership.diskResumed:
			c.resumeAfterStall(g)
		}
	}
}

// discoverGroup waits for the other members without a timeout, and starts Raft.
func (c *Coordinator) discoverGroup() error {
	err := c.discover(c.scope.Context(), 0)
	if err == nil {
		err = c.startGroup()
	}
	if err != nil {
		return fmt.Errorf("join the group of coordinators: %w", err)
	}
	return nil
}

// becomeLeader makes this coordinator ready to lead, once it has applied everything that was committed
// before its election. The first leader of the group creates the cluster.
func (c *Coordinator) becomeLeader(g *raftGroup) {
	for g.raft.State() == raft.Leader && c.scope.Context().Err() == nil {
		term := g.raft.CurrentTerm()
		if err := c.barrier(g); err != nil {
			c.log.Warn("new leader has not caught up; retrying", "err", err)
			c.scope.Sleep(leaderRetryInterval)
			continue
		}
		// This wait may last until an operator acts, and each barrier is an entry of Raft's log.
		for c.fsm.Map().ClusterID == "" && !c.canCreateCluster() && g.raft.State() == raft.Leader && c.scope.Context().Err() == nil {
			c.scope.Sleep(leaderRetryInterval)
		}
		c.liveness.Lock()
		c.liveness.detector.BecameLeader(c.scope.Now())
		c.liveness.Unlock()
		if c.fsm.Map().ClusterID == "" && (!c.canCreateCluster() || !c.createCluster()) {
			c.scope.Sleep(leaderRetryInterval)
			continue
		}
		if !c.commitRestored() {
			c.scope.Sleep(leaderRetryInterval)
			continue
		}
		if g.raft.State() != raft.Leader || g.raft.CurrentTerm() != term {
			continue // it was elected again, and other leaders may have led in between
		}
		c.owners.becameLeader(c.scope.Now(), term)
		c.metrics.Elections.Inc()
		c.leadership.ready.Store(true)
		return
	}
}

// createCluster commits the cluster's ID and settings. It returns false if that failed.
func (c *Coordinator) createCluster() bool {
	command := state.CreateCluster{
		ClusterID: c.config.ClusterID, Recreated: c.config.ClusterID != "", Application: c.config.Application,
		Settings: settingsWithDefaults(c.config.Settings),
	}
	if command.ClusterID == "" {
		var id [16]byte
		_, _ = rand.Read(id[:]) // never fails
		command.ClusterID = hex.EncodeToString(id[:])
	}
	if command.Application == "" {
		command.Application = DefaultApplication
	}
	if _, err := c.commitInternal(command); err != nil {
		c.log.Warn("cluster not created; retrying", "err", err)
		return false
	}
	_, unassigned := c.bootstrap.callers.foreignTo(command.ClusterID)
	if command.Recreated {
		c.log.Warn("coordinators recreated for an existing cluster: the map is frozen until holdfast recover-map", "cluster", command.ClusterID)
	}
	c.log.Info("cluster created", "cluster", command.ClusterID, "settings", command.Settings, "elapsed", c.scope.Now(), "nodes", unassigned)
	if s := command.Settings; s.MinInSync == s.ReplicationFactor {
		c.log.Warn("every replica must have a write before it is acknowledged: while a node is down, its partitions accept no writes",
			"replication_factor", s.ReplicationFactor, "min_in_sync", s.MinInSync)
	}
	return true
}

// saveClusterSettings waits until this member has applied the cluster's creation, and writes the
// settings to member.json. It stops the coordinator if its own configuration differs.
func (c *Coordinator) saveClusterSettings() {
	for c.fsm.Map().ClusterID == "" {
		next := c.fsm.NextMap()
		if c.fsm.Map().ClusterID != "" {
			break
		}
		select {
		case <-c.scope.Context().Done():
			return
		case <-next:
		}
	}
	m := c.fsm.Map()
	if c.currentMember().ClusterID == m.ClusterID {
		return
	}
	err := c.updateMember(func(v *member) {
		v.ClusterID, v.Application, v.Settings = m.ClusterID, m.Application, m.Settings
	})
	if err == nil {
		err = c.checkSettings(c.currentMember())
	}
	if err != nil {
		c.scope.Fail(err)
	}
}

// checkFollowerMap calls checkRollback for the map of a node. Programs that only follow the map may change
// nothing, so they must not be able to freeze it.
func (c *Coordinator) checkFollowerMap(from transport.Conn, have partition.Stamp) {
	if sender, _ := from.Identity().(protocol.Handshake); sender.Role == protocol.RoleNode && isPlausible(have.Version, c.fsm.Map().Version) {
		c.checkRollback(have)
	}
}

// checkRollback finds out whether the coordinators were restored from an old backup. It is called
// when another process has a map that this coordinator does not know.
//
// A leader that has applied everything committed, and still does not know the map, belongs to another
// history. It then freezes the map. Processes with a newer map keep it.
func (c *Coordinator) checkRollback(seen partition.Stamp) {
	g := c.group.Load()
	if g == nil || !c.Leading() {
		return
	}
	if b := c.fsm.FrozenMap(); b.Since != 0 && b.HighestVersion >= seen.Version || !c.leadership.checkingRollback.CompareAndSwap(false, true) {
		return
	}
	started := c.scope.Go(func() {
		defer c.leadership.checkingRollback.Store(false)
		if err := c.barrier(g); err != nil {
			return
		}
		if version := c.fsm.Map().Version; c.fsm.CompareStamp(seen) != state.KnownStamp {
			if _, err := c.commitInternal(state.ReportForeignMap{Stamp: seen}); err == nil {
				c.log.Error("the coordinators have an older map than the nodes: it is frozen until holdfast recover-map", "version", version, "seen", seen.Version)
			}
		}
		c.scope.Sleep(slowFollowerRetry)
	})
	if !started {
		c.leadership.checkingRollback.Store(false)
	}
}
