package coordinator

import (
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
)

// metrics are a coordinator's metrics. They have its ID as a label, because several coordinators may
// run in one process.
type metrics struct {
	registerer  prometheus.Registerer // nil: only registry has them
	registry    *prometheus.Registry  // for /metrics, if no gatherer is configured
	collectors  []prometheus.Collector
	heartbeats  prometheus.Counter
	elections   prometheus.Counter
	failovers   prometheus.Counter
	commits     *prometheus.CounterVec
	changes     *prometheus.CounterVec
	moves       *prometheus.CounterVec
	refused     *prometheus.CounterVec
	auditErrors *prometheus.CounterVec

	commitSeconds prometheus.Histogram
}

// newMetrics registers the metrics. It fails if the registerer has others with the same names.
func newMetrics(c *Coordinator) (*metrics, error) {
	m := &metrics{registry: prometheus.NewRegistry()}
	m.heartbeats = m.counter("heartbeats_total", "Heartbeats received from nodes.")
	m.elections = m.counter("elections_won_total", "Times this coordinator became leader.")
	m.failovers = m.counter("failovers_total", "Failed nodes that this coordinator removed from their partitions as leader.")
	m.commits = m.counterVec("commits_total", "Commands of this coordinator as leader, by outcome.", "outcome")
	m.changes = m.counterVec("changes_total", "Changes of partitions committed by this coordinator as leader, by outcome.", "outcome")
	m.moves = m.counterVec("moves_total", "Moves of replicas and primaries that began and ended while this coordinator led. Cancelled moves count as ended too.", "event", "kind")
	m.refused = m.counterVec("requests_refused_total", "HTTP requests refused because of their caller's rights, by error code.", "code")
	m.auditErrors = m.counterVec("audit_errors_total", "Lines that could not be written to the audit log.")
	m.commitSeconds = prometheus.NewHistogram(prometheus.HistogramOpts{
		Name: "holdfast_coordinator_commit_seconds", Help: "Time to commit a command.",
		Buckets: prometheus.ExponentialBuckets(0.0005, 2, 13),
	})
	m.collectors = append(m.collectors, m.commitSeconds)
	m.addGauges(c)
	labels := prometheus.Labels{"coordinator": c.config.ID}
	if err := registerAll(prometheus.WrapRegistererWith(labels, m.registry), m.collectors); err != nil {
		return nil, err
	}
	if c.config.Registerer == nil {
		return m, nil
	}
	m.registerer = prometheus.WrapRegistererWith(labels, c.config.Registerer)
	if err := registerAll(m.registerer, m.collectors); err != nil {
		return nil, fmt.Errorf("register metrics: %w; another coordinator %s in this process needs a Registerer of its own", err, c.config.ID)
	}
	return m, nil
}

// registerAll registers all collectors or none.
func registerAll(r prometheus.Registerer, collectors []prometheus.Collector) error {
	for i, v := range collectors {
		if err := r.Register(v); err != nil {
			for _, registered := range collectors[:i] {
				r.Unregister(registered)
			}
			return err
		}
	}
	return nil
}

// addGauges adds the metrics that are computed when they are read.
func (m *metrics) addGauges(c *Coordinator) {
	m.gauge("leading", "1 if this coordinator leads.", func() float64 { return boolValue(c.Leading()) })
	m.gauge("map_behind", "1 while the map is frozen, because nodes have a newer one or the coordinators were restored.",
		func() float64 { return boolValue(c.fsm.frozenMap().Since != 0) })
	m.gauge("map_version", "Version of the newest map applied here.", func() float64 { return float64(c.fsm.Map().Version) })
	m.gauge("followers", "Nodes and followers that receive the map from this coordinator.", func() float64 { return float64(c.stream.count()) })
	m.gauge("nodes", "Nodes in the map.", func() float64 { return float64(len(c.fsm.Map().Nodes)) })
	m.gauge("suspected_nodes", "Nodes in the map that this coordinator suspects.",
		func() float64 { return float64(len(c.suspectedNodes(c.fsm.Map()))) })
	m.gauge("corrupt_replicas", "Corrupt replicas in the nodes' last heartbeats.", func() float64 { return float64(c.countCorruptReplicas()) })
	m.gauge("partitions_without_primary", "Partitions without a primary.", func() float64 {
		n := 0
		for _, p := range c.fsm.Map().Partitions {
			if p.Primary == "" {
				n++
			}
		}
		return float64(n)
	})
	m.gauge("owned_partitions", "Partitions that a program owns alone.", func() float64 { return float64(len(ownersJSON(c.fsm.owners()))) })
	m.gauge("moves_underway", "Moves of replicas and primaries under way.", func() float64 { return float64(len(c.fsm.Map().Moves)) })
}

func (m *metrics) counter(name, help string) prometheus.Counter {
	v := prometheus.NewCounter(prometheus.CounterOpts{Name: "holdfast_coordinator_" + name, Help: help})
	m.collectors = append(m.collectors, v)
	return v
}

func (m *metrics) counterVec(name, help string, labels ...string) *prometheus.CounterVec {
	v := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "holdfast_coordinator_" + name, Help: help}, labels)
	m.collectors = append(m.collectors, v)
	return v
}

func (m *metrics) gauge(name, help string, value func() float64) {
	m.collectors = append(m.collectors, prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "holdfast_coordinator_" + name, Help: help}, value))
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// unregister removes the metrics, so that a coordinator with the same ID can start in this process.
func (m *metrics) unregister() {
	if m.registerer == nil {
		return
	}
	for _, v := range m.collectors {
		m.registerer.Unregister(v)
	}
}
