package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// MaxMembers limits the coordinators of a group: seven, and one that is about to replace another.
const MaxMembers = 8

// serverID returns a coordinator's name in Raft, which combines its ID and its data directory. A vote thus belongs
// to a directory, and a directory that was replaced is not a member if it comes back.
func serverID(id string, store partition.StoreID) raft.ServerID {
	return raft.ServerID(id + "/" + store.String())
}

// splitStore is the inverse of serverID. The store is zero if the text contains none.
func splitStore[T ~string](text T) (name string, store partition.StoreID) {
	name, rest, _ := strings.Cut(string(text), "/")
	_ = store.UnmarshalText([]byte(rest))
	return name, store
}

// Voters lets the leader examine and change the members of the group. Its methods are safe for concurrent
// use. The errors of changes wrap ErrNotApplied or ErrOutcomeUnknown.
type Voters struct{ mb *Member }

// Stores returns the data directory of each member.
func (v *Voters) Stores() map[string]partition.StoreID {
	stores := map[string]partition.StoreID{}
	for _, m := range v.mb.Members() {
		stores[m.ID] = m.Store
	}
	return stores
}

// Put adds a member, changes its address, or gives a joining member its vote.
func (v *Voters) Put(ctx context.Context, m GroupMember) error {
	return v.change(ctx, func(r *raft.Raft, timeout time.Duration) raft.Future {
		if m.Joining {
			return r.AddNonvoter(serverID(m.ID, m.Store), raft.ServerAddress(m.Addr), 0, timeout)
		}
		return r.AddVoter(serverID(m.ID, m.Store), raft.ServerAddress(m.Addr), 0, timeout)
	})
}

// Remove removes another member.
func (v *Voters) Remove(ctx context.Context, m GroupMember) error {
	return v.change(ctx, func(r *raft.Raft, timeout time.Duration) raft.Future {
		return r.RemoveServer(serverID(m.ID, m.Store), 0, timeout)
	})
}

func (v *Voters) change(ctx context.Context, request func(*raft.Raft, time.Duration) raft.Future) error {
	g := v.mb.running.Load()
	defer v.mb.updatePeers()
	return g.ask(ctx, func() raft.Future { return request(g.raft, lifecycle.TimeLeft(ctx, enqueueTimeout)) })
}

// Probe connects to coordinator id at an address, and returns its handshake. It tries until ctx is done, or until
// one side rejects the other.
func (v *Voters) Probe(ctx context.Context, id, addr string) (protocol.Handshake, error) {
	link := v.mb.dialPeer(id, addr).link
	defer link.Close() //nolint:errcheck // the link has carried nothing

	for {
		h, connected := link.Identity().(protocol.Handshake)
		switch err := link.Err(); {
		case connected && (h.Role != protocol.RoleCoordinator || h.Name != id):
			return h, fmt.Errorf("%s %q runs there", h.Role, h.Name)
		case connected:
			return h, nil
		case errors.Is(err, transport.ErrRejected), ctx.Err() != nil && err != nil:
			return h, err
		case ctx.Err() != nil:
			return h, errors.New("nothing responds there")
		}
		v.mb.scope.Sleep(RetryInterval)
	}
}

// RunsElsewhere reports whether a process other than the handshake's sender runs as the same member.
func (v *Voters) RunsElsewhere(h protocol.Handshake) bool {
	if h.Name == v.mb.config.ID {
		return h.Incarnation != v.mb.discovery.incarnation
	}
	known, connected := v.mb.handshakeOf(h.Name)
	return connected && known.Store == h.Store && known.Incarnation != h.Incarnation
}

// IsRunning reports whether a member runs with its data directory, as far as this coordinator knows.
func (v *Voters) IsRunning(m GroupMember) bool {
	h, connected := v.mb.handshakeOf(m.ID)
	return m.ID == v.mb.config.ID || (connected && h.Store == m.Store)
}

// Replies are the latest replies of the members in a survey, by ID.
type Replies map[string]protocol.DiscoveryResponse

