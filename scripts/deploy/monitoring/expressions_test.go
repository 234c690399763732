package monitoring

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/ops/metricstest"
)

// expression is a PromQL query, and the texts that show its labels.
type expression struct{ where, query, texts string }

var labelValues = regexp.MustCompile(`^label_values\((.*), (\w+)\)$`)

// dashboardExpressions returns the queries of all panels, annotations and variables.
func dashboardExpressions(t *testing.T) (all []expression) {
	t.Helper()
	d := readDashboard(t)
	for _, p := range d.Panels {
		for _, target := range p.Targets {
			all = append(all, expression{"panel " + p.Title, target.Expr, target.Legend})
		}
	}
	for _, a := range d.Annotations.List {
		all = append(all, expression{"annotation " + a.Name, a.Expr, a.Title})
	}
	for _, v := range d.Templating.List {
		if v.Type == "query" {
			all = append(all, expression{"variable " + v.Name, labelValues.ReplaceAllString(v.Query, "count by ($2) ($1)"), ""})
		}
	}
	return all
}

// labels has the fixed values of each label, or nil for a label without fixed values.
type labels = map[string][]string

// knownSeries returns the labels of each series that Prometheus has of a cluster. TestMetricsMatchDocument
// shows that running servers have exactly the metrics of the document.
func knownSeries(t *testing.T) map[string]labels {
	t.Helper()
	series := map[string]labels{}
	add := func(name string, own labels, more ...string) {
		series[name] = labels{"job": nil, "instance": nil}
		maps.Copy(series[name], own)
		for _, label := range more {
			series[name][label] = nil
		}
	}

	add("up", nil)
	add("ALERTS", labels{"alertstate": {"pending", "firing"}}, "alertname")
	for name, m := range metricstest.Read(t, "../../../docs/reference/metrics.md") {
		if m.Type != "histogram" {
			add(name, m.Labels)
			continue
		}
		add(name+"_bucket", m.Labels, "le")
		add(name+"_sum", m.Labels)
		add(name+"_count", m.Labels)
	}
	return series
}

var (
	grouping = regexp.MustCompile(`\b(?:by|without|on|ignoring|group_left|group_right) ?\(([^)]*)\)`)
	// A term is a range, a number, a function, or a name with or without matchers.
	term      = regexp.MustCompile(`\[[^\]]*\]|\d[\w.]*|\w+ *\(|(\w+)(?:\{([^}]*)\})?|(\{)`)
	matcher   = regexp.MustCompile(`(\w+) *(?:=~|!~|!=|=) *"([^"]*)"`)
	shown     = regexp.MustCompile(`\{\{(\w+)\}\}|\$labels\.(\w+)`)
	word      = regexp.MustCompile(`\w+`)
	operators = []string{"and", "or", "unless", "bool", "offset"}
)

// unknownNames returns the metrics, labels and values of an expression that no series has.
func unknownNames(e expression, series map[string]labels) (unknown []string) {
	available := labels{} // the labels of the expression's metrics
	for _, found := range term.FindAllStringSubmatch(grouping.ReplaceAllString(e.query, ""), -1) {
		name := found[1]
		switch has, exists := series[name]; {
		case found[3] != "":
			unknown = append(unknown, "a selector without a name")
		case name == "" || slices.Contains(operators, name):
		case !exists:
			unknown = append(unknown, "the metric "+name)
		default:
			maps.Copy(available, has)
			unknown = append(unknown, unknownMatchers(name, found[2], has)...)
		}
	}

	var used []string
	for _, found := range grouping.FindAllStringSubmatch(e.query, -1) {
		used = append(used, word.FindAllString(found[1], -1)...)
	}
	for _, found := range shown.FindAllStringSubmatch(e.texts, -1) {
		used = append(used, found[1]+found[2])
	}

	for _, label := range used {
		if _, exists := available[label]; !exists {
			unknown = append(unknown, "the label "+label)
		}
	}
	return unknown
}

func unknownMatchers(metric, matchers string, has labels) (unknown []string) {
	for _, found := range matcher.FindAllStringSubmatch(matchers, -1) {
		values, exists := has[found[1]]
		if !exists {
			unknown = append(unknown, fmt.Sprintf("the label %s of %s", found[1], metric))
		}
		for value := range strings.SplitSeq(found[2], "|") {
			if values != nil && !slices.Contains(values, value) {
				unknown = append(unknown, fmt.Sprintf("the %s %s of %s", found[1], value, metric))
			}
		}
	}
	return unknown
}

func TestExpressionsUseMetricsOfServers(t *testing.T) {
	t.Parallel()
	series := knownSeries(t)
	expressions := dashboardExpressions(t)
	for _, r := range readAlerts(t) {
		expressions = append(expressions, expression{"alert " + r.Alert, r.Expr, r.Annotations["summary"] + r.Annotations["description"]})
	}
	for _, e := range expressions {
		for _, name := range unknownNames(e, series) {
			t.Errorf("%s uses %s, which the servers do not have", e.where, name)
		}
	}
}

func TestUnknownNamesAreFound(t *testing.T) {
	t.Parallel()
	series := knownSeries(t)
	for e, want := range map[expression]string{
		{query: `sum by (route) (rate(holdfast_reads_total{route=~"ttl|local"}[5m])) > 1e3 or up`}: "",
		{query: `up and on (job) rate(holdfast_writes_total[5m])`}:                                 "the metric holdfast_writes_total",
		{query: `holdfast_storage_flush_seconds`}:                                                  "the metric holdfast_storage_flush_seconds",
		{query: `{__name__="holdfast_writes_total"}`}:                                              "a selector without a name",
		{query: `holdfast_reads_total{cause="disk"}`}:                                              "the label cause of holdfast_reads_total",
		{query: `holdfast_reads_total{route=~"local|remote"}`}:                                     "the route remote of holdfast_reads_total",
		{query: `sum by (job, node) (up)`}:                                                         "the label node",
		{query: `up`, texts: "{{node}}"}:                                                           "the label node",
		{query: `up`, texts: "{{ $labels.node }} is down"}:                                         "the label node",
	} {
		if got := append(unknownNames(e, series), "")[0]; got != want {
			t.Errorf("%s %s: got %q, want %q", e.query, e.texts, got, want)
		}
	}
}
