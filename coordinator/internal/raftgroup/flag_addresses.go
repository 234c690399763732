package raftgroup

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// withChangedFlags returns a copy of the group that adopts the addresses which the operator has changed between two
// values of --initial-cluster. Such an address becomes the member's FlagAddr, which overrides the one that Raft knows.
//
// Because only differences count, an unchanged flag never undoes "holdfast coordinators move". A flag that keeps no
// member at its address must name all members, so that a group that was restored or copied to other machines never
// calls the old ones.
func (g Group) withChangedFlags(before, after map[string]string) (Group, error) {
	next := slices.Clone(g)
	kept := 0 // the members that the flag names with an address that was already known
	var unnamed []string
	for i, m := range g {
		switch addr, isNamed := after[m.ID]; {
		case !isNamed:
			unnamed = append(unnamed, m.ID)
		case addr == before[m.ID] || addr == m.DialAddr():
			kept++
		case addr == m.Addr: // the flag has returned to the address in Raft's configuration
			next[i].FlagAddr = ""
			kept++
		default:
			next[i].FlagAddr = addr
		}
	}

	if kept == 0 && hasNewAddr(before, after) && len(unnamed) > 0 {
		return nil, fmt.Errorf("initial-cluster contains only new addresses, and lacks %s: "+
			"name all members of the group with their current addresses", strings.Join(unnamed, ", "))
	}
	return next, nil
}

// hasNewAddr reports whether any address in --initial-cluster is new, even that of a coordinator outside the group.
func hasNewAddr(before, after map[string]string) bool {
	for id, addr := range after {
		if addr != before[id] {
			return true
		}
	}
	return false
}

// applyChangedFlags updates member.json with the addresses that the operator changed since the last start.
func (d *directory) applyChangedFlags() error {
	own := d.record()
	if !own.hasGroup() || maps.Equal(own.InitialCluster, d.config.InitialCluster) {
		return nil
	}

	members, err := own.Members.withChangedFlags(own.InitialCluster, d.config.InitialCluster)
	if err != nil {
		return err
	}
	for _, m := range members {
		if m.FlagAddr != "" {
			d.log.Warn("initial-cluster overrides a coordinator's address in the group; "+
				"run holdfast coordinators move to record it", "peer", m.ID, "addr", m.FlagAddr)
		}
	}

	return d.update(func(m *memberRecord) {
		m.Members = members
		m.InitialCluster = d.config.InitialCluster
	})
}
