package admin

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
	"weak"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/ops/openapi"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/problemcode"
)

// maxKeySize is the longest key in bytes, as on the data nodes.
const maxKeySize = 1024

// cachedResponses are the responses that are expensive to compute for a large map. Their keys are weak pointers, so
// that a cache does not keep an old map in memory.
type cachedResponses struct {
	partitions httpguard.ResponseCache[weak.Pointer[partition.Map]]
	plan       httpguard.ResponseCache[planKey]
	planCount  planCount
}

func (s *Server) getPartitions(w http.ResponseWriter, _ *http.Request) {
	m := s.FSM.Map()
	body := s.responses.partitions.Get(weak.Make(m), func() []byte {
		return httpguard.MarshalJSON(mapjson.PartitionsOf(m))
	})
	writeJSON(w, json.RawMessage(body))
}

func (s *Server) getPartition(w http.ResponseWriter, r *http.Request) {
	id, err := partition.ParseID(chi.URLParam(r, "id"))
	if err != nil {
		problem(w, http.StatusBadRequest, "bad-partition", err.Error())
		return
	}

	m := s.FSM.Map()
	p, ok := m.Partition(id)
	switch {
	case !m.Placed():
		problem(w, http.StatusServiceUnavailable, problemcode.Unavailable, s.placementStatus(m))
	case !ok:
		detail := fmt.Sprintf("want a partition from 0 to %d", len(m.Partitions)-1)
		problem(w, http.StatusNotFound, "no-such-partition", detail)
	default:
		writeJSON(w, mapjson.PartitionOf(p))
	}
}

func (s *Server) getNodes(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, s.describeNodes(s.FSM.Map()))
}

// nodeStates returns a function that looks up a node's state, in the form that mapjson.NodesOf takes.
func nodeStates(health nodeHealth) func(partition.NodeID) mapjson.NodeState {
	return func(id partition.NodeID) mapjson.NodeState { return mapjson.NodeState(health[id].State.String()) }
}

// stateReasons explains the state of each node that is not live.
func stateReasons(health nodeHealth) map[partition.NodeID]mapjson.StateReason {
	reasons := map[partition.NodeID]mapjson.StateReason{}
	for id, h := range health {
		switch {
		case h.NoHeartbeat:
			reasons[id] = mapjson.StateReason{Code: mapjson.ReasonNoHeartbeat, Text: h.Reason}
		case h.SlowFsync:
			reasons[id] = mapjson.StateReason{Code: mapjson.ReasonSlowFsync, Text: h.Reason}
		case h.State != liveness.Live:
			reasons[id] = mapjson.StateReason{Text: h.Reason}
		}
	}
	return reasons
}

// describeNodes describes the nodes of a map, with the details that only the failure detector knows.
func (s *Server) describeNodes(m *partition.Map) mapjson.Nodes {
	health := s.Rebalancer.PlanState().WithoutExcusedReports(s.Detector.Health(m))
	nodes := mapjson.NodesOf(m, nodeStates(health))
	reasons := stateReasons(health)

	for i := range nodes.Nodes {
		n := &nodes.Nodes[i]
		h := health[n.ID]
		report := s.Detector.Report(&m.Nodes[i]) // both lists of nodes have the same order
		n.Reason = reasons[n.ID]
		n.CorruptReplicas = report.CorruptPartitions()
		n.DiskFree = h.FreeBytes
		n.DiskFull = h.DiskFull
		n.UnreachableFrom = h.UnreachableFrom
		n.ReportedSlowBy = h.ReportedSlowBy

		n.DivergedReplicas = slices.DeleteFunc(report.CorruptPartitions(), func(id partition.ID) bool {
			return h.Mark(id) != partition.Diverged
		})

		// After a crash, a replica is unverified until its log has been compared with another one. Such a replica
		// is listed only if it keeps its partition unavailable.
		for _, id := range h.UnverifiedReplicas {
			if c, placed := m.Partition(id); placed && liveness.AwaitsComparison(c, n.ID, health) {
				n.UnverifiedReplicas = append(n.UnverifiedReplicas, id)
				n.IntactWAL = h.IntactWAL
			}
		}
	}
	return nodes
}

func (s *Server) getCluster(w http.ResponseWriter, _ *http.Request) {
	cluster := s.describeCluster(s.FSM.Map())
	if clock := s.Commands.Clock; clock.IsConfirmed() {
		cluster.Time, cluster.IsTimeConfirmed = clock.MajorityTime()
		cluster.Time = cluster.Time.UTC()
	}
	writeJSON(w, cluster)
}

