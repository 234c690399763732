package raftgroup

import (
	"context"
	"strings"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// serverID returns a coordinator's name in Raft: its ID and its data directory. So a vote belongs to a
// directory, and one that was replaced is no member when it comes back.
func serverID(id string, store partition.StoreID) raft.ServerID {
	return raft.ServerID(id + "/" + store.String())
}

// splitStore is the reverse of serverID. The store is zero if the text has none.
func splitStore[T ~string](text T) (name string, store partition.StoreID) {
	name, rest, _ := strings.Cut(string(text), "/")
	_ = store.UnmarshalText([]byte(rest))
	return name, store
}

// Voters is Raft's configuration: which data directory has the vote of each member. Its methods are safe
// for concurrent use.
type Voters struct {
	running *atomic.Pointer[runningRaft]
	peers   map[string]*peer
}

// Stores returns the data directory of each coordinator in Raft's newest configuration. It is empty until
// this coordinator has a configuration.
func (v *Voters) Stores() map[string]partition.StoreID {
	voters := map[string]partition.StoreID{}
	if g := v.running.Load(); g != nil {
		for _, s := range g.raft.GetConfiguration().Configuration().Servers { // GetConfiguration neither blocks nor fails
			id, store := splitStore(s.ID)
			voters[id] = store
		}
	}
	return voters
}

// IsVacant reports whether a coordinator was removed, and no data directory has its vote.
func (v *Voters) IsVacant(id string) bool {
	voters := v.Stores()
	return len(voters) > 0 && voters[id] == partition.NoStore
}

// IsReachable reports whether a member is this coordinator, or is connected.
func (v *Voters) IsReachable(id string) bool {
	p, isPeer := v.peers[id]
	return !isPeer || p.link.Connected()
}

// RunningStore returns the data directory with which another member runs now. It returns false if the
// member is not connected.
func (v *Voters) RunningStore(id string) (partition.StoreID, bool) {
	link := v.peers[id].link
	handshake, connected := link.Identity().(protocol.Handshake)
	return handshake.Store, connected && link.Connected() && handshake.Store != partition.NoStore
}

// Add gives a data directory the vote of another member, as the leader. Its error wraps ErrNotApplied or
// ErrOutcomeUnknown.
func (v *Voters) Add(ctx context.Context, id string, store partition.StoreID) error {
	g := v.running.Load()
	return g.ask(ctx, func() raft.Future {
		return g.raft.AddVoter(serverID(id, store), raft.ServerAddress(v.peers[id].addr), 0, lifecycle.TimeLeft(ctx, enqueueTimeout))
	})
}

// Remove takes the vote from a member's data directory, as the leader. Its errors are those of Add.
func (v *Voters) Remove(ctx context.Context, id string, store partition.StoreID) error {
	g := v.running.Load()
	return g.ask(ctx, func() raft.Future {
		return g.raft.RemoveServer(serverID(id, store), 0, lifecycle.TimeLeft(ctx, enqueueTimeout))
	})
}
