package metrics

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

func valueOf(t *testing.T, c prometheus.Metric) float64 {
	t.Helper()
	var m dto.Metric
	if err := c.Write(&m); err != nil {
		t.Fatal(err)
	}
	return m.GetCounter().GetValue()
}

// A node stops, and another one starts in the same process.
func TestCountersContinueAcrossNodes(t *testing.T) {
	t.Parallel()
	process := prometheus.NewRegistry()
	labelled := prometheus.WrapRegistererWith(prometheus.Labels{"node": "n1"}, process)

	first := NewRegistry(labelled)
	first.Counter("writes_total", "Writes.").Add(3)
	first.CounterVec("reads_total", "Reads.", "kind").WithLabelValues("stale").Add(2)
	first.GaugeFunc("keys", "Keys.", func() float64 { return 1 })
	other := NewRegistry(labelled)
	other.GaugeFunc("keys", "Keys.", func() float64 { return 9 })
	if other.Err() == nil {
		t.Error("same gauge registered by two running nodes: got no error")
	}
	first.Close()

	second := NewRegistry(labelled)
	writes := second.Counter("writes_total", "Writes.")
	writes.Inc()
	reads := second.CounterVec("reads_total", "Reads.", "kind")
	reads.WithLabelValues("stale").Inc()
	second.GaugeFunc("keys", "Keys.", func() float64 { return 5 })
	if err := second.Err(); err != nil {
		t.Fatal(err)
	}

	if got := valueOf(t, writes); got != 4 {
		t.Errorf("counter: got %v, want 4", got)
	}
	if got := valueOf(t, reads.WithLabelValues("stale")); got != 3 {
		t.Errorf("counter with a label: got %v, want 3", got)
	}

	families, err := process.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == "holdfast_keys" && f.GetMetric()[0].GetGauge().GetValue() != 5 {
			t.Errorf("gauge: got %v, want 5, from the second node", f)
		}
	}
	if len(families) != 3 {
		t.Errorf("got %d metrics, want 3", len(families))
	}
}
