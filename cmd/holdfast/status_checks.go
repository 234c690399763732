package main

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport"
)

// check fills Reasons with all faults of the cluster, and what to do about each.
func (s *clusterStatus) check(partitions []mapjson.Partition) {
	s.Reasons, s.Remarks = []string{}, []string{}
	s.primaries, s.replicas, _ = countReplicas(partitions)
	s.findWeakPartitions(partitions)
	s.findInsecureServers()
	s.checkMap()
	s.checkIncarnations()
	s.checkCoordinators()
	s.checkNodes()
	s.checkMoves()
	s.checkPartitions()
}

func (s *clusterStatus) addReason(format string, args ...any) {
	s.Reasons = append(s.Reasons, fmt.Sprintf(format, args...))
}

func (s *clusterStatus) findWeakPartitions(partitions []mapjson.Partition) {
	s.UnderReplicated, s.BelowMinInSync, s.WithoutPrimary = []partition.ID{}, []partition.ID{}, []partition.ID{}
	for _, p := range partitions {
		if p.Primary == "" {
			s.WithoutPrimary = append(s.WithoutPrimary, p.ID)
		}
		if len(p.Replicas) < s.Cluster.Settings.ReplicationFactor {
			s.UnderReplicated = append(s.UnderReplicated, p.ID)
		}
		if len(p.Replicas) < s.Cluster.Settings.MinInSync {
			s.BelowMinInSync = append(s.BelowMinInSync, p.ID)
		}
	}
}

// findInsecureServers finds servers without TLS that other machines can reach. Only --insecure allows that. If the
// server that answered has TLS, all have it: otherwise they could not connect to each other.
func (s *clusterStatus) findInsecureServers() {
	s.InsecureServers = []string{}
	if s.Cluster.Security == mapjson.SecurityTLS {
		return
	}
	add := func(name string, addrs ...string) {
		if slices.ContainsFunc(addrs, func(addr string) bool { return addr != "" && !transport.IsLoopback(addr) }) {
			s.InsecureServers = append(s.InsecureServers, name)
		}
	}
	for _, c := range s.Cluster.Coordinators {
		add(cmp.Or(c.ID, c.PeerAddr), c.HTTPAddr, c.PeerAddr)
	}
	for _, n := range s.Nodes {
		add(string(n.ID), n.HTTPAddr, n.PeerAddr)
	}
}

// checkMap finds coordinators that were restored from an old backup.
func (s *clusterStatus) checkMap() {
	b := s.MapBehind
	if b == nil {
		if slices.ContainsFunc(s.Cluster.Coordinators, func(c mapjson.Coordinator) bool { return c.HTTPAddr != "" }) {
			s.addReason("no coordinator answers over HTTP, so it is not known whether the partition map is frozen; if only a forwarded port leads to one, name it with --server")
		}
		return
	}
	if !b.Behind {
		return
	}
	s.addReason("the partition map is frozen, because the coordinators were restored, or started with --cluster-id. To see what is missing: holdfast recover-map --dry-run. To continue: holdfast recover-map")
	if n := len(b.Frozen); n > 0 {
		s.addReason("%s frozen, because nodes have a newer configuration than the map: %s", plural(n, "partition is", "partitions are"), partitionList(b.Frozen))
	}
	if n := len(b.Waiting); n > 0 {
		s.addReason("%s no requests before the recovery: %s", plural(n, "node serves", "nodes serve"), sortedNodes(b.Waiting))
	}
	if n := len(b.Missing); n > 0 {
		s.addReason("%s: %s", plural(n, "node has not reported its replicas", "nodes have not reported their replicas"), sortedNodes(b.Missing))
	}
}

// checkIncarnations finds starts of nodes that wait for the operator, and nodes of other clusters.
func (s *clusterStatus) checkIncarnations() {
	moved := s.movedNodes()
	if len(moved) > 1 {
		s.addReason("%d nodes run at new addresses and wait for approval: %s. A copy of a cluster looks the same. If this is the original, and the earlier processes are stopped: holdfast accept-start --all",
			len(moved), sortedNodes(moved))
	}
	for _, start := range s.UnsettledIncarnations {
		if len(moved) > 1 && !start.Conflicting {
			continue
		}
		why := fmt.Sprintf("it runs at a new address, %s, and no other live node has an in-sync replica of some of its partitions", start.PeerAddr)
		if start.Conflicting {
			why = "its data directory and the partition map have different histories"
		}
		s.addReason("node %s waits for approval: %s. If the data directory is the right one and the earlier process is stopped: holdfast accept-start %s --store %v", start.Node, why, start.Node, start.Store)
	}
	if s.Cluster.BootstrapBlocked != "" {
		s.addReason("%s", s.Cluster.BootstrapBlocked)
		return
	}
	for _, n := range s.Cluster.ForeignNodes {
		s.addReason("node %s belongs to another cluster, %s, and is refused: correct its --coordinators or its --data-dir", cmp.Or(n.Node, "without a name"), n.ClusterID)
	}
}

