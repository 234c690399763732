package raftgroup

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/transport"
)

// ErrRemoved means that this coordinator's data directory no longer belongs to any member of the group.
var ErrRemoved = errors.New("the coordinator was removed from its group")

// Members returns the members in Raft's newest configuration. It falls back to member.json while Raft is not running
// or its configuration lacks this coordinator, which happens while a joining coordinator replays the earlier
// configurations. The result is empty until the coordinator belongs to a group.
func (mb *Member) Members() Group {
	own := mb.dir.record()
	running := mb.running.Load()
	if running == nil {
		return own.Members
	}

	var members Group
	config := running.raft.GetConfiguration().Configuration() // GetConfiguration neither blocks nor fails
	for _, s := range config.Servers {
		m := GroupMember{Addr: string(s.Address), Joining: s.Suffrage != raft.Voter}
		m.ID, m.Store = parseServerID(s.ID)

		// An address from --initial-cluster overrides Raft's only until the member is moved or replaced.
		if saved, _ := own.Members.Find(m.ID); saved.Store == m.Store && saved.Addr == m.Addr {
			m.FlagAddr = saved.FlagAddr
		}
		members = append(members, m)
	}

	if !members.has(own.identity()) {
		return own.Members
	}
	return sortGroup(members)
}

// membersLoop keeps the links and member.json in line with Raft's configuration. It also finds out
// whether the data directory still belongs to the group.
func (mb *Member) membersLoop() {
	sawLeader := false
	for mb.scope.WaitTick(mb.config.TickInterval) {
		if mb.running.Load() == nil {
			continue // until Raft has started, Discovery.discover manages the links
		}

		mb.updatePeers()
		if err := mb.saveMembers(); err != nil {
			mb.scope.Fail(err)
			return
		}

		var err error
		if mb.Leader() != "" {
			sawLeader = true
			err = mb.checkGeneration()
		} else {
			err = mb.checkMembership(sawLeader)
		}
		if err != nil {
			mb.scope.Fail(err)
			return
		}
	}
}

// saveMembers writes the current members and generation to member.json if they have changed.
func (mb *Member) saveMembers() error {
	own := mb.dir.record()
	members := mb.Members()
	generation := mb.discovery.generation()
	if slices.Equal(members, own.Members) && generation == own.Generation {
		return nil
	}

	return mb.dir.update(func(m *memberRecord) {
		m.Members = members
		m.Generation = generation
	})
}

// checkGeneration returns an error if this coordinator leads although another process knows a later generation, that
// is, a later change of the group. A node's claim counts only while no node sends heartbeats, so that a stolen node key
// cannot stop a working leader.
func (mb *Member) checkGeneration() error {
	d := mb.discovery
	if !mb.Leading() {
		return nil
	}

	// A node's claim can be discarded after each check, because the node keeps calling.
	claimed := d.generationFromPeer.Load()
	byNode := d.generationFromNode.Swap(0)
	if byNode > claimed && len(mb.detector.LiveNodes()) == 0 {
		claimed = byNode
	}
	if claimed <= d.generation() {
		return nil
	}

	// Compare again after a barrier, when the leader has applied every generation of its own group.
	isCaughtUp := mb.barrier(mb.scope.Context(), mb.running.Load()) == nil
	if !isCaughtUp || claimed <= d.generation() {
		return nil
	}
	return fmt.Errorf("data directory %s is older than the last change or restore of the coordinators, "+
		"and would lead a second group. Start %s with its current directory. "+
		"If that is lost, and most other coordinators run: %s. Only if most coordinators are lost: %s",
		mb.config.DataDir, mb.config.ID, mb.config.replaceSteps(), recreateSteps(d.ClusterID()))
}

// checkMembership returns an error if a member reports that this data directory was removed from the group. Until
// this coordinator has seen a leader, it also fails if most members reject it as belonging to another cluster.
func (mb *Member) checkMembership(sawLeader bool) error {
	d := mb.discovery
	id := mb.config.ID
	dir := mb.config.DataDir

	rejecting, _ := d.peersRejecting(transport.RejectOtherCluster)
	if !sawLeader && len(rejecting) > len(mb.Members())/2 {
		return fmt.Errorf("data directory %s belongs to cluster %s, but coordinators %s belong to another one: "+
			"use the directory of their cluster, or correct initial-cluster",
			dir, d.ClusterID(), strings.Join(rejecting, ", "))
	}

	for _, reply := range d.askPeers() {
		if !reply.Removed {
			continue
		}
		if _, isReplaced := decodeGroup(reply.Members).Find(id); isReplaced {
			return fmt.Errorf("data directory %s was replaced: the group knows %s with a different directory. "+
				"Start it with that directory. If that is lost: %s", dir, id, mb.config.replaceSteps())
		}
		return fmt.Errorf("%w. To add it again, start it with an empty directory instead of %s, and run %s",
			ErrRemoved, dir, AddCoordinatorCommand(id, mb.config.AdvertisePeerAddr))
	}
	return nil
}
