package health

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access/credential"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/ops/httprelay"
	"github.com/holdfast-io/holdfast/coordinator/ops/openapi/openapitest"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

const day = 24 * time.Hour

// scene has the facts of a cluster as node n1 sees them. Partition i lacks node i+1 of four. c1 leads.
type scene struct {
	facts
	m           *partition.Map
	leader      *CoordinatorReport
	unreachable []partition.NodeID
}

func healthyScene() *scene {
	s := &scene{m: &partition.Map{
		ClusterID: "abc", Version: 7, Rebalance: partition.DefaultRebalance,
		Settings: partition.Settings{Partitions: 4, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 3},
	}}
	s.now = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	s.self = "n1"
	s.nodeResponses = map[string]response[status.Report]{}
	s.coordinators = map[string]response[CoordinatorReport]{}

	for i := range 4 {
		id := partition.NodeID(fmt.Sprint("n", i+1))
		s.m.Nodes = append(s.m.Nodes, partition.Node{ID: id, HTTPAddr: fmt.Sprintf("10.0.0.%d:7070", i+1), PeerAddr: fmt.Sprintf("10.0.0.%d:7071", i+1)})
		stats := status.Stats{MaxConnections: 100}
		expiry := status.CertificateExpiry{Own: s.now.Add(365 * day)}
		s.nodeResponses[string(id)] = response[status.Report]{value: &status.Report{Node: id, Stats: stats, Certificates: expiry}}
	}

	for i := range 4 {
		p := partition.Configuration{ID: partition.ID(i), MinInSync: 2, Primary: s.m.Nodes[(i+1)%4].ID}
		for _, n := range slices.Delete(slices.Clone(s.m.Nodes), i, i+1) {
			p.Replicas = append(p.Replicas, partition.Replica{Node: n.ID})
		}
		s.m.Partitions = append(s.m.Partitions, p)
	}

	coordinators := []mapjson.Coordinator{
		{ID: "c1", HTTPAddr: "10.0.1.1:7080", State: "leader"}, {ID: "c2", HTTPAddr: "10.0.1.2:7080", State: "follower"}, {ID: "c3", State: "follower"},
	}
	s.local = Local{Map: s.m, Cluster: mapjson.ClusterOf(s.m, "c1", coordinators), LeaderAt: s.now, NodeState: func(id partition.NodeID) mapjson.NodeState {
		if slices.Contains(s.unreachable, id) {
			return "unreachable"
		}
		return mapjson.NodeLive
	}}
	s.local.Cluster.Security = mapjson.SecurityTLS

	s.leader = &CoordinatorReport{
		ID: "c1", Cluster: mapjson.ClusterOf(s.m, "c1", slices.Clone(coordinators)), Nodes: mapjson.NodesOf(s.m, s.local.NodeState).Nodes,
		ReplaceAfter: mapjson.Seconds(5 * time.Minute),
	}
	s.coordinators["c1"] = response[CoordinatorReport]{value: s.leader}
	return s
}

// node returns the leader's view of a node: node(2) is n2.
func (s *scene) node(n int) *mapjson.Node  { return &s.leader.Nodes[n-1] }
func (s *scene) stats(n int) *status.Stats { return &s.nodeResponses[fmt.Sprint("n", n)].value.Stats }

// useDisk gives a node a disk of 100 GiB. The sizes are in GiB.
func (s *scene) useDisk(n int, used, largestReplica int64) {
	stats := s.stats(n)
	stats.DiskTotal = 100 << 30
	stats.DiskOwn = 30 << 30
	stats.DiskUsed = used << 30
	stats.LargestReplica = status.ReplicaSize{Partition: 2, Bytes: largestReplica << 30}
}

// leaveSync makes all replicas of a node learners.
func (s *scene) leaveSync(n int) {
	for i := range s.m.Partitions {
		p := &s.m.Partitions[i]
		if at := slices.IndexFunc(p.Replicas, func(r partition.Replica) bool { return r.Node == s.node(n).ID }); at >= 0 {
			p.Learners = append(p.Learners, p.Replicas[at])
			p.Replicas = slices.Delete(p.Replicas, at, at+1)
			p.Primary = ""
			if len(p.Replicas) > 0 {
				p.Primary = p.Replicas[0].Node
			}
		}
	}
}

func (s *scene) silence(n int) {
	s.node(n).State = "suspected"
	s.node(n).Reason = mapjson.StateReason{Code: mapjson.ReasonNoHeartbeat, Text: "no heartbeat for over 1s"}
}

func (s *scene) kill(nodes ...int) {
	for _, n := range nodes {
		s.silence(n)
		s.leaveSync(n)
	}
}

func (s *scene) setCoordinatorMachines(c1, c2 string) {
	s.leader.Machine = c1
	follower := *s.leader
	follower.ID = "c2"
	follower.Machine = c2
	s.coordinators["c2"] = response[CoordinatorReport]{value: &follower}
}

// forecast sets the leader's forecast for nodes that have 4 minutes left.
func (s *scene) forecast(outcome partition.Outcome, repairs partition.WriteRepairs, nodes ...partition.NodeID) {
	f := &mapjson.Forecast{WriteRepairs: repairs}
	for _, id := range nodes {
		f.Nodes = append(f.Nodes, mapjson.NodeForecast{Node: id, Outcome: outcome, In: mapjson.Seconds(4 * time.Minute)})
	}
	s.leader.Moves.Forecast = f
}

func (s *scene) killCoordinators() {
	s.local.Cluster.Leader = ""
	s.local.LeaderAt = s.now.Add(-3 * time.Minute)
	s.local.Cluster.Coordinators[0].State = "unreachable"
	s.local.Cluster.Coordinators[1].State = "unreachable"
	s.coordinators["c1"] = response[CoordinatorReport]{err: errors.New("connection refused")}
}

func (s *scene) happened(age time.Duration, e mapjson.Event) {
	e.Time = s.now.Add(-age)
	s.events.Events = slices.Insert(s.events.Events, 0, e)
}

var errAtLimit = &httprelay.StatusError{Problem: httpguard.Problem{Status: 429, Code: "too-many-connections"}}