// IsReady reports whether a member is ready and has applied the survey's entry. Being connected is not enough, as
// the member may be paused or its disk may have stalled.
func (a Replies) IsReady(id string) bool { return a[id].Applied != 0 }

// Survey commits an entry, and then polls the other members. After each round it calls check with their replies and
// the leader's own.
//
// Survey ends when check returns nil or the timeout expires, and returns the last result of check as unmet. err means
// that the entry was not committed, or that the term has ended.
func (v *Voters) Survey(ctx context.Context, timeout time.Duration, check func(Replies) error) (unmet, err error) {
	mb := v.mb
	g := mb.running.Load()
	term := mb.Term()
	if err := mb.barrier(ctx, g); err != nil {
		return nil, err
	}
	index := g.raft.CommitIndex()
	mb.announceCommit()

	ctx, cancel := context.WithTimeout(ctx, lifecycle.ShareOf(ctx, timeout))
	defer cancel()
	for {
		replies := Replies{} // earlier replies do not count: a member may have failed since
		members := mb.Members()
		latest := mb.discovery.askPeers()
		latest[mb.config.ID] = mb.describe()
		for id, reply := range latest {
			if reply.Applied < index {
				reply.Applied = 0 // see IsReady
			}
			if reply.Self.ID == id && members.has(reply.Self) {
				replies[id] = reply
			}
		}

		if mb.Term() != term { // another leader may have changed the group
			return nil, fmt.Errorf("%w: leadership has changed", ErrNotApplied)
		}
		if unmet = check(replies); unmet == nil || ctx.Err() != nil {
			return unmet, nil
		}
		mb.scope.Sleep(RetryInterval)
	}
}

// describe returns what this coordinator tells others about itself and its group.
func (mb *Member) describe() protocol.DiscoveryResponse {
	own := mb.dir.record()
	response := protocol.DiscoveryResponse{
		Self:              own.identity(),
		InitialMembers:    own.InitialMembers.encode(),
		Members:           mb.Members().encode(),
		ClusterID:         own.ClusterID,
		ExistingClusterID: mb.config.ClusterID,
		ForeignNodes:      mb.discovery.ForeignCallers(),
	}

	// A coordinator with wrong settings is about to stop, so it must not appear ready.
	if mb.Ready() == nil && own.ClusterID != "" && mb.dir.checkSettings(own) == nil {
		response.Applied = mb.appliedIndex()
	}
	response.LiveNodes = len(mb.detector.LiveNodes())

	addrs := mb.addresses()
	for id, p := range mb.peers.all() {
		if p.link.Connected() && p.addr == addrs[id] { // after a move, the old link lasts until the next tick
			response.Connected = append(response.Connected, id)
		}
	}
	slices.Sort(response.Connected)
	return response
}

// HandleDiscovery replies to another coordinator's request. It does not block, and may call reply later.
func (mb *Member) HandleDiscovery(request protocol.DiscoveryRequest, reply func(protocol.DiscoveryResponse)) {
	_, isNamed := mb.config.InitialCluster[request.Self.ID]
	if isNamed && !request.HasGroup && len(mb.dir.record().InitialMembers) == 0 {
		mb.discovery.requests.record(request)
	}
	response := mb.describe()

	// That the requester is missing from our configuration proves nothing, because this coordinator may have an old
	// directory or belong to a second group. There must also be a command that removed it.
	begun, finished := mb.fsm.Removal(request.Self.Store)
	isMissing := request.HasGroup && begun && !mb.Members().has(request.Self)
	response.Removed = isMissing && finished
	if response.Removed || !isMissing || !mb.Leading() {
		reply(response)
		return
	}

	// The removal is unfinished, so only the leader can confirm it. The barrier proves that the configuration is
	// committed, and that no newer leader exists.
	mb.scope.Go(func() {
		isCommitted := mb.barrier(mb.scope.Context(), mb.running.Load()) == nil
		response.Removed = isCommitted && !mb.Members().has(request.Self)
		reply(response)
	})
}
