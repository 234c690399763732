package processtest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// prometheusServer is a real Prometheus that scrapes a cluster. It exits with the test.
type prometheusServer struct {
	*cluster.Member
	token string // a token with the role viewer; "" without certificates
}

// startPrometheus starts Prometheus with the files in scripts/deploy/monitoring. The alerts with these names
// fire and end within seconds. It returns when Prometheus has scraped every process, and has then evaluated the alerts.
func startPrometheus(t *testing.T, c *cluster.Cluster, quickAlerts []string) *prometheusServer {
	t.Helper()
	binary, err := exec.LookPath("prometheus")
	if err != nil {
		t.Skip("needs prometheus")
	}

	addresses, err := cluster.FreeAddresses(1)
	must(t, err)
	dir := t.TempDir()
	p := &prometheusServer{Member: &cluster.Member{HTTP: addresses[0], Process: &cluster.Process{
		Name: "prometheus", Log: filepath.Join(c.Options.Dir, "logs", "prometheus.log"),
		Args: []string{
			binary, "--config.file", filepath.Join(dir, "prometheus.yml"), "--storage.tsdb.path",
			filepath.Join(dir, "data"), "--web.listen-address", addresses[0],
		},
	}}}

	if c.Options.Secure {
		p.token = strings.TrimSpace(regexp.MustCompile(`(?m)^\S+$`).FindString(
			mustRun(t, c.Coordinators, "token", "create", "--role", "viewer", "--certs-dir", c.ClientCerts)))
		caCert, err := os.ReadFile(filepath.Join(c.ClientCerts, certs.CAFile))
		must(t, err, os.WriteFile(filepath.Join(dir, "ca.crt"), caCert, 0o600), os.WriteFile(filepath.Join(dir, "holdfast.token"), []byte(p.token+"\n"), 0o600))
	}

	writeScrapeConfiguration(t, dir, c)
	writeAlerts(t, dir, quickAlerts)
	must(t, p.Start())
	t.Cleanup(func() { p.Stop(10 * time.Second) })

	// Three scrapes take longer than the shortened "for" of an alert.
	scraped := fmt.Sprintf("count(sum_over_time(up[1m]) >= 3) == %d", len(c.Members()))
	waitUntil(t, time.Minute, "Prometheus scrapes all processes", func() error {
		var response struct {
			Data struct{ Result []json.RawMessage }
		}
		if err := p.Get(t.Context(), "/api/v1/query?query="+url.QueryEscape(scraped), &response); err != nil || len(response.Data.Result) > 0 {
			return err
		}
		targets, _ := p.Do(t.Context(), http.MethodGet, "/api/v1/targets", "")
		return fmt.Errorf("its targets: %+v", targets)
	})
	return p
}

// copyMonitoringFile decodes a file of scripts/deploy/monitoring, lets change edit it, and writes it to dir.
func copyMonitoringFile[T any](t *testing.T, dir, name string, change func(*T)) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "deploy", "monitoring", name))
	var content T
	must(t, err, yaml.Unmarshal(text, &content))
	change(&content)
	text, err = yaml.Marshal(content)
	must(t, err, os.WriteFile(filepath.Join(dir, name), text, 0o600))
}

// writeScrapeConfiguration keeps the example's job that fits the cluster, and gives it the cluster's addresses.
func writeScrapeConfiguration(t *testing.T, dir string, c *cluster.Cluster) {
	t.Helper()
	type configuration struct {
		Global    map[string]string
		RuleFiles []string         `yaml:"rule_files"`
		Jobs      []map[string]any `yaml:"scrape_configs"`
	}
	var targets []string
	for _, m := range c.Members() {
		targets = append(targets, m.HTTP)
	}
	copyMonitoringFile(t, dir, "prometheus.yml", func(example *configuration) {
		example.Global = map[string]string{"scrape_interval": "2s", "evaluation_interval": "2s"}
		example.Jobs = slices.DeleteFunc(example.Jobs, func(job map[string]any) bool { return (job["scheme"] == "https") != c.Options.Secure })
		example.Jobs[0]["static_configs"] = []any{map[string]any{"targets": targets}}
	})
}

var promQLRange = regexp.MustCompile(`\[\d+[mh]\]`)

// writeAlerts copies the alerts. It shortens the ranges and the "for" of those that are named, and changes nothing else.
func writeAlerts(t *testing.T, dir string, quick []string) {
	t.Helper()
	type file struct {
		Groups []struct {
			Name  string
			Rules []map[string]any
		}
	}

	copyMonitoringFile(t, dir, "alerts.yml", func(alerts *file) {
		for _, group := range alerts.Groups {
			for _, rule := range group.Rules {
				if !slices.Contains(quick, rule["alert"].(string)) {
					continue
				}
				rule["expr"] = promQLRange.ReplaceAllString(rule["expr"].(string), "[30s]")
				if rule["for"] != nil {
					rule["for"] = "2s"
				}
			}
		}
	})
}

// firing returns the summary of each alert that fires, by the alert's name.
func (p *prometheusServer) firing(t *testing.T) (map[string]string, error) {
	var response struct {
		Data struct {
			Alerts []struct {
				State               string
				Labels, Annotations map[string]string
			}
		}
	}
	err := p.Get(t.Context(), "/api/v1/alerts", &response)
	summaries := map[string]string{}
	for _, a := range response.Data.Alerts {
		if a.State == "firing" {
			summaries[a.Labels["alertname"]] = a.Annotations["summary"]
		}
	}
	return summaries, err
}

// waitForAlert waits until an alert fires and returns its summary, or waits until the alert has ended.
func (p *prometheusServer) waitForAlert(t *testing.T, name string, fires bool) (summary string) {
	t.Helper()
	waitUntil(t, findingTimeout, fmt.Sprintf("%s fires: %t", name, fires), func() error {
		firing, err := p.firing(t)
		if summary = firing[name]; err == nil && (summary != "") != fires {
			return fmt.Errorf("these alerts fire: %v", firing)
		}
		return err
	})
	return summary
}
