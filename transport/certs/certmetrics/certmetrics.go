// Package certmetrics exports Prometheus metrics about a process's certificates. It is separate from package
// certs so that applications that use the Go client, which imports certs, do not depend on Prometheus.
//
// This package is not a supported API: it may change in any release.
package certmetrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/transport/certs"
)

var (
	reloadFailed = prometheus.NewDesc("holdfast_certificate_reload_failed",
		"1 if the certificates on disk are not valid, so that older ones are in use.", nil, nil)
	rejected = prometheus.NewDesc("holdfast_certificate_rejected_total",
		"TLS handshakes that this process rejected because of the other side's certificate.", nil, nil)
	expiry = prometheus.NewDesc("holdfast_certificate_expiry_seconds",
		"Time until a certificate in use expires; negative if it has expired.",
		[]string{"file", "serial", "stage"}, nil)
	connections = prometheus.NewDesc("holdfast_certificate_connections",
		"Open TLS connections, by the certificate of this process that they use.", []string{"serial"}, nil)
)

// Collector returns the metrics of a Store.
func Collector(s *certs.Store) prometheus.Collector { return collector{s} }

type collector struct{ store *certs.Store }

// Describe implements prometheus.Collector.
func (collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{reloadFailed, rejected, expiry, connections} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (c collector) Collect(out chan<- prometheus.Metric) {
	stats := c.store.Stats()
	failed := 0.0
	if stats.ReloadFailed {
		failed = 1
	}
	out <- prometheus.MustNewConstMetric(reloadFailed, prometheus.GaugeValue, failed)
	out <- prometheus.MustNewConstMetric(rejected, prometheus.CounterValue, float64(stats.Rejected))

	for certificate, validity := range c.store.Validities() {
		out <- prometheus.MustNewConstMetric(expiry, prometheus.GaugeValue, time.Until(validity.Until).Seconds(),
			certificate.File, certificate.Serial, validity.StageAt(time.Now()).String())
	}

	for serial, n := range stats.Connections {
		out <- prometheus.MustNewConstMetric(connections, prometheus.GaugeValue, float64(n), serial)
	}
}