var findingCases = map[string]struct {
	change   func(*scene)
	findings string   // the severities and codes
	texts    []string // parts of the findings' texts
}{
	"healthy": {func(*scene) {}, "", nil},
	"coordinator that has applied nothing": {func(s *scene) {
		*s.m = partition.Map{}
		s.self = "c2"
		s.local.Cluster.ID = ""
	}, "warning old-map", []string{"c2 does not have the current partition map"}},
	"disk full": {func(s *scene) {
		s.node(3).DiskFull = true
		s.node(3).DiskFree = 2 << 20
		s.leader.Moves.NoSpace = []partition.NodeID{"n3"}
	}, "warning disk-full", []string{"The disk of node n3 is full", "2 MiB free", "`holdfast quarantine empty --server 10.0.0.3:7070`"}},
	"two disks full": {func(s *scene) {
		s.node(2).DiskFull = true
		s.node(3).DiskFull = true
	}, "critical disk-full", []string{"status 507"}},
	"no space": {func(s *scene) { s.leader.Moves.NoSpace = []partition.NodeID{"n3"} },
		"info no-space", []string{"would wait for free space", "fits on n3"}},
	"no space for repair": {func(s *scene) { s.leader.Moves.NoSpace = []partition.NodeID{"n3"}; s.kill(4) },
		"warning node-down, warning no-space", []string{"Repairs may wait"}},
	"disk at 84 %": {func(s *scene) { s.useDisk(3, 84, 1) }, "", nil},
	"disk at 85 %": {func(s *scene) { s.useDisk(3, 85, 1) },
		"info disk-nearly-full", []string{"node n3 is nearly full", "85 % of 100 GiB", "30 GiB by this node, and 55 GiB by other files"}},
	"disk with less than 1 GiB": {func(s *scene) { s.useDisk(3, 99, 1); s.stats(3).DiskUsed++ }, "warning disk-nearly-full", []string{"99 % of 100 GiB"}},
	"large partition":           {func(s *scene) { s.useDisk(3, 50, 2) }, "info large-partition", []string{"partition-2 has 2.0 GiB"}},
	"partition that outgrows a disk": {func(s *scene) { s.useDisk(2, 50, 24); s.useDisk(3, 50, 25) },
		"warning large-partition", []string{"A partition has", "25 % of the disk of n3"}},
	"databases on nearly full disks": {func(s *scene) {
		s.useDisk(2, 85, 1)
		s.useDisk(3, 85, 1)
		s.nodeResponses["n2"].value.DatabaseBytes = &database.Sizes{0: 15, 7: 30}
		s.nodeResponses["n3"].value.DatabaseBytes = &database.Sizes{1: 5, 2: 10, 7: 40}
	}, "info disk-nearly-full", []string{"70 % in database 7, 15 % in database 0 and 10 % in database 2."}},
	"partition that fits nowhere": {func(s *scene) {
		s.leader.Moves.Unplaced = []partition.Unplaced{{Partition: 2, Bytes: 120 << 20, Reason: "n3 is short of disk space"}}
	}, "warning partition-unplaced", []string{"partition-2 needs 120 MiB, because n3 is short"}},
	"slow disk": {func(s *scene) { s.node(3).ReportedSlowBy = []partition.NodeID{"n1", "n2"}; s.leaveSync(3) },
		"warning slow-node", []string{"Node n3 is slow. All requests are served.", "n1 and n2 report that n3 delays writes",
			"3 partitions have fewer than 3", "`holdfast drain n3`"}},
	"slow disk, and no node to drain to": {func(s *scene) {
		s.node(3).ReportedSlowBy = []partition.NodeID{"n1"}
		s.m.Nodes[3].Membership = partition.Draining
	}, "warning slow-node", []string{"n1 reports that n3", "`iostat -x 1`. The network may be the cause too", "`ping`.\n"}},
	"slow node that receives copies": {func(s *scene) {
		s.node(4).ReportedSlowBy = []partition.NodeID{"n1", "n2"}
		s.m.Moves = []partition.Move{{Partition: 0, From: "n1", To: "n4"}}
	}, "warning slow-node", []string{"The copies to n4 may fill the network link", "`holdfast moves throttle`", "`ping`.\n"}},
	"stalled disk": {func(s *scene) {
		s.kill(2)
		s.node(2).Reason = mapjson.StateReason{Code: mapjson.ReasonSlowFsync, Text: "an fsync takes over 1s"}
	}, "warning slow-node", []string{"The disk of n2 stalls: an fsync takes over 1s."}},
	"stalled disk, reworded": {func(s *scene) {
		s.kill(2)
		s.node(2).Reason = mapjson.StateReason{Code: mapjson.ReasonSlowFsync, Text: "reworded"}
	}, "warning slow-node", []string{"The disk of n2 stalls: reworded."}},
	"node gone, reworded": {func(s *scene) {
		s.kill(2)
		s.node(2).Reason.Text = "silent since its last fsync"
		s.happened(time.Minute, mapjson.Event{Kind: "node", Code: "node-down", Subject: "n2"})
	}, "warning node-down", []string{"The heartbeats of n2 stopped"}},
	"node gone": {func(s *scene) {
		s.kill(4)
		s.forecast(partition.OutcomeReplaced, partition.WriteRepairs{}, "n4")
		s.happened(time.Minute, mapjson.Event{Kind: "node", Subject: "n4", Code: "node-down"})
		s.happened(time.Minute, mapjson.Event{Kind: "failover", Subject: "n4", Took: mapjson.Seconds(1400 * time.Millisecond)})
	}, "warning node-down", []string{
		"Node n4 is down. All requests are served.", "The heartbeats of n4 stopped 60 s ago. Other nodes took over its primaries in 1.4 s.",
		"3 partitions have fewer than 3 replicas in sync: partition-0, partition-1 and partition-2.", "Start n4 on 10.0.0.4 again",
		"`holdfast remove n4 --lost`", "In 4 min, other nodes get copies", "partition-2. If another node fails, up to 2 of them will reject writes",
	}},
	"node gone, before the coordinators notice": {func(s *scene) { s.unreachable = []partition.NodeID{"n4"} },
		"warning node-down", []string{"n1 cannot connect to n4", "3 partitions"}},
	"two nodes gone": {func(s *scene) {
		s.local.Cluster.Application = state.DataNodeApplication
		s.kill(3, 4)
		s.forecast(partition.OutcomeLargeLoss, partition.WriteRepairs{Planned: 1, NoTarget: 1}, "n3", "n4")
	}, "critical node-down", []string{
		"Nodes n3 and n4 are down. 2 partitions reject writes. Lists and read-only transactions can fail too.",
		"cannot be written: partition-0 and partition-1", "down together",
		"In 4 min, other nodes get copies of 1 partition that rejects writes.", "No live node can take a copy of 1 partition",
	}},
	"node gone, and none is spare": {func(s *scene) {
		s.kill(4)
		s.forecast(partition.OutcomeNoSpareNode, partition.WriteRepairs{}, "n4")
	}, "warning node-down", []string{"No node is free to take over all replicas of n4."}},
	"node gone, and moves are paused": {func(s *scene) {
		s.kill(4)
		s.forecast(partition.OutcomeReplaced, partition.WriteRepairs{}, "n4")
		s.m.Rebalance.Paused = true
	}, "warning node-down, info moves-paused", []string{"No other node gets copies while moves are paused."}},
	"all replicas gone": {func(s *scene) { s.kill(2, 3, 4) },
		"critical node-down", []string{"1 partition serves nothing", "cannot be read or written: partition-0"}},
	"node replaced": {func(s *scene) {
		s.m.Nodes = append(s.m.Nodes, partition.Node{ID: "n5", Membership: partition.Replaced})
		s.leader.Nodes = append(s.leader.Nodes, mapjson.Node{ID: "n5"})
		s.silence(5)
	}, "info node-replaced", []string{"`holdfast remove n5 --lost`"}},
	"replaced node that a new leader has never heard, or that was corrupt": {func(s *scene) {
		s.m.Nodes = append(s.m.Nodes, partition.Node{ID: "n5", Membership: partition.Replaced})
		s.leader.Nodes = append(s.leader.Nodes, mapjson.Node{ID: "n5", State: mapjson.NodeUnknown, CorruptReplicas: []partition.ID{1}})
	}, "info node-replaced", nil},
	"RBAC policy blocked": {func(s *scene) { s.leader.RBACPolicyBlocked = "only 1 of 3 nodes with replicas are connected" },
		"warning rbac-policy-blocked", []string{"only 1 of 3 nodes", "No token or certificate can be revoked"}},
	"nodes before their first heartbeats": {func(s *scene) {
		s.node(2).State = mapjson.NodeUnknown
		s.node(3).State = mapjson.NodeUnknown
	}, "warning node-unknown", []string{"do not know yet whether n2 and n3 run", "Wait a few seconds"}},
	"small throttle without moves": {func(s *scene) {
		s.m.Rebalance.Throttle = 64 << 10
		s.m.Rebalance.MaxConcurrentMoves = 0
	}, "info moves-paused", []string{"`holdfast moves throttle 64KiB "}},
	"node back": {func(s *scene) { s.leaveSync(4) }, "warning under-replicated", []string{"catching up", "3 partitions have fewer than 3"}},
	"no primary": {func(s *scene) { s.m.Partitions[1] = partition.Configuration{ID: 1, MinInSync: 2} },
		"critical no-primary", []string{"cannot be read or written: partition-1", "holdfast recover partition --all --allow-data-loss"}},
	"wrong peer address": {func(s *scene) {
		s.node(3).UnreachableFrom = []partition.NodeID{"n1", "n2"}
		s.unreachable = []partition.NodeID{"n3"}
		s.leaveSync(3)
	}, "warning node-unreachable", []string{"n1 and n2 cannot connect to n3 at 10.0.0.3:7071", "--advertise-peer-addr"}},
	"firewall blocks outgoing connections": {func(s *scene) {
		s.node(1).UnreachableFrom = []partition.NodeID{"n4"}
		s.node(2).UnreachableFrom = []partition.NodeID{"n4"}
		s.leaveSync(4)
	}, "warning node-unreachable", []string{
		"Node n4 is live, but cannot connect to other nodes.", "n4 cannot connect to n1 and n2.",
		"\nCheck the firewall for outgoing connections, the routes and the DNS of n4 on 10.0.0.4.\n",
	}},
	"firewall blocks both directions": {func(s *scene) {
		s.node(1).UnreachableFrom = []partition.NodeID{"n4"}
		s.node(2).UnreachableFrom = []partition.NodeID{"n4"}
		s.node(4).UnreachableFrom = []partition.NodeID{"n1", "n2"}
		s.leaveSync(4)
	}, "warning node-unreachable", []string{
		"Node n4 is live, but other nodes cannot connect.", "`--advertise-peer-addr` of n4,", "the DNS of n4 on 10.0.0.4.",
	}},
	"one link is cut": {func(s *scene) { s.node(2).UnreachableFrom = []partition.NodeID{"n4"} },
		"warning node-unreachable", []string{"Node n2 is live, but other nodes cannot connect.", "n4 cannot connect to n2 at"}},
	"wrong HTTP address": {func(s *scene) {
		refused := errors.New("node n2 at h:1: connection refused")
		s.nodeResponses["n2"] = response[status.Report]{err: refused, at: s.now, failingSince: s.now.Add(-silenceLimit)}
		s.nodeResponses["n3"] = response[status.Report]{err: errors.New("it has just died"), at: s.now, failingSince: s.now}
	}, "info node-silent", []string{"Node n2 is live", "h:1: connection refused", "--advertise-http-addr"}},

	"wrong HTTP address that the leader has recorded": {func(s *scene) {
		s.nodeResponses["n2"] = response[status.Report]{err: errors.New("timeout"), at: s.now, failingSince: s.now}
		s.leader.Conditions = []Condition{{Code: "node-silent", Since: s.now}}
	}, "info node-silent", nil},

	"failing requests": {(*scene).failRequests,
		"critical requests-fail", []string{"at n2 fail with status 503 and 504", "9 requests have failed in 12 s"}},
	"failing requests beside a warning": {func(s *scene) { s.failRequests(); s.kill(4) },
		"critical requests-fail, warning node-down", []string{"Node n4 is down.\n"}},
	"failing requests with a cause": {func(s *scene) { s.failRequests(); s.kill(3, 4) }, "critical node-down", nil},

	"nodes share a machine": {func(s *scene) {
		s.m.Nodes[0].Machine = "m1"
		s.m.Nodes[1].Machine = "m1"
	},
		"warning machine-risk", []string{"if machine m1 fails", "n1 and n2 share machine m1. Without it, 2 of 4 partitions"}},
	"coordinators share a machine": {func(s *scene) { s.setCoordinatorMachines("m1", "m1") },
		"warning machine-risk", []string{"Coordinators c1 and c2 share machine m1"}},
	"coordinators on two machines": {func(s *scene) { s.setCoordinatorMachines("m1", "m2") }, "", nil},
	"two zones": {func(s *scene) { s.setZones("a", "a", "b", "b") },
		"info zone-risk", []string{"zones a and b", "zone a, 2 of 4", "at least 3 zones"}},
	"zone with a carriage return": {func(s *scene) { s.setZones("a", "b", "c", "a\r") },
		"warning invisible-characters", []string{`n4 has the zone "a\r"`}},
	"zone and no zone":      {func(s *scene) { s.setZones("a", "a") }, "info zone-risk", []string{"if zone a fails"}},
	"one zone":              {func(s *scene) { s.setZones("a", "a", "a", "a") }, "", nil},
	"two zones are enough":  {func(s *scene) { s.setZones("a", "a", "b", "b"); s.setMinInSync(1) }, "", nil},
	"zones and a dead node": {func(s *scene) { s.setZones("a", "b", "c", "d"); s.kill(4) }, "warning node-down", nil},
	"single replica": {func(s *scene) { s.m.Settings.ReplicationFactor = 1; s.setMinInSync(1) },
		"info single-replica", []string{"only one copy"}},
	"most requests":        {func(s *scene) { s.setRequests(100, 900, 100, 100) }, "info uneven-load", []string{"n2 gets most", "900 of 1200"}},
	"most of few requests": {func(s *scene) { s.setRequests(0, 400, 0, 0) }, "", nil},
	"requests by weight":   {func(s *scene) { s.setRequests(100, 900, 100, 100); s.m.Nodes[1].Weight *= 9 }, "", nil},
	"most work": {func(s *scene) { s.setRequests(200, 200, 200, 200); s.stats(3).CPUUsed = 2 },
		"info uneven-load", []string{"n3 does most"}},
	"settings differ": {func(s *scene) {
		for id, timeout := range map[string]string{"n1": "1s", "n2": "5s", "n3": "1s"} {
			s.nodeResponses[id].value.Settings = map[string]string{"redis-timeout": timeout, "zone": "set"}
		}
	}, "info settings-differ", []string{"differ in `--redis-timeout`.", "is 1s at n1 and n3; 5s at n2."}},

	"no majority": {(*scene).killCoordinators, "warning no-leader", []string{
		"No coordinator leads. All requests are served.", "map is 3 min old", "Start c1 and c2", "A leader needs 2 of the 3 coordinators. Do not restart nodes",
	}},
	"no majority, and a node gone": {func(s *scene) { s.killCoordinators(); s.unreachable = []partition.NodeID{"n4"} },
		"critical node-down, warning no-leader", []string{"3 partitions serve nothing", "Start a majority of the coordinators first"}},
	"cut off from the leader": {func(s *scene) { s.local.Cluster.Leader = "" }, "warning no-leader", []string{"n1 does not hear the leading coordinator, c1"}},
	"coordinator that has started alone": {func(s *scene) {
		s.killCoordinators()
		*s.m = partition.Map{}
		s.local.Cluster.ID = ""
	},
		"critical no-leader", []string{"does not know the cluster's state"}},
	"not bootstrapped": {func(s *scene) {
		s.local.Cluster.Leader = ""
		*s.leader = CoordinatorReport{ID: "c1", Cluster: mapjson.Cluster{BootstrapBlocked: "c1 waits."}}
	}, "critical no-leader", []string{"c1 waits.", "`holdfast coordinators bootstrap`"}},
	"emptied coordinators": {func(s *scene) {
		s.local.Cluster.Leader = ""
		*s.leader = CoordinatorReport{
			ID:      "c1",
			Cluster: mapjson.Cluster{BootstrapBlocked: "Put the directories back", ForeignNodes: []mapjson.ForeignNode{{Node: "n1"}}},
		}
	}, "critical no-leader", []string{"Put the directories back."}},
	"coordinator gone": {func(s *scene) { s.leader.Cluster.Coordinators[1].State = "unreachable" },
		"warning coordinator-down", []string{"Coordinator c2 is unreachable"}},
	"coordinator without its directory": {func(s *scene) {
		s.leader.Cluster.Coordinators[1] = mapjson.Coordinator{ID: "c2", PeerAddr: "10.0.1.2:7081", State: "empty"}
	}, "warning coordinator-empty", []string{"`holdfast coordinators replace c2 10.0.1.2:7081`"}},
	"coordinator without its directory, and the leader has just stepped down": {func(s *scene) {
		s.leader.Cluster.Leader = ""
		s.leader.Cluster.Coordinators[1] = mapjson.Coordinator{ID: "c2", PeerAddr: "10.0.1.2:7081", State: "empty"}
	}, "warning coordinator-empty", []string{"`holdfast coordinators replace c2 10.0.1.2:7081`"}},
	"coordinator joins, and only a follower responds": {func(s *scene) {
		follower := *s.leader
		follower.ID = "c2"
		follower.Cluster.Coordinators = append(follower.Cluster.Coordinators, mapjson.Coordinator{ID: "c4", State: "joining"})
		s.local.Cluster.Coordinators = append(s.local.Cluster.Coordinators, mapjson.Coordinator{ID: "c4", State: "follower"})
		s.coordinators = map[string]response[CoordinatorReport]{"c1": {err: errors.New("connection refused")}, "c2": {value: &follower}}
	}, "warning coordinator-joins", []string{"Coordinator c4 is being added"}},
	"coordinator lags": {func(s *scene) { s.leader.Cluster.Coordinators[1].State = "lagging" }, "warning coordinator-lags", []string{"network of c2"}},
	"coordinator removed": {func(s *scene) { s.leader.Cluster.Coordinators = s.leader.Cluster.Coordinators[:2] },
		"warning coordinators-even", []string{"`holdfast coordinators add`"}},
	"coordinator joins": {func(s *scene) {
		s.leader.Cluster.Coordinators = append(s.leader.Cluster.Coordinators, mapjson.Coordinator{ID: "c4", State: "joining"})
	}, "warning coordinator-joins", []string{"`holdfast coordinators remove c4`"}},
	"no coordinator responds": {func(s *scene) { s.coordinators["c1"] = response[CoordinatorReport]{err: errors.New("c1: timeout")} },
		"warning no-report", []string{"whether the partition map is frozen", "c1: timeout"}},
	"no coordinator has responded yet, for a page": {func(s *scene) {
		s.coordinators["c1"] = response[CoordinatorReport]{}
		s.isShortWait = true
	}, "info no-report", nil},
	"no coordinator has responded in time": {func(s *scene) { s.coordinators["c1"] = response[CoordinatorReport]{} }, "warning no-report", nil},
	"before the first placement": {func(s *scene) {
		s.m.Partitions = nil
		s.m.Nodes = s.m.Nodes[:1]
	}, "critical not-placed", []string{"waits for 3 nodes, has 1", "expect-nodes"}},
	"all nodes before the first placement": {func(s *scene) { s.m.Partitions = nil }, "critical not-placed", []string{"has all nodes", "Wait a few seconds."}},
	"ephemeral servers gone": {func(s *scene) {
		s.m.Settings.Ephemeral = true
		s.kill(2, 3, 4)
	}, "critical node-down", []string{"again. If the process runs", "a partition starts empty"}},
	"frozen map with an old cluster version": {func(s *scene) {
		s.leader.FrozenMap = &FrozenMap{}
		s.leader.Cluster.Upgrade = &mapjson.Upgrade{HighestClusterVersion: 1}
	}, "warning map-frozen", nil},
	"diverged coordinators": {func(s *scene) {
		s.leader.FrozenMap = &FrozenMap{Missing: []partition.NodeID{"n3"}}
		s.leader.LastCommand = 30
		s.leader.History = 1
		follower := *s.leader
		follower.ID = "c2"
		follower.History = 2
		s.coordinators["c2"] = response[CoordinatorReport]{value: &follower}
	}, "warning coordinators-diverged", []string{"c1 and c2", "entry 30", "`--cluster-id`"}},
	"frozen map": {func(s *scene) {
		s.leader.FrozenMap = &FrozenMap{FrozenPartitions: []partition.ID{3}, Waiting: []partition.NodeID{"n2"}, Missing: []partition.NodeID{"n3"}}
		s.leader.Unsettled = []state.UnsettledIncarnation{{Node: "n2", AddressChanged: true}} // holdfast recover map does not ask for its approval
		s.silence(2)
	}, "critical map-frozen", []string{"map is frozen. 3 partitions serve nothing", "`holdfast recover map`",
		"1 partition is frozen", "partition-3", "1 node is newer than the map: n2. Such a node keeps serving",
		"has not reported its replicas: n3"}},
	"start that waits": {func(s *scene) {
		s.kill(2)
		s.leader.Unsettled = []state.UnsettledIncarnation{{Node: "n2", Store: 0xaa, AddressChanged: true}}
	}, "warning start-waits", []string{"`holdfast recover node n2 --store 00000000000000aa`", "3 partitions have fewer"}},
	"starts that need no decision": {func(s *scene) {
		s.leader.Unsettled = []state.UnsettledIncarnation{{Node: "n2", AddressChanged: true}, {Node: "n9", Conflicting: true, Approved: true}}
	}, "", nil},
	"many starts that wait": {func(s *scene) {
		s.leader.Unsettled = []state.UnsettledIncarnation{
			{Node: "n7", AddressChanged: true}, {Node: "n8", AddressChanged: true}, {Node: "n9", Conflicting: true},
		}
	}, "warning start-waits, warning start-waits", []string{"n7 and n8", "`holdfast recover node --all`", "different histories", "holdfast recover node n9"}},

	"stuck move": {func(s *scene) {
		s.leader.Moves.Moves = []mapjson.Move{{Move: partition.Move{Partition: 2, From: "n1", To: "n3"}, StuckReason: "no progress for 42s"}, {}}
	}, "warning stuck-move", []string{"1 move is stuck", "from n1 to n3: no progress for 42s",
		"network of n3", "`holdfast moves cancel partition-2`", "10 minutes"}},
	"paused moves": {func(s *scene) { s.m.Rebalance.Paused = true }, "info moves-paused", []string{"`holdfast moves resume`"}},
	"no moves allowed": {func(s *scene) { s.m.Rebalance.MaxConcurrentMoves = 0 },
		"info moves-paused", []string{"`holdfast moves throttle 32MiB --max-concurrent-moves 4096 --max-concurrent-moves-per-node 4`"}},

	"certificate of a node": {func(s *scene) { s.nodeResponses["n2"].value.Certificates.Own = s.now.Add(12 * day) }, "info certificate-expiring", []string{
		"The certificate of node n2 expires in 12 days", "`holdfast cert create-node n2 10.0.0.2 --certs-dir n2 --ca-key ca/ca.key --overwrite`",
	}},
	"certificate of a coordinator": {func(s *scene) {
		s.leader.Certificates.Own = s.now.Add(3 * time.Hour)
		s.nodeResponses["n2"].value.Certificates.Own = s.now.Add(12 * day)
	}, "warning certificate-expiring", []string{"coordinator c1 expires in 3 hours",
		"cert create-coordinator c1 10.0.1.1", "node n2 is valid until 2030-01-13 12:00 UTC"}},
	"certificate authority": {func(s *scene) {
		s.leader.Certificates.CA = s.now.Add(3 * day)
		s.nodeResponses["n2"].value.Certificates.Own = s.now.Add(3 * day)
	}, "warning certificate-expiring", []string{"The certificate authority expires in 3 days", "holdfast cert create-ca"}},
	"new certificates of three days": {func(s *scene) {
		s.leader.Certificates = status.CertificateExpiry{OwnFrom: s.now, Own: s.now.Add(3 * day), CAFrom: s.now, CA: s.now.Add(6 * day)}
		s.nodeResponses["n2"].value.Certificates = s.leader.Certificates
	}, "", nil},
	"old CA behind a short certificate": {func(s *scene) {
		s.nodeResponses["n2"].value.Certificates = status.CertificateExpiry{
			OwnFrom: s.now, Own: s.now.Add(day), CAFrom: s.now.Add(-365 * day), CA: s.now.Add(6 * day),
		}
	}, "warning certificate-expiring", []string{"The certificate authority expires in 6 days"}},
	"clock within the precision of NTP": {func(s *scene) { s.nodeResponses["n2"].value.ClockOffset = 0.05 }, "", nil},
	"clock of a node": {func(s *scene) {
		s.m.Nodes[1].Machine = "db2"
		s.nodeResponses["n2"].value.ClockOffset = -0.25
	}, "info clock-skew", []string{"The clock of node n2 on machine db2 is 0.25 s behind"}},
	"clock of a coordinator": {func(s *scene) { s.leader.ClockOffset = 3 * day.Seconds() },
		"warning clock-skew", []string{"The clock of coordinator c1 is 3 days ahead"}},
	"token seen by a server whose clock is ahead": {func(s *scene) {
		s.leader.Credentials = s.tokenOnDay(87)
		s.clockOffset = 5 * day
		s.now = s.now.Add(s.clockOffset)
	}, "warning credential-expiring", []string{"expires in 3 days"}},
	"token on day 70": {func(s *scene) { s.nodeResponses["n2"].value.Credentials = s.tokenOnDay(70) }, "", nil},
	"token on day 80": {func(s *scene) { s.nodeResponses["n2"].value.Credentials = s.tokenOnDay(80) },
		"info credential-expiring", []string{"token/abc of role shop expires in 10 days"}},
	"token on day 87": {func(s *scene) { s.leader.Credentials = s.tokenOnDay(87) },
		"warning credential-expiring", []string{"Clients use token/abc, which expires in 3 days"}},
	"token on day 90": {func(s *scene) { s.nodeResponses["n2"].value.Credentials = s.tokenOnDay(90) },
		"critical credential-expiring", []string{"Requests are denied, because token/abc expired"}},
	"RBAC policy at 74 %": {func(s *scene) { s.leader.RBACPolicyPercent = 74 }, "", nil},
	"RBAC policy at 75 %": {func(s *scene) { s.leader.RBACPolicyPercent = 75 }, "info rbac-policy-nearly-full", []string{"75 % of its"}},
	"RBAC policy without a reserve": {func(s *scene) { s.leader.RBACPolicyPercent = 106 },
		"warning rbac-policy-nearly-full", []string{"reserve for revocations is in use"}},
	"unsupported commands": {func(s *scene) {
		sadd := status.UnsupportedCount{
			UnsupportedUse: status.UnsupportedUse{Command: "sadd", Reason: status.UnsupportedCommand, Role: "shop"},
			Count:          200,
		}
		s.nodeResponses["n1"].value.Unsupported = []status.UnsupportedCount{
			{UnsupportedUse: status.UnsupportedUse{Command: "select", Reason: status.UnsupportedDatabase}, Count: 1},
			sadd,
		}
		s.nodeResponses["n2"].value.Unsupported = []status.UnsupportedCount{sadd}
	}, "info unsupported-commands", []string{"for SADD from role shop and SELECT",
		"400 rejections of SADD from role shop: Holdfast lacks the command or an option. 1 rejection of SELECT"}},
	"a large collection": {func(s *scene) {
		s.nodeResponses["n1"].value.LargeCollections = status.LargeCollections{{Key: mapjson.Key{Text: "k"}, Partition: 1, Bytes: 600 << 10}}
		s.nodeResponses["n2"].value.LargeCollections = status.LargeCollections{{Key: mapjson.Key{Text: "k"}, Partition: 1, Bytes: 601 << 10}}
	}, "info large-collections", []string{"1 Redis collection exceeds", "A key in partition-1 that you may not list takes 601 KiB."}},
	"a nearly full collection": {func(s *scene) {
		s.nodeResponses["n1"].value.LargeCollections = status.LargeCollections{{Key: mapjson.Key{Text: "a"}, Partition: 1, Bytes: 600 << 10}}
		s.nodeResponses["n2"].value.LargeCollections = status.LargeCollections{{Key: mapjson.Key{Text: "b"}, Partition: 2, Bytes: 922 << 10}}
	}, "warning large-collections", []string{"has reached 90 % of the limit", "takes 922 KiB."}},
	"old locks": {func(s *scene) {
		s.stats(2).OldLocks = []status.OldLock{{Partition: 1, Home: 3, Age: mapjson.Seconds(time.Minute), LockedKeys: 2}}
	}, "warning old-locks", []string{"they wait for partition-3", "At n2, partition-1 has 2 locked keys"}},
	"old locks below min-in-sync": {func(s *scene) {
		s.kill(3, 4)
		s.stats(2).OldLocks = []status.OldLock{{Partition: 0, Home: 3, Age: mapjson.Seconds(time.Minute), LockedKeys: 2}}
	}, "critical node-down, warning old-locks", []string{"they wait for partition-0", "60 s for more in-sync replicas"}},
	"hot key": {func(s *scene) {
		s.stats(2).HotPartition = &status.HotPartition{Partition: 3, Requests: 1840, Share: 0.31}
	},
		"info hot-key", []string{"A key in partition-3 is hot", "1840 requests per second, 31 %", "Hot keys"}},

	"node of another cluster": {func(s *scene) {
		s.leader.Cluster.ForeignNodes = []mapjson.ForeignNode{{Node: "n9", ClusterID: "xyz"}}
		s.leader.Cluster.Rejected = []mapjson.RejectedProcess{{Name: "n9"}}
	}, "warning wrong-settings", []string{"n9 belongs to another cluster", "xyz", "--data-dir"}},
	"member that is rejected": {func(s *scene) {
		s.kill(4)
		s.leader.Cluster.Rejected = []mapjson.RejectedProcess{{Name: "n4", Reason: "Rejected: n3 has its address", Since: s.now}}
	}, "warning wrong-settings", []string{"reject n4", "n3 has its address.", "n4 is suspected", "3 partitions have fewer"}},
	"coordinator that is rejected": {func(s *scene) {
		s.leader.Cluster.Coordinators[2].State = "unreachable"
		s.leader.Cluster.Rejected = []mapjson.RejectedProcess{{Name: "c3", Reason: "Rejected: another --initial-cluster", Since: s.now}}
	}, "warning wrong-settings", []string{"reject c3", "--initial-cluster"}},
	"upgrade under way": {func(s *scene) {
		s.leader.Cluster.Upgrade = &mapjson.Upgrade{HighestClusterVersion: 1, Behind: []string{"c2", "n1"}}
	}, "info upgrade", nil},
	"cluster version about to be raised": {func(s *scene) {
		s.leader.Cluster.Upgrade = &mapjson.Upgrade{HighestClusterVersion: 1, RaiseAt: s.now.Add(time.Hour)}
	}, "info upgrade", nil},
	"held cluster version": {func(s *scene) { s.leader.Cluster.Upgrade = &mapjson.Upgrade{Held: true} }, "info upgrade", nil},
	"stranger that is rejected": {func(s *scene) { s.leader.Cluster.Rejected = []mapjson.RejectedProcess{{Name: "n9", Since: s.now}} },
		"info wrong-settings", nil},
	"min-in-sync rises": {func(s *scene) { s.m.Partitions[2].MinInSync = 1 },
		"info min-in-sync-pending", []string{"Min-in-sync 2 does not hold yet for 1 partition"}},
	"no spare replica": {func(s *scene) { s.setMinInSync(3) }, "info no-spare-replica", []string{"Writes stop when a node fails"}},
	"no spare replica, and a node gone": {func(s *scene) { s.setMinInSync(3); s.kill(4) },
		"critical node-down, info no-spare-replica", []string{"`min-in-sync` is 3", "3 partitions reject writes"}},
	"restore": {func(s *scene) {
		s.m.Restore = partition.Restore{Backup: "b-1", Partitions: 2, Phase: partition.RestoreWriting}
	}, "critical restoring", []string{"2 partitions of backup b-1"}},
	"backup in time": {func(s *scene) { s.backedUp(89*time.Minute, "") }, "", nil},
	"backup overdue": {func(s *scene) { s.backedUp(91*time.Minute, "") },
		"warning backup-overdue", []string{"b-1, from 91 min ago", "log of node n1"}},
	"backup seen by a server whose clock is ahead": {func(s *scene) {
		s.backedUp(91*time.Minute, "")
		s.clockOffset = 5 * day
		s.now = s.now.Add(s.clockOffset)
	}, "warning backup-overdue", []string{"b-1, from 91 min ago"}},
	"backup fails":         {func(s *scene) { s.backedUp(time.Hour, "no space") }, "warning backup-failed", []string{"n2 reports: no space", "/mnt"}},
	"new URL":              {func(s *scene) { s.changedURL() }, "", nil},
	"new URL, was overdue": {func(s *scene) { s.changedURL(backupOverdueCode) }, "warning backup-overdue", []string{"no backup yet"}},
	"new URL, was failing": {func(s *scene) { s.changedURL(backupFailedCode) }, "warning backup-overdue", []string{"no backup yet"}},
	"new interval, was overdue": {func(s *scene) {
		s.changedURL(backupOverdueCode)
		s.m.Backups.Last = partition.LastBackup{Name: "b-1", Time: s.now.Add(-9 * time.Hour).UnixMilli()}
	}, "warning backup-overdue", nil},
	"backup made, was overdue": {func(s *scene) {
		s.changedURL(backupOverdueCode)
		s.backedUp(0, "")
	}, "", nil},
	"first backup keeps failing": {func(s *scene) {
		s.changedURL(backupFailedCode)
		s.m.Backups.Failure = "no mount"
	}, "warning backup-failed", nil},
	"backup fails for long": {func(s *scene) { s.backedUp(9*time.Hour, "no space") }, "warning backup-overdue", []string{"n2 reports: no space"}},
	"changes in time":       {func(s *scene) { s.storedChanges(time.Minute - time.Second) }, "", nil},
	"changes behind":        {func(s *scene) { s.storedChanges(5 * time.Minute) }, "warning backup-behind", []string{"from 5 min ago"}},
	"changes fail":          {func(s *scene) { s.storedChanges(0).Failure = "denied" }, "warning backup-behind", []string{"denied", "/mnt"}},
	"open gap":              {func(s *scene) { s.storedChanges(0).GapFrom = 1000 }, "warning backup-gap", []string{"after 1970-01-01T00:00:01Z"}},
	"closed gap":            {func(s *scene) { s.storedChanges(0).GapTo = s.now.UnixMilli() }, "info backup-gap", []string{"No recovery point between"}},
	"too few nodes": {func(s *scene) { s.m.Settings.ReplicationFactor = 5 },
		"warning under-replicated", []string{"4 active nodes for 5 replicas",
			"4 partitions have fewer than 5 replicas in sync. ", "Add a node"}},
	"insecure": {func(s *scene) { s.local.Cluster.Security = mapjson.SecurityLoopback },
		"info insecure", []string{"c1, c2, n1, n2, n3 and n4 were started with `--insecure`"}},

	"corrupt replica": {func(s *scene) {
		s.node(3).CorruptReplicas = []partition.ID{1}
		s.happened(time.Minute, mapjson.Event{Subject: "n3", Code: "corrupt-replica"})
	}, "warning corrupt-replica", []string{"n3 has 1 corrupt replica: partition-1", "memory of n3 on 10.0.0.3"}},
	"all replicas corrupt": {func(s *scene) {
		for _, n := range []int{1, 3, 4} {
			s.node(n).CorruptReplicas = []partition.ID{1}
		}
	}, "critical corrupt-replica", []string{"1 partition has no intact replica: partition-1", "`holdfast recover salvage`"}},
	"damaged primary beside eligible replicas": {func(s *scene) {
		p := &s.m.Partitions[0]
		p.Eligible = p.Replicas[1:]
		p.Replicas = p.Replicas[:1]
		s.node(2).CorruptReplicas = []partition.ID{0}
	}, "critical corrupt-replica", []string{"1 partition serves nothing"}},
	"restarted primary without another replica": {func(s *scene) {
		p := &s.m.Partitions[0]
		p.Eligible = p.Replicas[1:]
		p.Replicas = p.Replicas[:1]
		s.node(2).UnverifiedReplicas = []partition.ID{0}
	}, "critical unverified-replica", []string{"Node n2 has restarted, and waits", "partition-0", "`holdfast recover partition --all --allow-data-loss`"}},
	"node that returns with lost writes": {func(s *scene) {
		s.stats(2).PreservedReplicas = partition.MaxPartitions
	}, "warning preserved-replica", []string{"Node n2 is back with writes", "384 replicas are preserved",
		"`holdfast quarantine list`", "`holdfast recover salvage`"}},
	"corrupt replica that was replaced": {func(s *scene) {
		s.happened(corruptionRetention, mapjson.Event{Subject: "n2", Code: "corrupt-replica"})
		s.happened(5*time.Minute, mapjson.Event{Subject: "n3", Code: "corrupt-replica", Partitions: []partition.ID{1}})
	}, "info corrupt-replica", []string{"Node n3 had corrupt data", "5 min ago, in partition-1", "`holdfast quarantine list --server 10.0.0.3:7070`"}},

	"saturated disks": {func(s *scene) {
		s.stats(1).DiskSaturation = status.DiskSaturation{Reads: 0.4, Writes: 0.4}
		s.stats(2).DiskSaturation.Reads = 0.9
		s.stats(3).DiskSaturation.Writes = 0.6
	}, "warning disk-saturated", []string{"n2 and n3 are limited", "page cache queue 90 %", "flushes 60 %", "memory", "IOPS", "add nodes"}},
	"slower disk": {func(s *scene) { s.setSyncTimes(2, 42, 3) },
		"info slower-disk", []string{"The disk of node n2 is slower", "42 ms at n2", "other nodes it takes 2 ms", "n2 on 10.0.0.2", "`iostat -x 1`"}},
	"disks that differ by little": {func(s *scene) { s.setSyncTimes(1, 9, 1) }, "", nil},
	"equally busy disks":          {func(s *scene) { s.setSyncTimes(40, 90, 50) }, "", nil},
	"slower disk of a slow node": {func(s *scene) {
		s.setSyncTimes(2, 2, 300)
		s.node(3).ReportedSlowBy = []partition.NodeID{"n1"}
	}, "warning slow-node", nil},
	"two slower disks": {func(s *scene) { s.setSyncTimes(30, 42, 1) }, "info slower-disk", []string{"The disks of nodes n1 and n2 are slower"}},
	"too many connections": {func(s *scene) {
		s.stats(2).Connections = 50
		s.stats(2).RejectedConnections = 7
	},
		"critical too-many-connections", []string{"n2 has too many connections", "50 of 100", "rejected 7", "sport = :7070"}},
	"too many connections for a report": {func(s *scene) { s.nodeResponses["n2"] = response[status.Report]{err: errAtLimit, at: s.now} },
		"critical too-many-connections", []string{"n2 has rejected a connection of n1"}},
	"too many connections at a coordinator": {func(s *scene) { s.coordinators["c2"] = response[CoordinatorReport]{err: errAtLimit} },
		"warning too-many-connections", []string{"Coordinator c2", "sport = :7080"}},
	"connections that were closed": {func(s *scene) { s.stats(2).RejectedConnections = 7 }, "info too-many-connections", []string{"in the last minute.\n"}},
	"many connections":             {func(s *scene) { s.stats(2).Connections = 90 }, "info too-many-connections", []string{"90 of 100"}},

	"standby":              {func(s *scene) { s.follows(time.Minute) }, "info standby", nil},
	"standby behind":       {func(s *scene) { s.follows(61 * time.Second) }, "warning standby-behind", []string{"no newer recovery point"}},
	"standby, fast source": {func(s *scene) { s.follows(-time.Hour).ReachedAt = 1 }, "warning standby-behind", nil},
	"standby fails":        {func(s *scene) { s.follows(0).Failure = "no mount" }, "warning standby-failed", []string{"no mount"}},
	"standby loads":        {func(s *scene) { s.follows(0).Progress.Point.Chain = "" }, "warning standby-loading", nil},
	"standby is promoted":  {func(s *scene) { s.follows(0).Promotion.IsRunning = true }, "warning standby-promoting", nil},
	"closed":               {func(s *scene) { s.m.Closure.IsClosed = true }, "critical closed", []string{"--cancel"}},
	"closed, so without backups": {func(s *scene) {
		s.storedChanges(time.Hour)
		s.m.Backups.Last.Time = 1
		s.m.Closure.IsClosed = true
	}, "critical closed", nil},
	"source of the standby is closed": {func(s *scene) { s.follows(0).Progress.Fence = "other/3" },
		"warning standby-source-closed", []string{"switch to cluster other."}},
	"promoted without a schedule":          {func(s *scene) { s.promoted(time.Hour) }, "warning no-backup-schedule", []string{"cluster old"}},
	"promoted without a schedule long ago": {func(s *scene) { s.promoted(8 * 24 * time.Hour) }, "info no-backup-schedule", nil},
	"promoted, first backup under way": {func(s *scene) {
		s.promoted(time.Minute)
		s.changedURL()
	}, "warning no-backup-schedule", []string{"no backup yet", "node n1"}},
	"promoted after its last backup": {func(s *scene) {
		s.promoted(time.Minute)
		s.backedUp(time.Hour, "")
	}, "warning no-backup-schedule", []string{"no backup yet"}},
	"promoted and backed up": {func(s *scene) {
		s.promoted(time.Hour)
		s.backedUp(time.Minute, "")
	}, "", nil},
}

