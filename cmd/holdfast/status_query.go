package main

import (
	"context"
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// getClusterStatus collects the state of the cluster from several servers.
func getClusterStatus(ctx context.Context, c *client.Client, f serverFlags) (*clusterStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	cluster, err := c.Cluster(ctx)
	if err != nil {
		return nil, dataError(err)
	}
	f.refreshFromLeader(ctx, cluster)
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return nil, dataError(err)
	}
	partitions, err := c.Partitions(ctx)
	if err != nil {
		return nil, dataError(err)
	}
	s := &clusterStatus{
		Cluster: *cluster, Nodes: nodes.Nodes, Partitions: len(partitions.Partitions), UnsettledIncarnations: []state.UnsettledIncarnation{}, StuckMoves: []mapjson.Move{},
	}
	if err := s.queryCoordinators(ctx, f); err != nil {
		return nil, err
	}
	s.check(partitions.Partitions)
	return s, nil
}

// unsettledIncarnations is the part of /v1/overrides that status needs.
type unsettledIncarnations struct {
	Starts []state.UnsettledIncarnation `json:"unsettled_incarnations"`
}

// queryCoordinators adds what only coordinators know. It sends all requests at the same time, so that
// a coordinator that hangs delays status only once. It returns an error if the caller lacks the right to
// ask them.
func (s *clusterStatus) queryCoordinators(ctx context.Context, f serverFlags) error {
	var starts *unsettledIncarnations
	var nodes *mapjson.Nodes
	var moves *mapjson.Moves
	var refusal error
	var queries sync.WaitGroup
	coordinators := f.statusCoordinators(ctx, &s.Cluster)
	queries.Go(func() {
		s.MapBehind, refusal = getFromAnyCoordinator[coordinator.MapRecovery](ctx, coordinators, "/v1/recover-map")
	})
	queries.Go(func() { starts, _ = getFromAnyCoordinator[unsettledIncarnations](ctx, coordinators, "/v1/overrides") })
	queries.Go(func() { nodes, _ = getFromAnyCoordinator[mapjson.Nodes](ctx, coordinators, "/v1/nodes") })
	queries.Go(func() { moves, _ = getFromAnyCoordinator[mapjson.Moves](ctx, coordinators, "/v1/moves") })
	queries.Wait()
	if refusal != nil {
		return refusal
	}
	if nodes != nil {
		s.mergeNodeReports(nodes.Nodes)
	}
	if moves != nil {
		s.MovesPaused, s.noRoom, s.notReplaced = moves.Rebalance.Paused, moves.NoRoom, moves.NotReplaced
		for _, v := range moves.Moves {
			if v.StuckReason != "" {
				s.StuckMoves = append(s.StuckMoves, v)
			}
		}
	}
	if s.MapBehind != nil && starts != nil {
		s.addUnsettledIncarnations(starts.Starts)
	}
	return nil
}

// mergeNodeReports adds what the coordinators know from the nodes' heartbeats. A node that the
// coordinators suspect gets their state. The state of a live node stays: it says whether the server
// that answered reaches the node.
func (s *clusterStatus) mergeNodeReports(known []mapjson.Node) {
	for i := range s.Nodes {
		n := &s.Nodes[i]
		at := slices.IndexFunc(known, func(k mapjson.Node) bool { return k.ID == n.ID })
		if at < 0 {
			continue
		}
		k := known[at]
		n.CorruptReplicas, n.DiskFree, n.DiskFull = k.CorruptReplicas, k.DiskFree, k.DiskFull
		n.UnreachableFrom, n.ReportedSlowBy = k.UnreachableFrom, k.ReportedSlowBy
		if k.State != "live" {
			n.State = k.State
		}
	}
}

// addUnsettledIncarnations adds the starts that wait for the operator. A start needs no decision if
// another incarnation of its node is live. While the map is behind, only recover-map knows which
// starts at a new address need approval.
func (s *clusterStatus) addUnsettledIncarnations(starts []state.UnsettledIncarnation) {
	for _, start := range starts {
		isLive := slices.ContainsFunc(s.Nodes, func(n mapjson.Node) bool { return n.ID == start.Node && n.State == "live" })
		moved := start.AddressChanged && (!s.MapBehind.Behind || slices.Contains(s.MapBehind.UnapprovedNodes, start.Node))
		if (start.Conflicting || moved) && !start.Approved && !isLive {
			s.UnsettledIncarnations = append(s.UnsettledIncarnations, start)
		}
	}
}
