package raftgroup

import (
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
)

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
		Applied:           notReadyIndex,
	}

	// Only a ready coordinator reports its applied index. One with wrong settings is about to stop, so it is not ready.
	isReady := mb.Ready() == nil && own.ClusterID != "" && mb.dir.checkSettings(own) == nil
	if isReady {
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
	if isNamed && !request.HasGroup && !mb.dir.record().hasGroup() {
		mb.discovery.requests.record(request)
	}
	response := mb.describe()

	// A requester is told that it was removed only if a command has removed it. Its absence from our configuration
	// proves nothing by itself, because this coordinator may have an old directory or belong to a second group.
	begun, finished := mb.fsm.Removal(request.Self.Store)
	isMissing := request.HasGroup && begun && !mb.Members().has(request.Self)
	response.Removed = isMissing && finished
	needsConfirmation := isMissing && !finished
	if !needsConfirmation || !mb.Leading() {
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
