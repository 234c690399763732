// Package metricstest reads the tables in docs/reference/metrics.md, so that tests can compare them with running
// servers, the alerts and the dashboard.
//
// This package is not a supported API: it may change in any release.
package metricstest

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// Metric is a row of the document.
type Metric struct {
	Name, Type string
	// Labels lists the values of each label. The list is nil for a label without fixed values.
	Labels map[string][]string
	// OnNodes and OnCoordinators tell which servers export the metric.
	OnNodes, OnCoordinators bool
	// AppearsLater means that a freshly started server may lack some or all of the metric's series.
	AppearsLater bool
}

// row captures the name, type, labels and meaning of a metric.
var row = regexp.MustCompile("^\\| `(?P<name>\\w+)` \\| (?P<type>counter|gauge|histogram|summary) " +
	`\|(?P<labels>[^|]*)\| (?P<meaning>[^|]+) \|$`)

// Read returns the metrics of the document at path, by name. It fails the test for a malformed row.
func Read(t testing.TB, path string) map[string]Metric {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	metrics := map[string]Metric{}
	section := ""
	for line := range strings.SplitSeq(string(text), "\n") {
		if heading, ok := strings.CutPrefix(line, "## "); ok {
			section = strings.ToLower(heading)
		}
		if !strings.HasPrefix(line, "| `") {
			continue
		}

		cells := row.FindStringSubmatch(line)
		if cells == nil {
			t.Fatalf("%s: want name, type, labels and meaning, got %s", path, line)
		}
		cell := func(column string) string { return cells[row.SubexpIndex(column)] }
		name := cell("name")
		if _, exists := metrics[name]; exists {
			t.Fatalf("%s lists %s twice", path, name)
		}

		metrics[name] = Metric{
			Name:           name,
			Type:           cell("type"),
			Labels:         parseLabels(cell("labels")),
			AppearsLater:   strings.Contains(cell("meaning"), "Appears "),
			OnNodes:        strings.Contains(section, "nodes"),
			OnCoordinators: strings.Contains(section, "coordinators"),
		}
	}
	return metrics
}

// parseLabels reads a cell such as "`addr`; `direction`: in, out".
func parseLabels(cell string) map[string][]string {
	labels := map[string][]string{}
	for label := range strings.SplitSeq(cell, ";") {
		name, values, hasValues := strings.Cut(strings.TrimSpace(label), ": ")
		name = strings.Trim(name, "`")
		if hasValues {
			labels[name] = strings.Split(values, ", ")
		} else if name != "" {
			labels[name] = nil
		}
	}
	return labels
}