func (s *scene) follows(lag time.Duration) *partition.Standby {
	s.m.Restore.Phase = partition.RestoreFollowing
	s.m.Standby.ReachedAt = s.now.UnixMilli()
	s.m.Standby.Progress.Point = partition.BackupPoint{Chain: "c", Time: s.now.Add(-lag).UnixMilli()}
	return &s.m.Standby
}

func (s *scene) promoted(ago time.Duration) {
	s.m.Restore.Phase = partition.RestoreComplete
	s.m.Standby.Source.ClusterID = "old"
	s.m.Standby.ReachedAt = s.now.Add(-ago).UnixMilli()
}

func (s *scene) backedUp(ago time.Duration, failure string) {
	s.m.Settings.Backup = partition.BackupSchedule{URL: "/mnt", Every: 3600}
	s.m.Backups = partition.Backups{Last: partition.LastBackup{Name: "b-1", Time: s.now.Add(-ago).UnixMilli()}, Failure: failure, FailedNode: "n2"}
}

// changedURL gives the cluster a new schedule, while the coordinators have recorded the findings with these codes.
func (s *scene) changedURL(codes ...string) {
	s.m.Settings.Backup = partition.BackupSchedule{URL: "/mnt", Every: 3600}
	s.m.Backups = partition.Backups{Since: s.now.UnixMilli()}
	for _, code := range codes {
		s.leader.Conditions = append(s.leader.Conditions, Condition{Code: code, Since: s.now.Add(-time.Hour)})
	}
}

