package processtest

import (
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// dashboardQueries returns the queries of each panel by its title, with values for Grafana's variables.
func dashboardQueries(t *testing.T) map[string][]string {
	t.Helper()
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	text, err := os.ReadFile(filepath.Join("..", "deploy", "monitoring", "dashboard.json"))
	must(t, err, json.Unmarshal(text, &dashboard))
	variables := strings.NewReplacer(`job="$job"`, `job=~"holdfast.*"`, "$instance", ".*", "$__rate_interval", "1m")
	queries := map[string][]string{}
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			queries[p.Title] = append(queries[p.Title], variables.Replace(target.Expr))
		}
	}
	return queries
}

// values returns the value of each series of a query.
func (p *prometheusServer) values(t *testing.T, query string) (values []string, err error) {
	var response struct {
		Data struct{ Result []struct{ Value [2]any } }
	}
	err = p.Get(t.Context(), "/api/v1/query?query="+url.QueryEscape(query), &response)
	for _, series := range response.Data.Result {
		values = append(values, fmt.Sprint(series.Value[1]))
	}
	return values, err
}

func TestDashboardCountsKeys(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 4, Partitions: 8})
	p := startPrometheus(t, c, nil)
	queries := dashboardQueries(t)
	expect := func(when, query, want string) {
		t.Helper()
		waitUntil(t, time.Minute, when+": "+query, func() error {
			got, err := p.values(t, query)
			if err == nil && strings.Join(got, " ") != want {
				return fmt.Errorf("got %v, want %s", got, want)
			}
			return err
		})
	}

	var puts []client.Op
	for i := range 1000 {
		puts = append(puts, client.PutOp(fmt.Sprint("k", i), []byte("v")))
	}
	_, err := newClient(t, client.Config{Timeout: time.Minute}, c.Nodes...).Batch(t.Context(), puts)
	must(t, err)

	keys := queries["Keys"][0]
	stored := queries["Stored keys"][0]
	expect("before a flush", keys, "1000")
	expect("before a flush", "sum("+stored+")", "3000")

	mustRun(t, c.Coordinators, "drain", c.Nodes[3].Name)
	expect("after a drain", "sort_desc("+stored+")", "1000 1000 1000 0")
	expect("after a drain", keys, "1000")

	dir := t.TempDir()
	runBackup(t, nil, 0, "", "init", dir)
	runBackup(t, c.Nodes, 0, "", "schedule", "set", dir)
	expect("after a backup", "count("+queries["Age of the last backup"][0]+" < 3600)", "1")

	for title, all := range queries {
		for _, query := range all {
			if _, err := p.values(t, query); err != nil {
				t.Errorf("%s: %v", title, err)
			}
		}
	}

	killAll(t, c.Nodes[0])
	expect("with a dead node", stored+" > 0", "1000 1000")
	expect("with a dead node", keys, "1000")

	mustRun(t, c.Nodes[1:], "delete", "--prefix", "k99", "--yes")
	must(t, c.Nodes[0].Start())
	expect("after a restart", stored+" > 0", "989 989 989")
	expect("after a restart", keys, "989")

	killAll(t, c.Nodes...)
	expect("without nodes", keys, "")
}
