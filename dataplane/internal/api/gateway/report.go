package gateway

import (
	"cmp"
	"math"
	"net/http"
	"runtime"
	runtimemetrics "runtime/metrics"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// getReport returns the node's own stats, and the parts that the parameter "with" names.
func (g *Gateway) getReport(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	report := status.Report{Node: g.backend.Self(), Stats: g.stats(), Settings: g.sharedSettings, Unsupported: g.requests.Metrics.Unsupported()}
	report.Certificates = status.ExpiryOf(g.certificates)
	report.ClockOffset = g.requests.ClusterClock.Offset().Seconds()
	report.Credentials = g.authorizer.Credentials()
	if g.storage != nil {
		report.DatabaseBytes = g.storage.DatabaseBytes()
		report.LargeCollections = g.storage.LargeCollections().VisibleTo(g.authorizer.Session(r).MayList)
	}

	run, step, _ := strings.Cut(cmp.Or(query.Get("from"), ".0"), ".")
	from, err := strconv.ParseInt(step, 10, 64)
	if err != nil {
		badParameter.with("from is not valid; use RUN.NEXT, with run and next of an earlier report's traffic").write(w)
		return
	}
	for part := range strings.SplitSeq(query.Get("with"), ",") {
		switch {
		case part == "":
		case part == "traffic" && report.Traffic == nil:
			report.Traffic = g.requests.Activity.Traffic(run, from)
		case part == "load" && report.Load == nil:
			report.Load = g.load()
		case part == "hot-keys" && report.HotKeys == nil:
			report.HotKeys = g.requests.Activity.HotKeys()
			report.HotKeys.HideNames(g.authorizer.Session(r).MayList)
		default:
			badParameter.with("the part " + quoteInput(part) + " is unknown or repeated; use with=traffic,load,hot-keys, or some of them").write(w)
			return
		}
	}
	if query.Has("from") && report.Traffic == nil {
		badParameter.with("from has no meaning without with=traffic; leave it out").write(w)
		return
	}
	writeJSON(w, report)
}

// HealthStats returns only the stats that lead to findings: of connections and hot keys. Each heartbeat
// asks for them. Reading all counters that often would take 1 % of the time of a node with 2,000 requests a second.
func (g *Gateway) HealthStats() status.Stats {
	f := status.Stats{RejectedConnections: g.requests.Activity.RejectedConnections(g.requests.Metrics.RejectedConnections()), HotPartition: g.requests.Activity.HotPartition()}
	f.Connections = g.requests.ConnLimiter.Open()
	f.MaxConnections = g.requests.ConnLimiter.Limit()
	return f
}

// stats returns all current stats. It does not wait for the disk.
func (g *Gateway) stats() status.Stats {
	f := g.HealthStats()
	f.Started = g.requests.Activity.Started().UTC().Truncate(time.Millisecond)
	f.Version = g.version
	requests, cores := g.requests.Activity.Rates()
	f.Requests = status.Round(requests)
	f.Failures = g.requests.Activity.Failures()
	f.CPUUsed = status.Round(cores)
	f.CPULimit = runtime.GOMAXPROCS(0)
	f.MemoryUsed, f.MemoryLimit = processMemory()
	if g.certificates != nil {
		f.CertificateExpires = g.certificates.Expires().UTC()
	}
	if g.diskSaturation != nil {
		f.DiskSaturation = g.diskSaturation()
	}
	if g.oldLocks != nil {
		f.OldLocks = g.oldLocks()
	}
	if g.storage != nil {
		f.DiskOwn, f.DiskUsed, f.DiskTotal = g.storage.Disk()
		f.PreservedReplicas = g.storage.PreservedReplicas()
		if took, isKnown := g.storage.SyncTime(); isKnown {
			f.SyncTime = mapjson.Seconds(max(took, time.Millisecond)) // the JSON has milliseconds, and zero means unknown
		}
		for _, size := range g.storage.ReplicaSizes() {
			if size.Bytes > f.LargestReplica.Bytes {
				f.LargestReplica = size
			}
		}
	}
	return f
}

// processMemory returns the bytes that count for the soft limit of the Go runtime, and that limit; 0 means none.
func processMemory() (used, limit int64) {
	s := []runtimemetrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}, {Name: "/gc/gomemlimit:bytes"}}
	runtimemetrics.Read(s)
	if limit = int64(s[2].Value.Uint64()); limit == math.MaxInt64 {
		limit = 0
	}
	return int64(s[0].Value.Uint64() - s[1].Value.Uint64()), limit
}

func (g *Gateway) load() *status.NodeLoad {
	nodes := 1
	if m := g.backend.Map(); m != nil {
		nodes = len(m.Nodes)
	}
	load := &status.NodeLoad{Replicas: []status.ReplicaSize{}, Rates: g.requests.Activity.PartitionRates(nodes)}
	if g.storage != nil {
		load.Replicas = append(load.Replicas, g.storage.ReplicaSizes()...)
	}
	return load
}
