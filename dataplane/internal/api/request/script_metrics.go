package request

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
)

// ScriptOutcome is how the run of a Redis script has ended.
type ScriptOutcome uint8

// These are the outcomes. docs/operate/runbooks/requests.md describes them.
const (
	ScriptOK ScriptOutcome = iota
	ScriptError
	ScriptTimeLimit
	ScriptMemoryLimit
	ScriptDeadline
	ScriptWorkerFailed
	scriptOutcomeCount
)

var scriptOutcomeNames = [scriptOutcomeCount]string{
	ScriptOK:           "ok",
	ScriptError:        "error",
	ScriptTimeLimit:    "time-limit",
	ScriptMemoryLimit:  "memory-limit",
	ScriptDeadline:     "deadline",
	ScriptWorkerFailed: "worker-failed",
}

type scriptMetrics struct {
	runs     [scriptOutcomeCount]prometheus.Counter
	duration prometheus.Histogram
}

func newScriptMetrics(r *metrics.Registry) (m scriptMetrics) {
	runs := r.CounterVec("redis_scripts_total", "Scripts that this node has run or compiled, by outcome.", "outcome")
	for o, label := range scriptOutcomeNames {
		m.runs[o] = runs.WithLabelValues(label)
	}

	buckets := prometheus.ExponentialBuckets(0.00025, 4, 7) // from 0.25 ms to about 1 s
	m.duration = r.Histogram("redis_script_duration_seconds", "Time of a script, with its wait for a worker.", buckets)
	return m
}

// CountScript counts a script that has ended.
func (m *Metrics) CountScript(o ScriptOutcome, took time.Duration) {
	m.scripts.runs[o].Inc()
	m.scripts.duration.Observe(took.Seconds())
}
