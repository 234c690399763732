package raftgroup

import (
	"context"
	"errors"
	"fmt"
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

// parseServerID is the inverse of serverID. The store is zero if the text contains no valid one.
func parseServerID[T ~string](text T) (name string, store partition.StoreID) {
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

// anyConfiguration is the prevIndex with which Raft applies a change of the members unconditionally.
const anyConfiguration = 0

// Put adds a member, changes its address, or gives a joining member its vote.
func (v *Voters) Put(ctx context.Context, m GroupMember) error {
	return v.change(ctx, func(r *raft.Raft, timeout time.Duration) raft.Future {
		if m.Joining {
			return r.AddNonvoter(serverID(m.ID, m.Store), raft.ServerAddress(m.Addr), anyConfiguration, timeout)
		}
		return r.AddVoter(serverID(m.ID, m.Store), raft.ServerAddress(m.Addr), anyConfiguration, timeout)
	})
}

// Remove removes another member.
func (v *Voters) Remove(ctx context.Context, m GroupMember) error {
	return v.change(ctx, func(r *raft.Raft, timeout time.Duration) raft.Future {
		return r.RemoveServer(serverID(m.ID, m.Store), anyConfiguration, timeout)
	})
}

// change asks Raft to change its configuration. It updates the links even after an error, because the change may have
// taken effect nevertheless.
func (v *Voters) change(ctx context.Context, request func(*raft.Raft, time.Duration) raft.Future) error {
	running := v.mb.running.Load()
	defer v.mb.updatePeers()
	return running.ask(ctx, func() raft.Future {
		return request(running.raft, lifecycle.TimeLeft(ctx, enqueueTimeout))
	})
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
		case errors.Is(err, transport.ErrRejected):
			return h, err
		case ctx.Err() != nil && err != nil:
			return h, err // the last failure to connect explains more than the timeout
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

// notReadyIndex is the value of protocol.DiscoveryResponse.Applied for a member that is not ready.
const notReadyIndex = 0

// Replies are the latest replies of the members in a survey, by ID.
type Replies map[string]protocol.DiscoveryResponse

// IsReady reports whether a member is ready and has applied the survey's entry. Being connected is not enough, as
// the member may be paused or its disk may have stalled.
func (r Replies) IsReady(id string) bool { return r[id].Applied != notReadyIndex }

// Survey commits an entry, and then polls the other members. After each round it calls check with their replies and
// the leader's own.
//
// Survey returns when check succeeds or the timeout expires. unmet is the last result of check, whereas err means that
// the survey itself has failed, because the entry was not committed or the term has ended.
func (v *Voters) Survey(ctx context.Context, timeout time.Duration, check func(Replies) error) (unmet, err error) {
	mb := v.mb
	running := mb.running.Load()
	term := mb.Term()
	if err := mb.barrier(ctx, running); err != nil {
		return nil, err
	}
	index := running.raft.CommitIndex()
	mb.announceCommit()

	ctx, cancel := context.WithTimeout(ctx, lifecycle.ShareOf(ctx, timeout))
	defer cancel()
	for {
		// Earlier replies do not count: a member may have failed since.
		replies := v.poll(index)
		if mb.Term() != term { // another leader may have changed the group
			return nil, fmt.Errorf("%w: leadership has changed", ErrNotApplied)
		}

		unmet = check(replies)
		if unmet == nil {
			return nil, nil
		}
		if ctx.Err() != nil {
			return unmet, nil
		}
		mb.scope.Sleep(RetryInterval)
	}
}

// poll returns the current replies of the members. Only those that have applied the entry at index count as ready.
func (v *Voters) poll(index uint64) Replies {
	members := v.mb.Members()
	received := v.mb.discovery.askPeers()
	received[v.mb.config.ID] = v.mb.describe()

	replies := Replies{}
	for id, reply := range received {
		if reply.Applied < index {
			reply.Applied = notReadyIndex
		}
		// A reply counts only if it comes from the member's own data directory.
		if reply.Self.ID == id && members.has(reply.Self) {
			replies[id] = reply
		}
	}
	return replies
}