// movedNodes returns the nodes that wait for approval only because their addresses have changed.
func (s *clusterStatus) movedNodes() (nodes []partition.NodeID) {
	for _, start := range s.UnsettledIncarnations {
		if !start.Conflicting {
			nodes = append(nodes, start.Node)
		}
	}
	return nodes
}

func (s *clusterStatus) checkCoordinators() {
	if s.Cluster.Leader == "" {
		s.addReason("no coordinator leads, so the partition map cannot change: start a majority of the coordinators")
	}
	for _, c := range s.Cluster.Coordinators {
		switch c.State {
		case "unreachable":
			s.addReason("coordinator %s is unreachable", cmp.Or(c.ID, c.PeerAddr))
		case "lagging":
			s.addReason("coordinator %s lags behind the leader by seconds: check its disk and its network", cmp.Or(c.ID, c.PeerAddr))
		case "vacant":
			s.addReason("coordinator %s was removed: start it with an empty data directory, then run holdfast coordinators add %s", c.ID, c.ID)
		}
	}
}

func (s *clusterStatus) checkNodes() {
	for _, n := range s.Nodes {
		if n.State != "live" && n.Membership == partition.Replaced && s.replicas[n.ID] == 0 {
			s.Remarks = append(s.Remarks, fmt.Sprintf("Node %s is away, and other nodes have its replicas. If it will not return: holdfast remove %[1]s --lost", n.ID))
			continue
		}
		if n.State != "live" {
			s.addReason("node %s is %s", n.ID, n.State)
		}
		if len(n.UnreachableFrom) > 0 {
			s.addReason("node %s is live, but %s cannot connect to it at %s: check its --advertise-peer-addr and the network", n.ID, sortedNodes(n.UnreachableFrom), n.PeerAddr)
		}
		if len(n.ReportedSlowBy) > 0 {
			s.addReason("node %s is slow, reported by %s: check its disk and its load. Writes do not wait for it if enough other replicas are in sync", n.ID, sortedNodes(n.ReportedSlowBy))
		}
		if n.DiskFull {
			s.addReason("the disk of node %s is full (%v free), so writes to its partitions get status 507: delete keys, free disk space (holdfast quarantine empty), or add a node", n.ID, byteSize(n.DiskFree))
		}
		if k := len(n.CorruptReplicas); k > 0 {
			s.addReason("node %s has %s, to be replaced once enough other replicas are in sync: %s", n.ID, plural(k, "corrupt replica", "corrupt replicas"), partitionList(n.CorruptReplicas))
		}
	}
}

func (s *clusterStatus) checkMoves() {
	if s.MovesPaused {
		s.Remarks = append(s.Remarks, "Moves are paused. To end the pause: holdfast resume")
	}
	if len(s.notReplaced) > 0 {
		s.addReason("nodes %v are away together, so they are not replaced automatically. If they are lost and the others have room, remove each: holdfast remove NODE", s.notReplaced)
	}
	const noRoom = "no further replica fits on %v (--disk-headroom): delete keys, free disk space, or add a node"
	switch {
	case len(s.noRoom) == 0:
	case len(s.UnderReplicated) > 0:
		s.addReason("repairs may wait for room: "+noRoom, s.noRoom)
	default:
		s.Remarks = append(s.Remarks, fmt.Sprintf("Moves and repairs would wait for room: "+noRoom, s.noRoom))
	}
	for _, v := range s.StuckMoves[:min(len(s.StuckMoves), maxListed)] {
		s.addReason("a move is stuck (%v): %s. It is cancelled after 10 minutes. To cancel it now: holdfast moves cancel %v", v.Move, v.StuckReason, v.Partition)
	}
	if more := len(s.StuckMoves) - maxListed; more > 0 {
		s.addReason("%s stuck. To list them: holdfast moves", plural(more, "more move is", "more moves are"))
	}
}

func (s *clusterStatus) checkPartitions() {
	settings := s.Cluster.Settings
	if s.Partitions == 0 && !s.isUnknown() {
		s.addReason("no partition is placed yet: the cluster waits for %d nodes and has %d", settings.ExpectNodes, len(s.Nodes))
	}
	if n := len(s.WithoutPrimary); n > 0 {
		s.addReason("%s no primary and cannot be read or written: %s", plural(n, "partition has", "partitions have"), partitionList(s.WithoutPrimary))
	}
	if n := len(s.BelowMinInSync); n > 0 {
		s.addReason("%s fewer than %d replicas in sync and cannot be written: %s", plural(n, "partition has", "partitions have"), settings.MinInSync, partitionList(s.BelowMinInSync))
	}
	if n := len(s.UnderReplicated); n > 0 {
		s.addReason("%s fewer than %d replicas in sync: %s", plural(n, "partition has", "partitions have"), settings.ReplicationFactor, partitionList(s.UnderReplicated))
	}
}
