// Package metrics registers the metrics of a data node with Prometheus. Counters holds the counters of
// the node itself. Storage and gateway register their own with a Registry. Counters and histograms
// belong to the process: they continue when a node stops and another one starts in the same process.
package metrics

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
)

const namespace = "holdfast"

// Registry creates and registers metrics. It puts "holdfast_" before each name. If the process
// already has a counter or histogram of that name, Registry returns it. Gauges belong to one node,
// and Close removes them. A Registry is not safe for concurrent use.
type Registry struct {
	to     prometheus.Registerer
	gauges []prometheus.Collector
	err    error
}

// NewRegistry returns a registry that registers its metrics with to. If to is nil, the metrics
// work, but are not exported.
func NewRegistry(to prometheus.Registerer) *Registry {
	if to == nil {
		to = prometheus.NewRegistry()
	}
	return &Registry{to: to}
}

// Err returns the errors of all registrations so far, or nil. The usual reason is a gauge of
// another node that was not closed.
func (r *Registry) Err() error { return r.err }

// Close removes the gauges, so that the next node in the process can register its own.
func (r *Registry) Close() {
	for _, g := range r.gauges {
		r.to.Unregister(g)
	}
	r.gauges = nil
}

// Counter returns the counter with that name.
func (r *Registry) Counter(name, help string) prometheus.Counter {
	return register(r, prometheus.NewCounter(prometheus.CounterOpts{Namespace: namespace, Name: name, Help: help}))
}

// CounterVec returns the counters with that name and these labels.
func (r *Registry) CounterVec(name, help string, labels ...string) *prometheus.CounterVec {
	opts := prometheus.CounterOpts{Namespace: namespace, Name: name, Help: help}
	return register(r, prometheus.NewCounterVec(opts, labels))
}

// Histogram returns the histogram with that name.
func (r *Registry) Histogram(name, help string, buckets []float64) prometheus.Histogram {
	opts := prometheus.HistogramOpts{Namespace: namespace, Name: name, Help: help, Buckets: buckets}
	return register(r, prometheus.NewHistogram(opts))
}

// HistogramVec returns the histograms with that name and these labels.
func (r *Registry) HistogramVec(name, help string, buckets []float64, labels ...string) *prometheus.HistogramVec {
	opts := prometheus.HistogramOpts{Namespace: namespace, Name: name, Help: help, Buckets: buckets}
	return register(r, prometheus.NewHistogramVec(opts, labels))
}

// Gauge returns a new gauge.
func (r *Registry) Gauge(name, help string) prometheus.Gauge {
	return registerGauge(r, prometheus.NewGauge(prometheus.GaugeOpts{Namespace: namespace, Name: name, Help: help}))
}

// AddGauge registers a gauge of another package, which already has its full name.
func (r *Registry) AddGauge(gauge prometheus.Collector) { registerGauge(r, gauge) }

// GaugeVec returns new gauges with these labels.
func (r *Registry) GaugeVec(name, help string, labels ...string) *prometheus.GaugeVec {
	opts := prometheus.GaugeOpts{Namespace: namespace, Name: name, Help: help}
	return registerGauge(r, prometheus.NewGaugeVec(opts, labels))
}

// GaugeFunc registers a gauge. It calls read each time that metrics are collected, on any
// goroutine.
func (r *Registry) GaugeFunc(name, help string, read func() float64) {
	registerGauge(r, prometheus.NewGaugeFunc(prometheus.GaugeOpts{Namespace: namespace, Name: name, Help: help}, read))
}

// register registers c, or returns the same collector if the process already has it.
func register[C prometheus.Collector](r *Registry, c C) C {
	err := r.to.Register(c)
	if exists, ok := errors.AsType[prometheus.AlreadyRegisteredError](err); ok {
		if existing, ok := exists.ExistingCollector.(C); ok {
			return existing
		}
	}
	r.err = errors.Join(r.err, err)
	return c
}

// registerGauge registers c until Close. If that fails, c works without being exported, and Err reports the reason.
func registerGauge[C prometheus.Collector](r *Registry, c C) C {
	if err := r.to.Register(c); err != nil {
		r.err = errors.Join(r.err, err)
		return c
	}
	r.gauges = append(r.gauges, c)
	return c
}
