package main

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/dataplane/metrics"
)

// stoppedCluster returns a cluster that was never started.
func stoppedCluster(t *testing.T) *cluster {
	t.Helper()
	c, err := newCluster(newPlan(1, time.Second), t.TempDir(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// A comparison that found a difference is an error, and so is a quarantined copy. Both count for
// a node that has restarted since.
func TestDifferentReplicasAreReported(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		metric, label string
		restarted     bool
		want          string
	}{
		"difference":                  {metric: hashChecksMetric, label: "different", want: "1 comparisons found a difference"},
		"difference before a restart": {metric: hashChecksMetric, label: "different", restarted: true, want: "1 comparisons found a difference"},
		"quarantined copy":            {metric: quarantinedMetric, want: "1 copies were quarantined"},
		"too few comparisons":         {metric: hashChecksMetric, label: "equal", want: "0 comparisons, want"},
		"other metrics":               {metric: "other_total", want: "0 comparisons, want"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := stoppedCluster(t)
			n := c.nodes[1]
			n.metrics = prometheus.NewRegistry()
			counter := prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: "holdfast", Name: test.metric}, []string{"result"})
			n.metrics.MustRegister(counter) //nolint:forbidigo // the registry is this test's
			counter.WithLabelValues(test.label).Inc()
			if test.restarted {
				n.saveHashes()
			}
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			if err := c.waitEqualHashes(ctx); err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("error %v, want %q in it", err, test.want)
			}
		})
	}
}

// A node that ends is a problem, unless the rig has ended it.
func TestUnexpectedExitIsReported(t *testing.T) {
	t.Parallel()
	c := stoppedCluster(t)
	failure := errors.New("disk failed")
	c.nodes[0].failed(failure)
	c.nodes[1].expectExit()
	c.nodes[1].failed(failure)
	if len(c.problems) != 1 || !errors.Is(c.problems[0], failure) || !strings.Contains(c.problems[0].Error(), "n1") {
		t.Errorf("problems %v, want one of n1", c.problems)
	}
}

// The names of the metrics are those of a data node. Otherwise the rig would never notice a
// difference.
func TestMetricsExist(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewRegistry()
	metrics.NewCounters(metrics.NewRegistry(registry), nil)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]bool{}
	for _, f := range families {
		names[f.GetName()] = true
	}
	for _, name := range []string{hashChecksMetric, quarantinedMetric} {
		if !names["holdfast_"+name] {
			t.Errorf("a data node has no metric holdfast_%s", name)
		}
	}
}
