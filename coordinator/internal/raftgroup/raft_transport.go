package raftgroup

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// rpcTimeout limits an attempt to connect, and a request that waits for at most one write.
const rpcTimeout = time.Second

// raftTransport extends Raft's network transport. It tracks the followers' progress, and it stops heartbeats before
// Raft's store is closed. Raft handles heartbeats on the connections' goroutines, which its Shutdown does not wait
// for, and would panic on a closed store.
type raftTransport struct {
	*raft.NetworkTransport

	// slow sends the requests that wait for several writes of the other member, with a longer timeout. Raft's transport
	// has one timeout for all requests, and heartbeats need a short one to replace a broken connection soon.
	slow *raft.NetworkTransport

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

// maxPreVoteDelay limits how long the response to a pre-vote is held back. It is far below the leader timeout.
const maxPreVoteDelay = 100 * time.Millisecond

// RequestPreVote implements raft.WithPreVote. A pre-vote writes nothing, but waits while the other member stores a
// vote. If that was a vote for itself, the member grants the pre-vote just as it sends its own request for votes, and
// the two would split the vote. The response is therefore held back, so that the request arrives first. The delay is a
// fraction of the wait, which makes it negligible on fast disks.
func (t *raftTransport) RequestPreVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	began := time.Now()
	err := t.slow.RequestPreVote(id, target, args, resp)
	if err == nil {
		<-time.After(min(time.Since(began)/4, maxPreVoteDelay))
	}
	return err
}

// RequestVote implements raft.Transport.
func (t *raftTransport) RequestVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	return t.slow.RequestVote(id, target, args, resp)
}

// InstallSnapshot implements raft.Transport. After a timeout, Raft sends the snapshot again even if it was installed.
func (t *raftTransport) InstallSnapshot(
	id raft.ServerID, target raft.ServerAddress,
	args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	return t.slow.InstallSnapshot(id, target, args, resp, data)
}

// Close implements raft.WithClose.
func (t *raftTransport) Close() error { return errors.Join(t.slow.Close(), t.NetworkTransport.Close()) }

func newRaftTransport(layer *streamLayer, members memberAddresses, log *raftLogger) *raftTransport {
	network := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		ServerAddressProvider: members,
		Logger:                log,
		Stream:                layer,
		MaxPool:               3,
		Timeout:               rpcTimeout,
		// This turns Raft's pipeline off. After a rejected request, the pipeline stops reading responses, and may
		// then block forever in its next request. Raft's Shutdown would wait for it.
		MaxRPCsInFlight: 1,
	})
	slow := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		ServerAddressProvider: members,
		Logger:                log,
		Stream:                outgoingLayer{layer},
		MaxPool:               1,
		Timeout:               maxElectionTimeout,
	})
	return &raftTransport{NetworkTransport: network, slow: slow, lastIndexes: map[string]uint64{}}
}

// outgoingLayer is a streamLayer that leaves the incoming connections to another transport.
type outgoingLayer struct{ *streamLayer }

// Accept implements net.Listener.
func (l outgoingLayer) Accept() (net.Conn, error) {
	<-l.closed
	return nil, net.ErrClosed
}

// Dial implements raft.StreamLayer. It ignores the longer timeout, because Raft's Shutdown waits for the attempt.
func (l outgoingLayer) Dial(address raft.ServerAddress, _ time.Duration) (net.Conn, error) {
	return l.streamLayer.Dial(address, rpcTimeout)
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