func (s *scene) storedChanges(ago time.Duration) *partition.ContinuousBackup {
	s.backedUp(time.Hour, "")
	s.m.Settings.Backup.ChangesEvery = 10
	s.m.Backups.Continuous.Newest = s.now.Add(-ago).UnixMilli()
	return &s.m.Backups.Continuous
}

func TestFindingsSayWhatToDo(t *testing.T) {
	t.Parallel()
	runbooks := readDocument(t, "operate/runbooks.md")
	reference := readDocument(t, "reference/http-api.md")

	for name, c := range findingCases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := healthyScene()
			c.change(s)
			d := diagnose(&s.facts)

			var findings []string
			var text string
			for _, f := range d.Findings {
				findings = append(findings, fmt.Sprint(f.Severity, " ", f.Code))
				text += strings.Join([]string{f.Title, f.Detail, f.ToDo, f.Wait, f.Risk}, "\n") + "\n"

				if f.Title == "" {
					t.Errorf("%s has no title, want one", f.Code)
				}
				if f.ToDo == "" {
					t.Errorf("%s has no remedy, want one", f.Code)
				}
				if f.Nodes == nil {
					t.Errorf("%s has nil as its nodes, want a list", f.Code)
				}

				if f.Runbook == "" && f.Severity != status.Info {
					t.Errorf("%s has no runbook, want one for the severity %v", f.Code, f.Severity)
				}
				if f.Runbook != "" && !strings.Contains(runbooks, "## "+f.Runbook+"\n") {
					t.Errorf("docs/operate/runbooks.md has no heading %q", f.Runbook)
				}
				if !strings.Contains(reference, "`"+f.Code+"`") {
					t.Errorf("docs/reference/http-api.md lacks the code %s", f.Code)
				}
			}

			t.Log(text)
			if got := strings.Join(findings, ", "); got != c.findings {
				t.Errorf("got findings %q, want %q", got, c.findings)
			}
			for _, want := range c.texts {
				if !strings.Contains(text, want) {
					t.Errorf("the findings lack %q", want)
				}
			}
			if strings.Contains(text, "%!") || strings.Count(text, "`")%2 != 0 {
				t.Error("the findings have a broken format")
			}

			isDegraded := strings.Contains(c.findings, "warning") || strings.Contains(c.findings, "critical")
			if d.IsDegraded() != isDegraded || (d.Summary == "") != isDegraded {
				t.Errorf("got degraded %v and summary %q, want degraded %v", d.IsDegraded(), d.Summary, isDegraded)
			}
		})
	}
}

