package httpaccess

import "github.com/prometheus/client_golang/prometheus"

// CredentialMetric returns a gauge with the given name, which exports the result of Credentials.
func (a *Authorizer) CredentialMetric(name string) prometheus.Collector {
	const help = "Time until a token or client certificate in use expires; negative if it has expired."
	return credentialMetric{a, prometheus.NewDesc(name, help, []string{"credential", "stage"}, nil)}
}

type credentialMetric struct {
	authorizer *Authorizer
	desc       *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (m credentialMetric) Describe(out chan<- *prometheus.Desc) { out <- m.desc }

// Collect implements prometheus.Collector.
func (m credentialMetric) Collect(out chan<- prometheus.Metric) {
	for _, c := range m.authorizer.Credentials() {
		now := m.authorizer.now().UTC()
		left := c.Until.Sub(now).Seconds()
		out <- prometheus.MustNewConstMetric(m.desc, prometheus.GaugeValue, left, c.Subject, c.Urgency(now).String())
	}
}
