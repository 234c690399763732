package httpguard

import (
	"crypto/tls"
	"log/slog"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/certs/certmetrics"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// After a server has loaded a new certificate, its connections close after their next response. That includes
// those of clients without a certificate.
func TestConnectionsWithOldCertificateClose(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		must := func(errs ...error) {
			t.Helper()
			for _, err := range errs {
				if err != nil {
					t.Fatal(err)
				}
			}
		}

		a, err := ca.New("shop", time.Hour)
		must(err)
		dir := t.TempDir()
		registry := prometheus.NewRegistry()
		replace := func() error {
			_, err := a.Write(dir, certs.Identity{Cluster: "shop", Role: certs.Node, Name: "n1"}, nil, time.Hour, true)
			return err
		}
		must(replace())

		store, err := certs.Open(certs.Config{Dir: dir, Cluster: "shop", Role: certs.Node})
		must(err)
		defer store.Close()
		registry.MustRegister(certmetrics.Collector(store))

		server := http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if rejection := CheckCertificate(w, r); rejection != nil {
				t.Errorf("got %v, want no rejection", rejection)
			}
		})}
		raw, err := memnet.ListenHTTP("")
		must(err)
		l := NewListener(raw, ConnLimits{MaxConns: 10}, monotonicClock(), slog.New(slog.DiscardHandler))
		o := SecureOptions{Certificates: store, Timeout: time.Minute, Logger: slog.New(slog.DiscardHandler)}
		ended := make(chan error, 1)
		go func() { ended <- Serve(&server, l, o) }()
		defer func() { server.Close(); <-ended }()

		client := http.Client{Transport: &http.Transport{DialContext: memnet.DialHTTP, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
		defer client.CloseIdleConnections()
		isLast := func() bool {
			response, err := client.Get("https://" + l.Addr().String())
			must(err, response.Body.Close())
			return response.Close
		}

		if isLast() {
			t.Error("the first connection closes after one response")
		}
		metrics, err := registry.Gather()
		must(err)
		gauges := map[string]float64{}
		for _, m := range metrics {
			gauges[m.GetName()] = m.GetMetric()[0].GetGauge().GetValue()
		}
		if got, ok := gauges["holdfast_certificate_connections"]; got != 1 {
			t.Errorf("got %v connections (gauge present: %t), want 1", got, ok)
		}

		must(replace(), store.Reload())
		tick := time.NewTicker(10 * time.Millisecond)
		defer tick.Stop()
		for began := time.Now(); !isLast(); <-tick.C {
			if time.Since(began) > 20*time.Second {
				t.Fatal("the connection with the old certificate stays open")
			}
		}
		if isLast() {
			t.Error("the next connection closes after one response")
		}
	})
}
