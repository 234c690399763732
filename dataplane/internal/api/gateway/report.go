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

// getReport serves the node's own stats, along with the optional parts listed in the parameter "with".
func (g *Gateway) getReport(w http.ResponseWriter, r *http.Request) {
	report := g.baseReport(r)
	if p := g.addReportParts(&report, r); p != nil {
		p.write(w)
		return
	}
	writeJSON(w, report)
}

// baseReport returns a report without the optional parts.
func (g *Gateway) baseReport(r *http.Request) status.Report {
	report := status.Report{
		Node:         g.backend.Self(),
		Stats:        g.stats(),
		Settings:     g.sharedSettings,
		Unsupported:  g.requests.Metrics.Unsupported(),
		Certificates: status.ExpiryOf(g.certificates),
		ClockOffset:  g.requests.ClusterClock.Offset().Seconds(),
		Credentials:  g.authorizer.Credentials(),
		UnknownKeys:  g.authorizer.UnknownKeys(),
	}
	if g.storage != nil {
		report.DatabaseBytes = g.storage.DatabaseBytes()
		report.LargeCollections = g.storage.LargeCollections().VisibleTo(g.authorizer.Session(r).MayList)
	}
	return report
}

// addReportParts adds the optional parts that the request asks for. The parameter "from" has the form RUN.NEXT. It
// repeats two members of the traffic in an earlier report, so that this report continues where that one ended.
func (g *Gateway) addReportParts(report *status.Report, r *http.Request) *problem {
	const fromStart = ".0" // the default of "from": RUN is empty, and NEXT is 0

	query := r.URL.Query()
	run, step, _ := strings.Cut(cmp.Or(query.Get("from"), fromStart), ".")
	from, err := strconv.ParseInt(step, 10, 64)
	if err != nil {
		return badParameter.with("from is not valid; use RUN.NEXT, with run and next of an earlier report's traffic")
	}

	for part := range strings.SplitSeq(query.Get("with"), ",") {
		switch {
		case part == "":
			// Splitting an absent parameter yields one empty part.
		case part == "traffic" && report.Traffic == nil:
			report.Traffic = g.requests.Activity.Traffic(run, from)
		case part == "load" && report.Load == nil:
			report.Load = g.load()
		case part == "hot-keys" && report.HotKeys == nil:
			report.HotKeys = g.requests.Activity.HotKeys()
			report.HotKeys.HideNames(g.authorizer.Session(r).MayList)
		default:
			return badParameter.withf(
				"the part %s is unknown or repeated; use with=traffic,load,hot-keys, or some of them", quoteInput(part))
		}
	}

	if query.Has("from") && report.Traffic == nil {
		return badParameter.with("from has no meaning without with=traffic; leave it out")
	}
	return nil
}

// HealthStats returns only the stats that "holdfast status" may warn about, namely those of connections and hot keys.
// It is called for every heartbeat. Reading all counters that often would cost 1 % of the time of a node that serves
// 2,000 requests a second.
func (g *Gateway) HealthStats() status.Stats {
	return status.Stats{
		RejectedConnections: g.requests.Activity.RejectedConnections(g.requests.Metrics.RejectedConnections()),
		HotPartition:        g.requests.Activity.HotPartition(),
		Connections:         g.requests.ConnLimiter.Open(),
		MaxConnections:      g.requests.ConnLimiter.Limit(),
	}
}

// stats returns all current stats. It does not wait for the disk.
func (g *Gateway) stats() status.Stats {
	stats := g.HealthStats()
	stats.Started = g.requests.Activity.Started().UTC().Truncate(time.Millisecond)
	stats.Version = g.version
	stats.Watches, stats.MaxWatches = g.watches.count()

	requests, cores := g.requests.Activity.Rates()
	stats.Requests = status.Round(requests)
	stats.Failures = g.requests.Activity.Failures()
	stats.CPUUsed = status.Round(cores)
	stats.CPULimit = runtime.GOMAXPROCS(0)
	stats.MemoryUsed, stats.MemoryLimit = processMemory()

	if g.certificates != nil {
		stats.CertificateExpires = g.certificates.Expires().UTC()
	}
	if g.diskSaturation != nil {
		stats.DiskSaturation = g.diskSaturation()
	}
	if g.oldLocks != nil {
		stats.OldLocks = g.oldLocks()
	}
	if g.storage != nil {
		g.addStorageStats(&stats)
	}
	return stats
}

func (g *Gateway) addStorageStats(stats *status.Stats) {
	stats.DiskOwn, stats.DiskUsed, stats.DiskTotal = g.storage.Disk()
	stats.PreservedReplicas = g.storage.PreservedReplicas()
	if took, isKnown := g.storage.SyncTime(); isKnown {
		// The JSON is rounded to milliseconds, and zero would mean unknown.
		stats.SyncTime = mapjson.Seconds(max(took, time.Millisecond))
	}

	for _, size := range g.storage.ReplicaSizes() {
		if size.Bytes > stats.LargestReplica.Bytes {
			stats.LargestReplica = size
		}
	}
}

// processMemory returns the bytes that count towards the Go runtime's soft memory limit, and the limit itself,
// which is 0 if none is set.
func processMemory() (used, limit int64) {
	samples := []runtimemetrics.Sample{
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
		{Name: "/gc/gomemlimit:bytes"},
	}
	runtimemetrics.Read(samples)

	used = int64(samples[0].Value.Uint64() - samples[1].Value.Uint64())
	limit = int64(samples[2].Value.Uint64())
	if limit == math.MaxInt64 {
		limit = 0
	}
	return used, limit
}

// load returns the part "load" of a report: the sizes of this node's replicas, and the request rates of partitions.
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