// describeCluster describes the coordinators and the cluster as a whole, in this coordinator's view.
func (s *Server) describeCluster(m *partition.Map) mapjson.Cluster {
	cluster := mapjson.ClusterOf(m, s.Member.Leader(), s.Member.Coordinators())
	for _, n := range s.Member.Discovery().ForeignCallers() {
		cluster.ForeignNodes = append(cluster.ForeignNodes, mapjson.ForeignNode(n))
	}
	cluster.Rejected = RejectedProcesses(s.FSM)
	cluster.Upgrade = describeUpgrade(m, s.FSM.Upgrade())
	cluster.Security = mapjson.SecurityOf(s.Certificates != nil, s.Insecure)
	if err := s.Member.Discovery().BootstrapBlocked(); err != nil {
		cluster.BootstrapBlocked = err.Error()
	}
	return cluster
}

// describeUpgrade returns nil unless an upgrade is under way or the cluster version is held.
func describeUpgrade(m *partition.Map, u state.Upgrade) *mapjson.Upgrade {
	out := &mapjson.Upgrade{Held: u.Held}
	out.HighestClusterVersion, out.Behind = u.Behind(m)
	if out.HighestClusterVersion == m.ClusterVersion && !u.Held {
		return nil
	}

	if at, isPlanned := u.RaiseAt(m); isPlanned {
		out.RaiseAt = time.UnixMilli(int64(at)).UTC()
	}
	return out
}

// getLocation responds with the partition that stores the key in the request's path.
func (s *Server) getLocation(w http.ResponseWriter, r *http.Request) {
	key, err := url.PathUnescape(strings.TrimPrefix(r.URL.EscapedPath(), "/v1/locate/"))
	if err != nil || key == "" || len(key) > maxKeySize {
		detail := fmt.Sprintf("want a percent-encoded key of 1 to %d bytes after /v1/locate/", maxKeySize)
		problem(w, http.StatusBadRequest, "bad-key", detail)
		return
	}

	m := s.FSM.Map()
	location, placed := mapjson.Locate(m, []byte(key))
	if !placed {
		problem(w, http.StatusServiceUnavailable, problemcode.Unavailable, s.placementStatus(m))
		return
	}
	writeJSON(w, location)
}

// placementStatus explains why the partitions have not been placed yet.
func (s *Server) placementStatus(m *partition.Map) string {
	if m.ClusterID == "" {
		return "the cluster is not created yet"
	}
	return "the first placement " + m.PlacementStatus(s.Detector.SuspectedNodes(m))
}

// getOpenAPI returns the description of the HTTP interface.
func getOpenAPI(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/yaml")
	_, _ = w.Write(openapi.Document) // a failed write cannot be reported to the client
}

// overridesJSON is the response to GET /v1/overrides.
type overridesJSON struct {
	Overrides []state.Override             `json:"overrides"`
	Unsettled []state.UnsettledIncarnation `json:"unsettled_incarnations"`
}

// getOverrides returns the recoveries that operators have made, and the incarnations that await an operator's decision.
func (s *Server) getOverrides(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, overridesJSON{Overrides: s.FSM.Overrides(), Unsettled: s.FSM.Unsettled()})
}

// getSettings returns the cluster's settings, and counts the partitions that do not comply with them yet.
func (s *Server) getSettings(w http.ResponseWriter, _ *http.Request) {
	adoptedVersion := func(n *partition.Node) uint64 { return s.Detector.Report(n).MapVersion }
	writeJSON(w, mapjson.SettingsOf(s.FSM.Map(), adoptedVersion))
}

// ownerJSON is an owned partition in the response to GET /v1/owners.
type ownerJSON struct {
	Partition   partition.ID          `json:"partition"`
	Node        partition.NodeID      `json:"node"`
	Incarnation partition.Incarnation `json:"incarnation"`
	Token       uint64                `json:"token"`
	Revoked     bool                  `json:"revoked"`
}

// getOwners returns the partitions that are exclusively owned by a server.
func (s *Server) getOwners(w http.ResponseWriter, _ *http.Request) {
	out := []ownerJSON{}
	for id, o := range s.FSM.Owners() {
		if !o.IsZero() {
			out = append(out, ownerJSON{
				Partition:   partition.ID(id),
				Node:        o.Session.Node,
				Incarnation: o.Session.Incarnation,
				Token:       o.Token,
				Revoked:     o.Revoked,
			})
		}
	}
	writeJSON(w, map[string][]ownerJSON{"owners": out})
}

// getRecoverMap returns whether the map is frozen, and previews its recovery.
func (s *Server) getRecoverMap(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, s.Commands.previewMapRecovery(nil /* lost */))
}