func TestServedLeavesOutWhatFails(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]status.Served{
		"healthy":                      {Partitions: 4, Readable: 4, Writable: 4, Replicas: 12, ReplicasInSync: 12},
		"disk full":                    {Partitions: 4, Readable: 4, Writable: 4, Replicas: 12, ReplicasInSync: 12},
		"two disks full":               {Partitions: 4, Readable: 4, Writable: 2, Replicas: 12, ReplicasInSync: 12},
		"node gone":                    {Partitions: 4, Readable: 4, Writable: 4, Replicas: 12, ReplicasInSync: 9},
		"two nodes gone":               {Partitions: 4, Readable: 4, Writable: 2, Replicas: 12, ReplicasInSync: 6},
		"no majority":                  {Partitions: 4, Readable: 4, Writable: 4, Replicas: 12, ReplicasInSync: 12},
		"no majority, and a node gone": {Partitions: 4, Readable: 1, Writable: 1, Replicas: 12, ReplicasInSync: 9},
	} {
		s := healthyScene()
		findingCases[name].change(s)
		if got := diagnose(&s.facts).Served; got != want {
			t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
	}
}

// In every scene, the conditions of the partitions agree with the counts.
func TestImpairedPartitionsAddUpToServed(t *testing.T) {
	t.Parallel()
	seen := map[status.PartitionCondition]bool{}
	for name, test := range findingCases {
		s := healthyScene()
		test.change(s)
		d := diagnose(&s.facts)

		counts := map[status.PartitionCondition]int{}
		for _, group := range d.Impaired {
			counts[group.Condition] += len(group.Partitions)
			seen[group.Condition] = true
		}
		readable := d.Served.Partitions - counts[status.Unavailable]
		if readable != d.Served.Readable || readable-counts[status.ReadOnly] != d.Served.Writable {
			t.Errorf("%s: got %+v, which contradicts %+v", name, d.Impaired, d.Served)
		}
		isClosed := slices.ContainsFunc(d.Findings, func(f status.Finding) bool {
			return f.Code == "closed" || f.Code == "restoring" || strings.HasPrefix(f.Code, "standby")
		})
		if d.Served.IsClosed != isClosed {
			t.Errorf("%s: got closed %v, want %v", name, d.Served.IsClosed, isClosed)
		}
	}
	if len(seen) != 4 {
		t.Errorf("got the conditions %v, want all four", seen)
	}
}

