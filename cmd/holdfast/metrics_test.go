package main

import (
	"log/slog"
	"maps"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/cmd/internal/devcluster"
	"github.com/holdfast-io/holdfast/coordinator/ops/metricstest"
)

// docs/reference/metrics.md has exactly the metrics of a running node and of a running coordinator, both with certificates.
func TestMetricsMatchDocument(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("other systems have fewer metrics of the process")
	}

	documented := metricstest.Read(t, "../../docs/reference/metrics.md")
	node, coordinator := startWithRegistries(t)

	for kind, registry := range map[string]*prometheus.Registry{"node": node, "coordinator": coordinator} {
		served := registeredMetrics(t, registry)
		for name, want := range documented {
			got, isServed := served[name]
			switch isListed := (kind == "node" && want.OnNodes) || (kind == "coordinator" && want.OnCoordinators); {
			case isListed && isServed:
				compareMetric(t, got, want)
				delete(served, name)
			case isListed:
				t.Errorf("docs/reference/metrics.md lists %s, which a %s does not have", name, kind)
			}
		}
		for name, got := range served {
			t.Errorf("docs/reference/metrics.md does not list the %s's %s %s, with the labels %v", kind, got.Type, name, got.Labels)
		}
	}
}

// startWithRegistries starts a cluster with certificates, and returns the registries of two of its servers.
func startWithRegistries(t *testing.T) (node, coordinator *prometheus.Registry) {
	t.Helper()
	var registries []*prometheus.Registry // the coordinators start first
	startCluster(t, devcluster.Config{
		Secure: true,
		NewRegistry: func() *prometheus.Registry {
			registries = append(registries, newRegistry())
			return registries[len(registries)-1]
		},
	})
	return registries[len(registries)-1], registries[0]
}

// startCluster completes config, starts a cluster of one node, and returns the addresses of its servers.
func startCluster(t *testing.T, config devcluster.Config) *devcluster.Layout {
	t.Helper()
	config.Dir = t.TempDir()
	layout, err := devcluster.LoadLayout(config.Dir, 1, freePorts(t))
	if err != nil {
		t.Fatal(err)
	}
	if config.Secure {
		if _, err := devcluster.CreateCertificates(config.Dir, layout); err != nil {
			t.Fatal(err)
		}
	}

	config.Layout = layout
	config.DiskReserve = 1 << 20
	config.Logger = slog.New(slog.DiscardHandler)
	config.Failed = func(node string, err error) { t.Errorf("%s: %v", node, err) }
	c := devcluster.New(config)
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})

	if err := c.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	return layout
}

// A prometheus.Desc shows its name and labels only as text.
var (
	description = regexp.MustCompile(`fqName: "(\w+)".* constLabels: \{(.*)\}, variableLabels: \{(.*)\}\}`)
	labelValue  = regexp.MustCompile(`="[^"]*"`)
)

// registeredMetrics returns the metrics of a registry, with the values that their labels have now. The descriptions
// also have the metrics without a series, which /metrics does not show yet. Their names give their types.
func registeredMetrics(t *testing.T, registry *prometheus.Registry) map[string]metricstest.Metric {
	t.Helper()
	descriptions := make(chan *prometheus.Desc, 1000)
	registry.Describe(descriptions)
	close(descriptions)

	metrics := map[string]metricstest.Metric{}
	for d := range descriptions {
		parts := description.FindStringSubmatch(d.String())
		if parts == nil {
			t.Fatalf("no name and labels in %v", d)
		}
		m := metricstest.Metric{Name: parts[1], Type: "gauge", Labels: map[string][]string{}, AppearsLater: true}
		if strings.HasSuffix(m.Name, "_total") {
			m.Type = "counter"
		}
		for _, label := range strings.FieldsFunc(labelValue.ReplaceAllString(parts[2], "")+","+parts[3], func(r rune) bool { return r == ',' }) {
			m.Labels[label] = nil
		}
		metrics[m.Name] = m
	}

	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		m, isDescribed := metrics[family.GetName()]
		if !isDescribed {
			t.Fatalf("the collector of %s does not describe it", family.GetName())
		}

		m.Type = strings.ToLower(family.GetType().String())
		m.AppearsLater = false
		for _, series := range family.GetMetric() {
			for _, label := range series.GetLabel() {
				if values := m.Labels[label.GetName()]; !slices.Contains(values, label.GetValue()) {
					m.Labels[label.GetName()] = append(values, label.GetValue())
				}
			}
		}
		metrics[m.Name] = m
	}
	return metrics
}

func compareMetric(t *testing.T, got, want metricstest.Metric) {
	t.Helper()
	if got.Type != want.Type {
		t.Errorf("%s is a %s, docs/reference/metrics.md says %s", got.Name, got.Type, want.Type)
	}
	if got.AppearsLater && !want.AppearsLater {
		t.Errorf(`%s has no series yet: say in docs/reference/metrics.md when it "Appears"`, got.Name)
	}

	gotNames := slices.Sorted(maps.Keys(got.Labels))
	wantNames := slices.Sorted(maps.Keys(want.Labels))
	if !slices.Equal(gotNames, wantNames) {
		t.Errorf("%s has the labels %v, docs/reference/metrics.md lists %v", got.Name, gotNames, wantNames)
	}
	for label, listed := range want.Labels {
		has := got.Labels[label]
		isUnlisted := slices.ContainsFunc(has, func(value string) bool { return !slices.Contains(listed, value) })
		if listed != nil && (isUnlisted || (!want.AppearsLater && len(has) != len(listed))) {
			t.Errorf("the label %s of %s has the values %v, docs/reference/metrics.md lists %v", label, got.Name, has, listed)
		}
	}
}
