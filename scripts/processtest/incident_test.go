package processtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// findingTimeout limits the wait for a finding, and for its end. Some findings last a minute longer than their cause.
const findingTimeout = 2 * time.Minute

// incident is one failure as an operator sees it: in the status and the events of n1, and in Prometheus.
// Its methods fail the test.
type incident struct {
	t          *testing.T
	cluster    *cluster.Cluster
	prometheus *prometheusServer
	code       string         // the code of the finding and of its event
	alerts     []string       // all of them must fire
	finding    status.Finding // the finding as last shown
}

// expectIncident starts Prometheus, and checks that the cluster is healthy, has no alert, and has no finding
// or event with the code.
func expectIncident(t *testing.T, c *cluster.Cluster, code string, alerts ...string) *incident {
	t.Helper()
	i := &incident{t: t, cluster: c, prometheus: startPrometheus(t, c, alerts), code: code, alerts: alerts}
	before := i.waitForStatus("the cluster is healthy", func(s *status.Status) bool { return !s.IsDegraded() })
	if slices.ContainsFunc(before.Findings, i.matches) {
		t.Fatalf("findings before the failure: %+v", before.Findings)
	}
	if events, err := i.events(); err != nil || len(events) > 0 {
		t.Fatalf("events before the failure: %+v, %v", events, err)
	}
	if firing, err := i.prometheus.firing(t); err != nil || len(firing) > 0 {
		t.Fatalf("alerts before the failure: %v, %v", firing, err)
	}
	return i
}

func (i *incident) matches(f status.Finding) bool { return f.Code == i.code }

// events returns the events with the incident's code.
func (i *incident) events() ([]mapjson.Event, error) {
	var all mapjson.Events
	err := i.cluster.Nodes[0].Get(i.t.Context(), "/v1/events", &all)
	return slices.DeleteFunc(all.Events, func(e mapjson.Event) bool { return e.Code != i.code }), err
}

// waitForStatus waits until the status meets a condition, and returns it.
func (i *incident) waitForStatus(what string, meets func(*status.Status) bool) (s status.Status) {
	i.t.Helper()
	waitUntil(i.t, findingTimeout, what, func() error {
		s = status.Status{}
		if err := i.cluster.Nodes[0].Get(i.t.Context(), "/v1/status", &s); err != nil || meets(&s) {
			return err
		}
		return fmt.Errorf("the findings are %+v", s.Findings)
	})
	return s
}

// waitForReports waits for the alerts and the finding, and logs them. The finding must name the nodes, and must have advice.
func (i *incident) waitForReports(nodes ...*cluster.Member) {
	i.t.Helper()
	for _, name := range i.alerts {
		summary := i.prometheus.waitForAlert(i.t, name, true)
		i.t.Logf("alert %s: %s", name, summary)
		if strings.Contains(summary, "<") { // Prometheus writes <no value>, or <error expanding template>
			i.t.Errorf("the summary of %s is not complete", name)
		}
	}

	s := i.waitForStatus("the status has the finding "+i.code, func(s *status.Status) bool { return slices.ContainsFunc(s.Findings, i.matches) })
	for _, f := range s.Findings {
		i.t.Logf("finding %s (%s): %s\n  %s\n  to do: %s\n  if you wait: %s\n  risk: %s", f.Code, f.Severity, f.Title, f.Detail, f.ToDo, f.Wait, f.Risk)
	}

	i.finding = s.Findings[slices.IndexFunc(s.Findings, i.matches)]
	if i.finding.Title == "" {
		i.t.Errorf("the finding %s needs a title", i.code)
	}
	if i.finding.ToDo == "" {
		i.t.Errorf("the finding %s needs a to-do", i.code)
	}
	if i.finding.Runbook == "" {
		i.t.Errorf("the finding %s needs a runbook", i.code)
	}
	for _, n := range nodes {
		if !slices.Contains(i.finding.Nodes, partition.NodeID(n.Name)) {
			i.t.Errorf("the finding names %v, want %s", i.finding.Nodes, n.Name)
		}
	}

	i.takeScreenshot()
}

// takeScreenshot saves the console's Overview, if HOLDFAST_SCREENSHOTS names a directory.
func (i *incident) takeScreenshot() {
	i.t.Helper()
	dir := os.Getenv("HOLDFAST_SCREENSHOTS")
	if dir == "" {
		return
	}
	i.t.Run("console", func(t *testing.T) { // the browser exits with this test
		page := newBrowser(t).open(i.cluster.Nodes[0].URL(), "")
		if i.prometheus.token != "" {
			page.signIn(i.prometheus.token)
		}
		advice, _, _ := strings.Cut(i.finding.ToDo, "`")
		page.waitForText("body", strings.TrimSpace(advice))
		must(t, os.WriteFile(filepath.Join(dir, i.code+".png"), runInTab(page, chromedp.FullScreenshot(100)), 0o600))
	})
}

// waitForEvent waits for an event with the incident's code, and logs it.
func (i *incident) waitForEvent() {
	i.t.Helper()
	waitUntil(i.t, findingTimeout, "an event has the code "+i.code, func() error {
		events, err := i.events()
		if len(events) == 0 {
			return fmt.Errorf("none has (%v)", err)
		}
		first := events[len(events)-1]
		i.t.Logf("event (%s, %s) of %s: %s", first.Kind, first.Severity, first.Subject, first.Text)
		return nil
	})
}

// runAdvice runs the command of the finding's to-do that begins with these words, as it is written there. The
// environment names n1 as the server. The working directory has the certificates, if the cluster has any.
func (i *incident) runAdvice(words string) (output string) {
	i.t.Helper()
	found := regexp.MustCompile("`(" + words + "[^`]*)`").FindStringSubmatch(i.finding.ToDo)
	if found == nil {
		i.t.Fatalf("the to-do has no command %q: %s", words, i.finding.ToDo)
	}
	cmd := exec.CommandContext(i.t.Context(), i.cluster.Options.Binary, strings.Fields(found[1])[1:]...)
	cmd.Env = append(os.Environ(), "HOLDFAST_SERVER="+i.cluster.Nodes[0].HTTP)
	if i.cluster.Options.Secure {
		cmd.Dir = filepath.Dir(i.cluster.ClientCerts)
	}
	out, err := cmd.CombinedOutput()
	i.t.Logf("$ %s\n%s", found[1], out)
	must(i.t, err)
	return string(out)
}

// waitForEnd waits until the finding and the alerts have ended, and the cluster is healthy.
func (i *incident) waitForEnd() {
	i.t.Helper()
	i.waitForStatus("the finding ends", func(s *status.Status) bool { return !s.IsDegraded() && !slices.ContainsFunc(s.Findings, i.matches) })
	i.waitForEndOfAlerts()
}

func (i *incident) waitForEndOfAlerts() {
	i.t.Helper()
	for _, name := range i.alerts {
		i.prometheus.waitForAlert(i.t, name, false)
	}
}
