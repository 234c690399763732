package gateway

import (
	"cmp"
	"math"
	"net/http"
	runtimemetrics "runtime/metrics"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/activity"
)

// startActivity creates the recorder of the node's activity, and registers its gauges.
func (g *Gateway) startActivity() error {
	g.activity = activity.NewRecorder(activity.Config{
		Now: func() time.Duration { return time.Duration(g.backend.Now()) }, Totals: g.metrics.totals,
	})
	hot := func() *status.HotPartition { return cmp.Or(g.activity.HotPartition(), &status.HotPartition{}) }
	r := g.metrics.registry
	r.GaugeFunc("hot_key_requests_per_second", "Requests of this node's clients for a hot key; 0 while no key is hot.", func() float64 { return hot().Requests })
	r.GaugeFunc("hot_key_share", "Part of the operations of this node's clients that a hot key gets; 0 while no key is hot.", func() float64 { return hot().Share })
	r.GaugeFunc("gateway_connections", "Open connections of clients, HTTP and Redis.", func() float64 { open, _ := g.connections(); return float64(open) })
	r.GaugeFunc("gateway_max_connections", "Most connections of clients that may be open.", func() float64 { _, limit := g.connections(); return float64(limit) })
	return r.Err()
}

func (g *Gateway) connections() (open, limit int) { return g.slots.Open(), g.slots.Limit() }

// getReport returns the node's own figures, and the parts that the parameter "with" names.
func (g *Gateway) getReport(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	report := status.Report{Node: g.backend.Self(), Figures: g.figures()}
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
			report.Traffic = g.activity.Traffic(run, from)
		case part == "load" && report.Load == nil:
			report.Load = g.load()
		case part == "hot-keys" && report.HotKeys == nil:
			report.HotKeys = g.activity.HotKeys()
			report.HotKeys.HideNames(g.authorizer.Session(r).MayList)
		default:
			badParameter.with("the part " + quoteInput(part) + " is unknown or repeated; use with=traffic,load,hot-keys, or some of them").write(w)
			return
		}
	}
	writeJSON(w, report)
}

// FaultFigures returns only the figures that show faults: of connections, certificates and hot keys. Each heartbeat
// asks for them. Reading all counters that often would take 1 % of the time of a node with 2,000 requests a second.
func (g *Gateway) FaultFigures() status.Figures {
	f := status.Figures{RefusedConnections: g.activity.RefusedConnections(valueOf(g.metrics.connectionsRefused)), HotPartition: g.activity.HotPartition()}
	f.Connections, f.MaxConnections = g.connections()
	if g.certificates != nil {
		f.CertificateExpires = g.certificates.Expires().UTC()
	}
	return f
}

// figures returns all current figures. It does not wait for the disk.
func (g *Gateway) figures() status.Figures {
	f := g.FaultFigures()
	f.Started = g.activity.Started().UTC().Truncate(time.Millisecond)
	f.Version = g.version
	f.Requests = status.Round(g.activity.RequestRate())
	f.MemoryUsed, f.MemoryLimit = processMemory()
	if g.storage != nil {
		f.DiskUsed, f.DiskTotal = g.storage.Disk()
	}
	if g.backupFailure != nil {
		f.BackupFailure = g.backupFailure()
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
	load := &status.NodeLoad{Replicas: []status.ReplicaSize{}, Rates: g.activity.PartitionRates(nodes)}
	if g.storage != nil {
		load.Replicas = append(load.Replicas, g.storage.ReplicaSizes()...)
	}
	return load
}

// kindTraits says how each kind of request counts for the last hour. The latency of a kind without isTimed depends on
// what the client asks for: how long to wait, or how many keys.
var kindTraits = [kindCount]struct{ isWrite, isTimed bool }{
	kindGet: {false, true}, kindReadTransaction: {false, true}, kindReadBatch: {false, true},
	kindPut: {true, true}, kindPatch: {true, true}, kindDelete: {true, true}, kindTransaction: {true, true}, kindBatch: {true, true},
	kindDeletePrefix: {true, false},
}

// totals reads the counters and histograms of requests. Only the node that has received a request counts it.
func (m *gatewayMetrics) totals() status.Counts {
	t := status.Counts{RefusedConnections: valueOf(m.connectionsRefused)}
	for kind := range kindCount {
		served := &t.Reads
		latency := &t.ReadLatency
		if kindTraits[kind].isWrite {
			served = &t.Writes
			latency = &t.WriteLatency
		}
		if kind == kindBatch || kind == kindReadBatch {
			served = new(int64) // the operations of a served batch count instead
		}
		addOutcomes(&t, served, &m.requests[kind])
		if kindTraits[kind].isTimed {
			addBuckets(latency, m.duration[kind])
		}
	}
	addOutcomes(&t, &t.Reads, &m.batchReads)
	addOutcomes(&t, &t.Writes, &m.batchWrites)
	return t
}

// addOutcomes adds counters to c, and the requests that got an answer to served. Invalid requests do not count.
func addOutcomes(c *status.Counts, served *int64, counters *[outcomeCount]prometheus.Counter) {
	for o, sum := range [outcomeCount]*int64{
		outcomeOK: served, outcomeNotFound: served, outcomeNotModified: served, outcomePrecondition: served, outcomeTruncated: served,
		outcomeOverloaded: &c.Overloaded, outcomeUnavailable: &c.Unavailable, outcomeIndeterminate: &c.Unknown, outcomeDiskFull: &c.DiskFull,
	} {
		if sum != nil {
			*sum += valueOf(counters[o])
		}
	}
}

func addBuckets(sum *status.Buckets, h prometheus.Histogram) {
	histogram := readMetric(h).GetHistogram()
	below := uint64(0)
	for i, bucket := range histogram.GetBucket() {
		sum[i] += int64(bucket.GetCumulativeCount() - below)
		below = bucket.GetCumulativeCount()
	}
	sum[status.LatencyBounds] += int64(histogram.GetSampleCount() - below)
}

func valueOf(c prometheus.Counter) int64 { return int64(readMetric(c).GetCounter().GetValue()) }

func readMetric(m prometheus.Metric) *dto.Metric {
	var value dto.Metric
	_ = m.Write(&value) // counters and histograms return no error
	return &value
}
