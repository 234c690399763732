package raftgroup

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
)

// ErrDataDirEmptied means that a coordinator was a member of the group and now has an empty data
// directory. It must not vote, because it no longer knows what it has acknowledged.
var ErrDataDirEmptied = errors.New("the cluster knows this coordinator with another data directory; " +
	"with an empty one it could elect a leader that lacks committed changes")

// errReplaceMember returns ErrDataDirEmptied with the commands that solve it.
func errReplaceMember(id string) error {
	return fmt.Errorf("%w. Put the directory of %s back; the other members continue without it. If it is lost: %s", ErrDataDirEmptied, id, replaceSteps(id))
}

// replaceSteps says how an operator replaces a lost data directory.
func replaceSteps(id string) string {
	return fmt.Sprintf("run holdfast coordinators remove %s, start the coordinator again with an empty directory, and run %s", id, AddCoordinatorCommand(id))
}

// AddCoordinatorCommand returns the command that gives a removed coordinator a new data directory.
func AddCoordinatorCommand(id string) string { return "holdfast coordinators add " + id }

// groupDecision is what a coordinator without Raft state does next.
type groupDecision struct {
	founders []founder // the group to found or join, or nil if the coordinator must wait
	missing  []string  // the coordinators to wait for, sorted
	vacant   bool      // the coordinator waits for an operator to add it
}

// decideGroup decides what a coordinator without Raft state does, from the answers of the others.
//
// A member writes the IDs of all founding data directories to disk before it starts Raft. So one
// member with a group is enough to tell a slow starter from an emptied member. The group names the
// present data directory of a slow starter, and an earlier one of an emptied member.
//
// A new group is founded only if all members have answered and none has a group. A member that did
// not answer could have voted and committed in an existing one.
func decideGroup(self protocol.CoordinatorIdentity, initial map[string]string, answers map[string]protocol.DiscoveryResponse) (groupDecision, error) {
	for id, a := range answers {
		if a.Self.ID != id {
			return groupDecision{}, fmt.Errorf("initial-cluster has %s=%s, but the coordinator at that address is %q", id, initial[id], a.Self.ID)
		}
	}
	if a := replacementAnswer(answers); a != nil {
		if !a.VoterAssigned {
			return groupDecision{vacant: true}, nil
		}
		founders, err := checkFounders(self, initial, a.Self.ID, *a)
		return groupDecision{founders: founders}, err
	}
	founders, err := existingGroup(self, initial, answers)
	if err != nil || founders != nil {
		return groupDecision{founders: founders}, err
	}
	return newGroup(self, initial, answers), nil
}

// existingGroup returns the group that other members have, or nil if none has one.
func existingGroup(self protocol.CoordinatorIdentity, initial map[string]string, answers map[string]protocol.DiscoveryResponse) (group []founder, err error) {
	for _, id := range slices.Sorted(maps.Keys(answers)) {
		a := answers[id]
		if len(a.Group) == 0 {
			continue
		}
		existing, err := checkFounders(self, initial, id, a)
		if err != nil {
			return nil, err
		}
		if group != nil && !slices.Equal(group, existing) {
			return nil, errors.New("the others belong to different groups: check initial-cluster of each")
		}
		group = existing
	}
	return group, nil
}

// newGroup returns the group of all members if all have answered.
func newGroup(self protocol.CoordinatorIdentity, initial map[string]string, answers map[string]protocol.DiscoveryResponse) groupDecision {
	var group []founder
	var missing []string
	for id, addr := range initial {
		switch a, answered := answers[id]; {
		case id == self.ID:
			group = append(group, founder{ID: id, Store: self.Store, Addr: addr})
		case answered:
			group = append(group, founder{ID: id, Store: a.Self.Store, Addr: addr})
		default:
			missing = append(missing, id)
		}
	}
	if len(missing) > 0 {
		slices.Sort(missing)
		return groupDecision{missing: missing}
	}
	return groupDecision{founders: sortFounders(group)}
}

// replacementAnswer returns the answer of a member that knows that this coordinator was removed, or
// nil. Members may have applied different commands. It prefers an answer that assigns the vote to this
// data directory, because a vote is vacant before it is assigned.
func replacementAnswer(answers map[string]protocol.DiscoveryResponse) (best *protocol.DiscoveryResponse) {
	for _, id := range slices.Sorted(maps.Keys(answers)) {
		if a := answers[id]; a.VoterAssigned || a.VoterVacant && best == nil {
			best = &a
		}
	}
	return best
}

// checkFounders returns the group of another member. It returns an error if this coordinator, with
// this data directory, is not part of it.
func checkFounders(self protocol.CoordinatorIdentity, initial map[string]string, peerID string, a protocol.DiscoveryResponse) ([]founder, error) {
	var group []founder
	var ids []string
	known := false
	for _, g := range a.Group {
		ids = append(ids, g.ID)
		if g.ID == self.ID {
			known = true
			if g.Store != self.Store {
				return nil, fmt.Errorf("the data directory of %s is empty, but coordinator %s reports: %w", self.ID, peerID, errReplaceMember(self.ID))
			}
		}
		group = append(group, founder{ID: g.ID, Store: g.Store, Addr: initial[g.ID]})
	}
	if want := slices.Sorted(maps.Keys(initial)); !known || !slices.Equal(ids, want) {
		return nil, fmt.Errorf("initial-cluster names %s, but coordinator %s belongs to a group of %s",
			strings.Join(want, ", "), peerID, strings.Join(ids, ", "))
	}
	return sortFounders(group), nil
}