func TestNothingIsOverdueWithoutCoordinators(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"backup overdue", "changes behind", "standby behind"} {
		s := healthyScene()
		findingCases[name].change(s)
		s.killCoordinators()
		d := diagnose(&s.facts)

		for _, f := range d.Findings {
			if f.Severity != status.Info && f.Code != "no-leader" {
				t.Errorf("%s: got the finding %s, want only no-leader", name, f.Code)
			}
		}
		if isStale := (d.Backups != nil && d.Backups.IsStale) || (d.Standby != nil && d.Standby.IsStale); !isStale {
			t.Errorf("%s: got %+v and %+v, want one that is stale", name, d.Backups, d.Standby)
		}
	}
}

func TestStatusSaysWhyDrainIsBlocked(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*scene){
		"":                     func(*scene) {},
		"Too few active nodes": func(s *scene) { s.m.Nodes[3].Membership = partition.Draining },
		"No coordinator leads": (*scene).killCoordinators,
		"The map is frozen":    func(s *scene) { s.leader.FrozenMap = &FrozenMap{} },
	} {
		s := healthyScene()
		change(s)
		d := diagnose(&s.facts)
		if got := d.CommandsBlocked + d.Nodes[0].DrainBlocked; !strings.HasPrefix(got, want) || (got == "") != (want == "") {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// Setting min-in-sync to a number would stop it from following the replication factor.
func TestSingleReplicaAdviceLetsMinInSyncFollow(t *testing.T) {
	t.Parallel()
	for isFixed, want := range map[bool]string{
		false: "then `holdfast settings set replication-factor 3`.",
		true:  "replication-factor 3` and `holdfast settings set min-in-sync majority`.",
	} {
		settings := partition.Settings{ReplicationFactor: 1, MinInSync: 1, FixedMinInSync: isFixed}
		if got := checkSpareReplicas(&view{Map: &partition.Map{Settings: settings}})[0].ToDo; !strings.HasSuffix(got, want) {
			t.Errorf("fixed %v: got %q, want it to end with %q", isFixed, got, want)
		}
	}
}

// The command line and the console compute the ages of backups from the cluster time.
func TestStatusHasClusterTimeOnceItIsKnown(t *testing.T) {
	t.Parallel()
	s := healthyScene()
	want := s.now
	s.clockOffset = 5 * day
	s.now = s.now.Add(s.clockOffset)

	if got := diagnose(&s.facts).Cluster.Time; !got.IsZero() {
		t.Errorf("with an unconfirmed clock: got the cluster time %v, want none", got)
	}

	s.knowsTime = true
	if got := diagnose(&s.facts).Cluster.Time; !got.Equal(want) {
		t.Errorf("got the cluster time %v, want %v", got, want)
	}
}

func TestStatusMatchesOpenAPIDocument(t *testing.T) {
	t.Parallel()
	for name, value := range map[string]any{
		"Status": status.Status{}, "Finding": status.Finding{}, "Served": status.Served{}, "NodeStatus": status.Node{}, "MoveStatus": status.Move{},
		"CoordinatorReport": CoordinatorReport{}, "FrozenMap": FrozenMap{}, "CertificateExpiry": status.CertificateExpiry{},
		"UnsettledIncarnation": status.WaitingStart{},
	} {
		openapitest.CheckSchema(t, name, value)
	}
}

// tokenOnDay returns a token of 90 days that a client has just used.
func (s *scene) tokenOnDay(n time.Duration) []credential.Use {
	validity := certs.Validity{From: s.now.Add(-n * day), Until: s.now.Add((90 - n) * day)}
	return []credential.Use{{Subject: "token/abc", Role: "shop", Validity: validity, LastUsed: s.now}}
}

func readDocument(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../../../docs/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func (s *scene) setMinInSync(n int) {
	s.m.Settings.MinInSync = n
	for i := range s.m.Partitions {
		s.m.Partitions[i].MinInSync = n
	}
}

func (s *scene) setZones(zones ...string) {
	for i, zone := range zones {
		s.m.Nodes[i].Zone = zone
	}
}

func (s *scene) setRequests(rates ...float64) {
	for i, rate := range rates {
		s.m.Nodes[i].Weight = 1
		s.stats(i + 1).Requests = rate
	}
}

func (s *scene) setSyncTimes(milliseconds ...time.Duration) {
	for i, ms := range milliseconds {
		s.stats(i + 1).SyncTime = mapjson.Seconds(ms * time.Millisecond)
	}
}

func (s *scene) failRequests() {
	s.stats(2).Failures = &status.Failures{Age: mapjson.Seconds(12 * time.Second), Count: 9, Statuses: []int{504, 503}}
}

func TestFindingsKeepTheirStartsWithoutCoordinators(t *testing.T) {
	t.Parallel()
	s := healthyScene()
	s.unreachable = []partition.NodeID{"n4"}
	s.m.Rebalance.Paused = true
	want := map[string]time.Time{"node-down": s.now.Add(-time.Hour), "moves-paused": s.now, "no-leader": s.now.Add(-3 * time.Minute)}
	s.leader.Conditions = []Condition{{"node-down", "n3", s.now.Add(-day)}, {"node-down", "n4", want["node-down"]}}

	var starts findingStarts
	for range 2 {
		d := diagnose(&s.facts)
		starts.complete(d)
		for _, f := range d.Findings {
			if !f.Since.Equal(want[f.Code]) {
				t.Errorf("%s: got the start %v, want %v", f.Code, f.Since, want[f.Code])
			}
		}

		// The second diagnosis has no report of a coordinator.
		s.killCoordinators()
		s.now = s.now.Add(time.Second)
	}
}

func TestSupersededFindingContinuesItsCondition(t *testing.T) {
	t.Parallel()
	s := healthyScene()
	findingCases["failing requests with a cause"].change(s)
	s.leader.Conditions = []Condition{{Code: "node-down", Subject: "n3"}, {Code: "requests-fail"}}
	if got := findingsToRecord(&s.facts); len(got) != 1 || got[0].Code != "requests-fail" {
		t.Errorf("got %+v, want only requests-fail", got)
	}
}

func TestBlockedRequestsAreNotCalledServed(t *testing.T) {
	t.Parallel()
	for name, block := range map[string]func(*scene){
		"a link to a primary is cut":       func(s *scene) { s.node(2).UnreachableFrom = []partition.NodeID{"n3"} },
		"the coordinators wait for a node": func(s *scene) { s.node(2).State = "unknown" },
	} {
		s := healthyScene()
		s.leaveSync(3)
		for i := range s.m.Partitions {
			s.m.Partitions[i].MinInSync = 1
		}
		block(s)
		for _, f := range diagnose(&s.facts).Findings {
			if strings.Contains(f.Title, "All requests are served") {
				t.Errorf("%s: %s", name, f.Title)
			}
		}
	}
}
