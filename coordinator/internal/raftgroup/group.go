package raftgroup

import (
	"cmp"
	"errors"
	"net"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// GroupMember is a coordinator in Raft's configuration.
type GroupMember struct {
	ID    string            `json:"id"`
	Store partition.StoreID `json:"store_id"` // identifies the member's data directory
	Addr  string            `json:"peer_addr"`
	// FlagAddr overrides Addr if the operator has changed the member's address in this coordinator's
	// --initial-cluster flag. It is cleared when Addr changes.
	FlagAddr string `json:"flag_addr,omitempty"`
	Joining  bool   `json:"joining,omitempty"` // the member receives the log, but cannot vote yet
}

// DialAddr returns the address at which this coordinator calls the member.
func (m GroupMember) DialAddr() string { return cmp.Or(m.FlagAddr, m.Addr) }

// CheckAddr returns an error if addr cannot be the peer address of a member.
func CheckAddr(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return err
	}

	if host == "" || net.ParseIP(host).IsUnspecified() {
		return errors.New("other coordinators cannot reach this address; want a host")
	}
	if port == "" || strings.Contains(addr, "/") {
		return errors.New("want HOST:PORT")
	}
	return nil
}

// Group is an immutable list of members, sorted by ID.
type Group []GroupMember

func sortGroup(g Group) Group {
	slices.SortFunc(g, func(a, b GroupMember) int { return cmp.Compare(a.ID, b.ID) })
	return g
}

// Find returns the member with an ID.
func (g Group) Find(id string) (GroupMember, bool) {
	if i := slices.IndexFunc(g, func(m GroupMember) bool { return m.ID == id }); i >= 0 {
		return g[i], true
	}
	return GroupMember{}, false
}

// has reports whether a coordinator is a member with that data directory.
func (g Group) has(c protocol.CoordinatorIdentity) bool {
	m, found := g.Find(c.ID)
	return found && m.Store == c.Store
}

// IDs returns the IDs of all members.
func (g Group) IDs() (ids []string) {
	for _, m := range g {
		ids = append(ids, m.ID)
	}
	return ids
}

// Voting returns the members that can vote.
func (g Group) Voting() Group {
	return slices.DeleteFunc(slices.Clone(g), func(m GroupMember) bool { return m.Joining })
}

func (g Group) encode() (out []protocol.GroupMember) {
	for _, m := range g {
		out = append(out, protocol.GroupMember{ID: m.ID, Store: m.Store, PeerAddr: m.DialAddr()})
	}
	return out
}

func decodeGroup(members []protocol.GroupMember) (g Group) {
	for _, m := range members {
		g = append(g, GroupMember{ID: m.ID, Store: m.Store, Addr: m.PeerAddr})
	}
	return sortGroup(g)
}
