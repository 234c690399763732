package gateway

import (
	"net/http"
	"weak"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

func (g *Gateway) getPartitions(w http.ResponseWriter, _ *http.Request) {
	m := g.requireMap(w)
	if m == nil {
		return
	}

	// The JSON is cached for each map. The key is a weak pointer, so that the cache keeps no old map in memory.
	encode := func() []byte { return httpguard.MarshalJSON(mapjson.PartitionsOf(m)) }
	writeBody(w, jsonType, g.partitionsJSON.Get(weak.Make(m), encode))
}

func (g *Gateway) getPartition(w http.ResponseWriter, r *http.Request) {
	m := g.requireMap(w)
	if m == nil {
		return
	}

	id, err := partition.ParseID(chi.URLParam(r, "id"))
	switch {
	case err != nil:
		badPartition.write(w)
	case len(m.Partitions) == 0:
		unavailable.with(g.requests.NotPlacedReason()).write(w)
	case int(id) >= len(m.Partitions):
		noSuchPartition.withf("the cluster has no %s; use 0 to %d", id, len(m.Partitions)-1).write(w)
	default:
		writeJSON(w, mapjson.PartitionOf(&m.Partitions[id]))
	}
}

func (g *Gateway) getNodes(w http.ResponseWriter, _ *http.Request) {
	if m := g.requireMap(w); m != nil {
		writeJSON(w, mapjson.NodesOf(m, g.backend.NodeState))
	}
}

func (g *Gateway) getCluster(w http.ResponseWriter, _ *http.Request) {
	if m := g.requireMap(w); m != nil {
		cluster := g.cluster(m)
		if clock := g.requests.ClusterClock; clock.IsConfirmed() {
			cluster.Time, cluster.IsTimeConfirmed = clock.MajorityTime()
			cluster.Time = cluster.Time.UTC()
		}
		writeJSON(w, cluster)
	}
}

func (g *Gateway) cluster(m *partition.Map) mapjson.Cluster {
	leader, all := g.backend.Coordinators()
	cluster := mapjson.ClusterOf(m, leader, all)
	cluster.Security = mapjson.SecurityOf(g.certificates != nil, g.insecure)
	return cluster
}

func (g *Gateway) getLocation(w http.ResponseWriter, r *http.Request) {
	key, p := parseKey(r, locatePrefix)
	if p != nil {
		p.write(w)
		return
	}

	m := g.requireMap(w)
	if m == nil {
		return
	}

	location, ok := mapjson.Locate(m, []byte(key))
	if !ok {
		unavailable.with(g.requests.NotPlacedReason()).write(w)
		return
	}
	writeJSON(w, location)
}

// requireMap returns the newest map. If there is none, or the node is fenced, requireMap responds with
// the reason and returns nil.
func (g *Gateway) requireMap(w http.ResponseWriter) *partition.Map {
	m, err := g.requests.NewestMap()
	if err != nil {
		problemOf(err).write(w)
	}
	return m
}
