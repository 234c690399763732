package raftgroup

import (
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// raftTransport extends Raft's network transport. It tracks the followers' progress, and it stops heartbeats before
// Raft's store is closed. Raft handles heartbeats on the connections' goroutines, which its Shutdown does not wait
// for, and would panic on a closed store.
type raftTransport struct {
	*raft.NetworkTransport

	heartbeatMu sync.Mutex // heartbeatMu is held while a heartbeat is handled

	mu          sync.RWMutex
	stopped     bool
	lastIndexes map[string]uint64 // the index of the last entry in each follower's log
}

// SetHeartbeatHandler implements raft.Transport.
func (t *raftTransport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		// A heartbeat with a new term waits for the disk. Further heartbeats are rejected meanwhile, because each
		// would hold a connection while it waited, and could then write an older term after a newer one.
		if !t.heartbeatMu.TryLock() {
			rpc.Respond(nil, errDiskStalled)
			return
		}
		defer t.heartbeatMu.Unlock()

		t.mu.RLock()
		defer t.mu.RUnlock()
		if t.stopped {
			rpc.Respond(nil, raft.ErrRaftShutdown)
			return
		}
		handle(rpc)
	})
}

// stopHeartbeats waits for the heartbeat that is being handled, and rejects all later ones.
func (t *raftTransport) stopHeartbeats() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stopped = true
}

// followerIndexes returns the index of the last entry in each follower's log.
func (t *raftTransport) followerIndexes() map[string]uint64 {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return maps.Clone(t.lastIndexes)
}

// AppendEntries implements raft.Transport.
func (t *raftTransport) AppendEntries(
	id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	if err := t.NetworkTransport.AppendEntries(id, target, args, resp); err != nil {
		return err
	}

	if resp.Success {
		t.mu.Lock()
		defer t.mu.Unlock()
		name, _ := parseServerID(id)
		t.lastIndexes[name] = resp.LastLog
	}
	return nil
}

func newRaftTransport(layer *streamLayer, members memberAddresses, log *raftLogger) *raftTransport {
	network := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		ServerAddressProvider: members,
		Logger:                log,
		Stream:                layer,
		MaxPool:               3,
		Timeout:               time.Second,
		// This turns Raft's pipeline off. After a rejected request, the pipeline stops reading responses, and may
		// then block forever in its next request. Raft's Shutdown would wait for it.
		MaxRPCsInFlight: 1,
	})
	return &raftTransport{NetworkTransport: network, lastIndexes: map[string]uint64{}}
}

// memberAddresses returns the members, with the addresses at which this coordinator calls them.
type memberAddresses func() Group

// ServerAddr implements raft.ServerAddressProvider.
func (members memberAddresses) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	name, store := parseServerID(id)
	if m, found := members().Find(name); found {
		// The address takes the form of a server ID, so that streamLayer.Dial learns which data directory to ask for.
		return raft.ServerAddress(serverID(m.DialAddr(), store)), nil
	}
	return "", fmt.Errorf("coordinator %s is not a member of the group", id)
}
