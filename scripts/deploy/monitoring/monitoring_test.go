// Package monitoring tests the alerts, the dashboard and the example configuration in this directory.
// scripts/processtest makes the alerts fire in a real Prometheus.
package monitoring

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

type rule struct {
	Alert, Expr         string
	Labels, Annotations map[string]string
}

type panel struct {
	ID                       int
	Type, Title, Description string
	GridPos                  struct{ X, Y, W, H int } `yaml:"gridPos"`
	Datasource               struct{ UID string }
	FieldConfig              struct{ Defaults struct{ Unit string } } `yaml:"fieldConfig"`
	Panels                   []panel                                  // a collapsed row has its panels here
	Targets                  []struct {
		Expr   string
		Legend string `yaml:"legendFormat"`
	}
}

type dashboard struct {
	Panels     []panel
	Templating struct {
		List []struct{ Name, Type, Query string }
	}
	Annotations struct {
		List []struct {
			Name, Expr string
			Title      string `yaml:"titleFormat"`
		}
	}
}

// decode reads a file of this directory. JSON is YAML too.
func decode[T any](t *testing.T, name string) (value T) {
	t.Helper()
	text, err := os.ReadFile(name)
	if err == nil {
		err = yaml.Unmarshal(text, &value)
	}
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return value
}

func readAlerts(t *testing.T) (rules []rule) {
	t.Helper()
	for _, group := range decode[struct{ Groups []struct{ Rules []rule } }](t, "alerts.yml").Groups {
		rules = append(rules, group.Rules...)
	}
	if len(rules) == 0 {
		t.Fatal("alerts.yml has no rules")
	}
	return rules
}

// readDashboard returns the dashboard with all panels in one list.
func readDashboard(t *testing.T) dashboard {
	t.Helper()
	d := decode[dashboard](t, "dashboard.json")
	for _, p := range d.Panels {
		d.Panels = append(d.Panels, p.Panels...)
	}
	if len(d.Panels) == 0 {
		t.Fatal("dashboard.json has no panels")
	}
	return d
}

// promtool runs that tool, and skips the test without it.
func promtool(t *testing.T, args ...string) {
	t.Helper()
	if _, err := exec.LookPath("promtool"); err != nil {
		t.Skip("it needs promtool")
	}
	if out, err := exec.CommandContext(t.Context(), "promtool", args...).CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

func TestPromtoolAcceptsFiles(t *testing.T) {
	t.Parallel()
	promtool(t, "check", "config", "--syntax-only", "prometheus.yml")
	promtool(t, "check", "rules", "--lint-fatal", "alerts.yml")
	promtool(t, "test", "rules", "alerts_test.yml")
}

// promtool parses expressions only as part of rules.
func TestPromtoolParsesDashboard(t *testing.T) {
	t.Parallel()
	var rules []map[string]string
	for i, e := range dashboardExpressions(t) {
		rules = append(rules, map[string]string{"record": fmt.Sprint("expression_", i), "expr": strings.ReplaceAll(e.query, "$__rate_interval", "1m")})
	}

	path := filepath.Join(t.TempDir(), "dashboard.yml")
	text, err := yaml.Marshal(map[string]any{"groups": []any{map[string]any{"name": "dashboard", "rules": rules}}})
	if err == nil {
		err = os.WriteFile(path, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}

	promtool(t, "check", "rules", path)
}

// scripts/check/documents checks that the runbooks have these headings.
func TestAlertsAreComplete(t *testing.T) {
	t.Parallel()
	tests, err := os.ReadFile("alerts_test.yml")
	if err != nil {
		t.Fatal(err)
	}

	for _, r := range readAlerts(t) {
		if !slices.Contains([]string{"critical", "warning", "info"}, r.Labels["severity"]) {
			t.Errorf("%s has the severity %q, want critical, warning or info", r.Alert, r.Labels["severity"])
		}
		if r.Annotations["summary"] == "" || r.Annotations["description"] == "" {
			t.Errorf("%s needs a summary and a description", r.Alert)
		}
		if !strings.HasPrefix(r.Annotations["runbook_url"], "https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#") {
			t.Errorf("%s does not link to a part of docs/operate/runbooks.md", r.Alert)
		}
		if !strings.Contains(string(tests), fmt.Sprintf("alertname=%q", r.Alert)) {
			t.Errorf("no test in alerts_test.yml makes %s fire", r.Alert)
		}
	}
}

func TestPanelsAreComplete(t *testing.T) {
	t.Parallel()
	if text, err := os.ReadFile("dashboard.json"); err != nil || !json.Valid(text) {
		t.Fatalf("dashboard.json is not JSON (%v)", err)
	}
	panels := readDashboard(t).Panels
	for i, p := range panels {
		if p.Type != "row" {
			if p.Description == "" {
				t.Errorf("panel %q needs a description", p.Title)
			}
			if p.FieldConfig.Defaults.Unit == "" {
				t.Errorf("panel %q needs a unit", p.Title)
			}
			if p.Datasource.UID != "${datasource}" {
				t.Errorf("panel %q has the data source %q, want ${datasource}", p.Title, p.Datasource.UID)
			}
			if len(p.Targets) == 0 {
				t.Errorf("panel %q needs a query", p.Title)
			}
		}

		for _, other := range panels[:i] {
			a, b := p.GridPos, other.GridPos
			if p.ID == other.ID || (a.X < b.X+b.W && b.X < a.X+a.W && a.Y < b.Y+b.H && b.Y < a.Y+a.H) {
				t.Errorf("the panels %q and %q have the same ID, or overlap", p.Title, other.Title)
			}
		}
	}
}
