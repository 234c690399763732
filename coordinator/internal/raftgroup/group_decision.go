package raftgroup

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/transport/shellword"
)

// ErrDataDirEmptied means that a coordinator was a member of the group and now has an empty data
// directory. It must not vote, because it no longer knows what it has acknowledged.
var ErrDataDirEmptied = errors.New("the cluster knows this coordinator with another data directory; " +
	"with an empty one it could elect a leader that lacks committed changes")

// errEmptied wraps ErrDataDirEmptied with instructions for the operator.
func errEmptied(id, addr string) error {
	return fmt.Errorf("the data directory of %[1]s is empty, but %[2]w. It is waiting, and does not vote. "+
		"Restart it with the directory of %[1]s. If that is lost, run %[3]s. "+
		"That requires a majority of coordinators with intact directories; "+
		"otherwise see the runbook \"Most coordinators are lost\"",
		id, ErrDataDirEmptied, replaceCommand(id, addr))
}

// replaceCommand returns the command that lets a coordinator with an empty data directory replace its lost one.
func replaceCommand(id, addr string) string {
	return "holdfast coordinators replace " + id + " " + shellword.Quote(addr)
}

// replaceSteps describes how an operator replaces an unusable data directory.
func (c *Config) replaceSteps() string {
	return "start it with an empty directory, and run " + replaceCommand(c.ID, c.AdvertisePeerAddr)
}

// AddCoordinatorCommand returns the command that adds a coordinator to the group.
func AddCoordinatorCommand(id, addr string) string {
	return "holdfast coordinators add " + id + " " + shellword.Quote(addr)
}

// groupDecision is what a coordinator without Raft state does next.
type groupDecision struct {
	// These describe the group to bootstrap or join. They are nil if the coordinator must wait.
	initialMembers Group
	members        Group // the current members, including this coordinator

	// These explain why the coordinator waits.
	missing        []string // the coordinators that have not replied, sorted
	awaitsOperator bool     // an operator must add the coordinator
	isEmptied      bool     // the group knows the coordinator with an earlier data directory
	awaitsPermit   bool     // the coordinator would bootstrap the group, but lacks permitFile
}

// hasGroup reports whether the coordinator can bootstrap or join a group, instead of waiting.
func (d groupDecision) hasGroup() bool { return d.initialMembers != nil }

// decideGroup decides what a coordinator without Raft state does, given the replies of the others. Both maps contain
// peer addresses by ID: initial is the value of --initial-cluster, and asked adds the coordinators that have called.
//
// An empty directory may belong to a member that starts late, or to one whose directory was emptied. The reply of a
// single member is enough to tell them apart, because each member stores the IDs of all initial data directories before
// it starts Raft. The group names the current directory in the first case, but an earlier one in the second.
//
// A new group is bootstrapped only if all coordinators reply and none belongs to a group, since a silent one could
// have voted and committed in an existing group. A coordinator that is not in initial never bootstraps a group.
func decideGroup(
	self protocol.CoordinatorIdentity,
	initial, asked map[string]string,
	replies map[string]protocol.DiscoveryResponse,
) (groupDecision, error) {
	if anyInGroup(replies) {
		return decideForExistingGroup(self, initial, replies)
	}
	if _, isNamed := initial[self.ID]; !isNamed {
		return groupDecision{awaitsOperator: true}, nil
	}
	return decideForNewGroup(self, initial, asked, replies)
}

// decideForNewGroup makes the decision of an initial member when no reply comes from a member of a group.
func decideForNewGroup(
	self protocol.CoordinatorIdentity,
	initial, asked map[string]string,
	replies map[string]protocol.DiscoveryResponse,
) (groupDecision, error) {
	group := Group{{ID: self.ID, Store: self.Store, Addr: initial[self.ID]}}
	var missing []string
	for _, id := range slices.Sorted(maps.Keys(asked)) {
		if id == self.ID {
			continue
		}
		switch reply, replied := replies[id]; {
		case !replied:
			missing = append(missing, id)
		case reply.Self.ID != id:
			return groupDecision{}, fmt.Errorf("initial-cluster has %s=%s, but the coordinator at that address is %q",
				id, asked[id], reply.Self.ID)
		case initial[id] != "": // a coordinator that has merely called does not become an initial member
			group = append(group, GroupMember{ID: id, Store: reply.Self.Store, Addr: initial[id]})
		}
	}

	if len(missing) > 0 {
		return groupDecision{missing: missing}, nil
	}
	if len(group)%2 == 0 {
		return groupDecision{}, fmt.Errorf("initial-cluster has %d members: "+
			"to bootstrap a group, want an odd number, such as three or five", len(group))
	}
	group = sortGroup(group)
	return groupDecision{initialMembers: group, members: group}, nil
}

// decideForExistingGroup makes the decision when another coordinator already belongs to a group. The members may have
// applied different changes, and an ID is freed before it is added again. The directory therefore counts as emptied
// only if all members agree that the ID is taken.
func decideForExistingGroup(
	self protocol.CoordinatorIdentity, initial map[string]string, replies map[string]protocol.DiscoveryResponse,
) (groupDecision, error) {
	group, err := mergeGroupReplies(self, replies)
	if err != nil {
		return groupDecision{}, err
	}

	initialMembers := group.initialMembers
	want := slices.Sorted(maps.Keys(initial))
	switch {
	case initialMembers.has(self) && !slices.Equal(initialMembers.IDs(), want):
		return groupDecision{}, fmt.Errorf("initial-cluster names %s, but the others have bootstrapped a group of %s",
			strings.Join(want, ", "), strings.Join(initialMembers.IDs(), ", "))
	case initialMembers.has(self): // this is an initial member that starts late
		return groupDecision{initialMembers: initialMembers, members: initialMembers}, nil
	case group.members != nil: // an operator has added this directory
		return groupDecision{initialMembers: initialMembers, members: group.members}, nil
	case group.idIsFree:
		return groupDecision{awaitsOperator: true}, nil
	default: // all members know the ID with another directory
		return groupDecision{awaitsOperator: true, isEmptied: true}, nil
	}
}

// reportedGroup is what the members of an existing group have told a coordinator without Raft state.
type reportedGroup struct {
	initialMembers Group
	members        Group // nil unless some reply lists the coordinator's data directory as a member
	idIsFree       bool  // some reply lists no member with the coordinator's ID
}

// mergeGroupReplies combines the replies that come from members. It fails if they describe different groups.
func mergeGroupReplies(
	self protocol.CoordinatorIdentity, replies map[string]protocol.DiscoveryResponse,
) (reportedGroup, error) {
	sameDirectory := func(a, b GroupMember) bool { return a.ID == b.ID && a.Store == b.Store }

	var group reportedGroup
	for _, id := range slices.Sorted(maps.Keys(replies)) {
		theirInitial := decodeGroup(replies[id].InitialMembers)
		theirCurrent := decodeGroup(replies[id].Members)
		if len(theirInitial) == 0 {
			continue // this peer belongs to no group
		}
		if group.initialMembers != nil && !slices.EqualFunc(group.initialMembers, theirInitial, sameDirectory) {
			return reportedGroup{}, errors.New("the others belong to different groups: check initial-cluster of each")
		}
		group.initialMembers = theirInitial

		if _, isTaken := theirCurrent.Find(self.ID); !isTaken {
			group.idIsFree = true
		} else if theirCurrent.has(self) {
			group.members = theirCurrent
		}
	}
	return group, nil
}
