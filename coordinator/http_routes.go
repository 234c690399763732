package coordinator

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"weak"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/coordinator/liveness"
	"github.com/holdfast-io/holdfast/docs"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// maxKeySize is the longest key in bytes, as on the data nodes.
const maxKeySize = 1024

func (c *Coordinator) getPartitions(w http.ResponseWriter, _ *http.Request) {
	m := c.fsm.Map()
	writeJSON(w, json.RawMessage(c.responses.partitions.Get(weak.Make(m), func() []byte { return mustMarshal(mapjson.PartitionsOf(m)) })))
}

func (c *Coordinator) getPartition(w http.ResponseWriter, r *http.Request) {
	id, err := partition.ParseID(chi.URLParam(r, "id"))
	if err != nil {
		problem(w, http.StatusBadRequest, "bad-partition", err.Error())
		return
	}
	m := c.fsm.Map()
	p, ok := m.Partition(id)
	switch {
	case !m.Placed():
		problem(w, http.StatusServiceUnavailable, "unavailable", c.placementStatus(m))
	case !ok:
		problem(w, http.StatusNotFound, "no-such-partition", fmt.Sprintf("want a partition from 0 to %d", len(m.Partitions)-1))
	default:
		writeJSON(w, mapjson.PartitionOf(p))
	}
}

func (c *Coordinator) getNodes(w http.ResponseWriter, _ *http.Request) {
	m := c.fsm.Map()
	health := c.detector.Health(m)
	nodes := mapjson.NodesOf(m, func(id partition.NodeID) string {
		if h := health[id]; h.State != liveness.Live {
			return h.State.String() + ": " + h.Reason
		}
		return liveness.Live.String()
	})
	for i := range nodes.Nodes {
		n := &nodes.Nodes[i]
		h := health[n.ID]
		report := c.detector.Report(&m.Nodes[i])
		n.CorruptReplicas, n.DiskFree, n.DiskFull = report.CorruptPartitions(), h.FreeBytes, h.DiskFull
		n.UnreachableFrom, n.ReportedSlowBy = h.UnreachableFrom, h.ReportedSlowBy
	}
	writeJSON(w, nodes)
}

func (c *Coordinator) getCluster(w http.ResponseWriter, _ *http.Request) {
	cluster := mapjson.ClusterOf(c.fsm.Map(), c.member.Leader(), c.member.Coordinators())
	cluster.ForeignNodes = c.foreignCallersJSON()
	cluster.Security = mapjson.SecurityOf(c.config.Certificates != nil, c.config.Insecure)
	if err := c.member.Discovery().BootstrapBlocked(); err != nil {
		cluster.BootstrapBlocked = err.Error()
	}
	writeJSON(w, cluster)
}

func (c *Coordinator) getLocation(w http.ResponseWriter, r *http.Request) {
	key, err := url.PathUnescape(strings.TrimPrefix(r.URL.EscapedPath(), "/v1/locate/"))
	if err != nil || key == "" || len(key) > maxKeySize {
		problem(w, http.StatusBadRequest, "bad-key", fmt.Sprintf("want a percent-encoded key of 1 to %d bytes after /v1/locate/", maxKeySize))
		return
	}
	m := c.fsm.Map()
	location, placed := mapjson.Locate(m, []byte(key))
	if !placed {
		problem(w, http.StatusServiceUnavailable, "unavailable", c.placementStatus(m))
		return
	}
	writeJSON(w, location)
}

// placementStatus returns what the first placement waits for.
func (c *Coordinator) placementStatus(m *partition.Map) string {
	if m.ClusterID == "" {
		return "the cluster is not created yet"
	}
	return "the first placement " + m.PlacementStatus(c.detector.SuspectedNodes(m))
}

// getOpenAPI returns the description of the HTTP interface.
func getOpenAPI(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/yaml")
	_, _ = w.Write(docs.OpenAPI)
}

// getOverrides returns the recoveries by operators, and the incarnations that wait for one.
func (c *Coordinator) getOverrides(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, map[string]any{"overrides": c.fsm.Overrides(), "unsettled_incarnations": c.fsm.Unsettled()})
}

func (c *Coordinator) getReady(w http.ResponseWriter, r *http.Request) {
	if err := c.member.Ready(); err != nil {
		reason := "the coordinator is not ready"
		if c.authorizer.Session(r).MayView() {
			reason = err.Error()
		}
		problem(w, http.StatusServiceUnavailable, "not-ready", reason)
		return
	}
	writeJSON(w, map[string]string{"status": "ready"})
}

// foreignCallersJSON is foreignCallers for /v1/cluster.
func (c *Coordinator) foreignCallersJSON() []mapjson.ForeignNode {
	out := []mapjson.ForeignNode{}
	for _, s := range c.member.Discovery().ForeignCallers() {
		out = append(out, mapjson.ForeignNode{Node: s.Node, ClusterID: s.ClusterID})
	}
	return out
}
