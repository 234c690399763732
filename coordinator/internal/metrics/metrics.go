// Package metrics defines the counters of a coordinator, and registers them with Prometheus. The parts of
// the coordinator increment the counters, while package coordinator adds the gauges.
package metrics

import (
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
)

// prefix begins the name of every metric.
const prefix = "holdfast_coordinator_"

// Set contains the metrics of one coordinator. They are labelled with its ID, because several
// coordinators may run in one process.
type Set struct {
	registerer prometheus.Registerer // the application's registerer, or nil
	registry   *prometheus.Registry  // registry serves /metrics, if no gatherer is configured
	collectors []prometheus.Collector

	Heartbeats  prometheus.Counter
	Elections   prometheus.Counter
	Failovers   prometheus.Counter
	Commits     *prometheus.CounterVec
	Changes     *prometheus.CounterVec
	Moves       *prometheus.CounterVec
	Denied      *prometheus.CounterVec
	AuditErrors *prometheus.CounterVec

	ConnectionsRejected prometheus.Counter
	CommitSeconds       prometheus.Histogram
}

// New returns the counters. They are not registered yet.
func New() *Set {
	m := &Set{registry: prometheus.NewRegistry()}

	m.Heartbeats = m.counter("heartbeats_total", "Heartbeats received from nodes.")
	m.Elections = m.counter("elections_won_total", "Times this coordinator became leader.")
	m.Failovers = m.counter("failovers_total",
		"Failed nodes that this coordinator removed from their partitions as leader.")
	m.Commits = m.counterVec("commits_total", "Commands of this coordinator as leader, by outcome.", "outcome")
	m.Changes = m.counterVec("changes_total",
		"Changes of partitions committed by this coordinator as leader, by outcome.", "outcome")
	m.Moves = m.counterVec("moves_total",
		"Moves of replicas and primaries that began and ended while this coordinator led. "+
			"Cancelled moves count as ended too.", "event", "kind")

	m.Denied = m.counterVec("requests_denied_total",
		"HTTP requests denied because of their caller's permissions, by error code.", "code")
	m.AuditErrors = m.counterVec("audit_errors_total", "Lines that could not be written to the audit log.")
	m.ConnectionsRejected = m.counter("connections_rejected_total", "HTTP connections that were beyond the limit.")

	m.CommitSeconds = prometheus.NewHistogram(prometheus.HistogramOpts{
		Name:    prefix + "commit_seconds",
		Help:    "Time to commit a command.",
		Buckets: prometheus.ExponentialBuckets(0.0005, 2, 13), // 0.5 ms to 2 s
	})
	m.collectors = append(m.collectors, m.CommitSeconds)
	return m
}

// Add adds a metric of another package. Call Add before Register.
func (m *Set) Add(metric prometheus.Collector) { m.collectors = append(m.collectors, metric) }

// Register registers all metrics with the set's own registry, and with registerer unless that is nil. It fails if
// registerer already contains metrics with the same names.
func (m *Set) Register(id string, registerer prometheus.Registerer) error {
	labels := prometheus.Labels{"coordinator": id}
	if err := registerAll(prometheus.WrapRegistererWith(labels, m.registry), m.collectors); err != nil {
		return err
	}
	if registerer == nil {
		return nil
	}

	m.registerer = prometheus.WrapRegistererWith(labels, registerer)
	if err := registerAll(m.registerer, m.collectors); err != nil {
		return fmt.Errorf("register metrics: %w; another coordinator %s in this process needs a Registerer of its own",
			err, id)
	}
	return nil
}

// registerAll registers all collectors or none.
func registerAll(r prometheus.Registerer, collectors []prometheus.Collector) error {
	for i, collector := range collectors {
		if err := r.Register(collector); err != nil {
			for _, registered := range collectors[:i] {
				r.Unregister(registered)
			}
			return err
		}
	}
	return nil
}

func (m *Set) counter(name, help string) prometheus.Counter {
	collector := prometheus.NewCounter(prometheus.CounterOpts{Name: prefix + name, Help: help})
	m.collectors = append(m.collectors, collector)
	return collector
}

func (m *Set) counterVec(name, help string, labels ...string) *prometheus.CounterVec {
	collector := prometheus.NewCounterVec(prometheus.CounterOpts{Name: prefix + name, Help: help}, labels)
	m.collectors = append(m.collectors, collector)
	return collector
}

// Gauge adds a metric that is computed when it is read. Call Gauge before Register.
func (m *Set) Gauge(name, help string, value func() float64) {
	m.Add(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: prefix + name, Help: help}, value))
}

// Faults adds a gauge with two labels: the one that subject names, and "fault". When the gauge is read, find reports
// each current fault once, which becomes a series with the value 1. A healthy cluster thus exports no series, however
// large it is. Call Faults before Register.
func (m *Set) Faults(name, help, subject string, find func(report func(subject, fault string))) {
	desc := prometheus.NewDesc(prefix+name, help, []string{subject, "fault"}, nil)
	m.Add(faults{desc: desc, find: find})
}

// faults is the collector behind a gauge that Set.Faults has added.
type faults struct {
	desc *prometheus.Desc
	find func(report func(subject, fault string))
}

// Describe implements prometheus.Collector.
func (f faults) Describe(out chan<- *prometheus.Desc) { out <- f.desc }

// Collect implements prometheus.Collector.
func (f faults) Collect(out chan<- prometheus.Metric) {
	f.find(func(subject, fault string) {
		out <- prometheus.MustNewConstMetric(f.desc, prometheus.GaugeValue, 1, subject, fault)
	})
}

// Unregister removes the metrics, so that a coordinator with the same ID can start in this process.
func (m *Set) Unregister() {
	if m.registerer == nil {
		return
	}
	for _, collector := range m.collectors {
		m.registerer.Unregister(collector)
	}
}

// Gatherer returns a gatherer with these metrics only.
func (m *Set) Gatherer() prometheus.Gatherer { return m.registry }
