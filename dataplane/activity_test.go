package dataplane

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

func (c *testCluster) report(id partition.NodeID) (r status.Report) {
	c.t.Helper()
	_, body := c.request(c.node(id), http.MethodGet, "/v1/report?with=traffic", nil)
	if err := json.Unmarshal([]byte(body), &r); err != nil {
		c.t.Fatal(err)
	}
	return r
}

func TestRestartKeepsTraffic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1)
		path := filepath.Join(c.dirs["n1"], trafficFile)

		c.putAll(0, 5, "n1")
		<-time.After(status.TrafficStep + time.Second)
		before := c.report("n1").Traffic
		if _, err := os.Stat(path); err != nil {
			t.Errorf("a crash would lose the traffic: %v", err)
		}

		c.putAll(0, 3, "n1")
		c.stop("n1")
		c.start("n1")
		<-time.After(status.TrafficStep)

		after := c.report("n1").Traffic
		if after.Run != before.Run {
			t.Errorf("got run %v, want %v as before the restart", after.Run, before.Run)
		}
		if want := before.Next + 1; after.Next != want {
			t.Errorf("got next step %d, want %d", after.Next, want)
		}
		if len(after.Steps) != 2 {
			t.Fatalf("got steps %+v, want 2", after.Steps)
		}
		if after.Steps[0] != before.Steps[0] {
			t.Errorf("got first step %+v, want %+v as before the restart", after.Steps[0], before.Steps[0])
		}
		if got := after.Steps[1].Writes; got != 3 {
			t.Errorf("got %v writes in the second step, want 3", got)
		}

		c.stop("n1")
		if err := os.Truncate(path, 30); err != nil {
			t.Fatal(err)
		}
		c.start("n1")
		if got := c.report("n1").Traffic; got.Run == before.Run || len(got.Steps) > 0 {
			t.Errorf("with a damaged file: got %+v, want a new run", got)
		}
	})
}

func TestReportHasFailingRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1)
		c.stop("n2")
		c.stop("n3")

		for _, step := range []struct {
			method, path, body string
			timeout            time.Duration
			want               bool
		}{
			{http.MethodPut, "/v1/kv/k", "v", 200 * time.Millisecond, false}, // the client cancels
			{http.MethodPut, "/v1/kv/k?timeout=1s", "v", time.Minute, true},
			{http.MethodPost, "/v1/batch?timeout=1s", `{"operations":[{"op":"put","key":"k","value":"v"}]}`, time.Minute, true},
		} {
			<-time.After(15 * time.Second)

			client := *c.client
			client.Timeout = step.timeout
			for began := time.Now(); time.Since(began) < 10*time.Second; <-time.After(time.Second) {
				r, _ := http.NewRequest(step.method, "http://"+c.node("n1").HTTPAddr()+step.path, strings.NewReader(step.body))
				r.Header.Set("Content-Type", "application/json")
				if response, err := client.Do(r); err == nil {
					response.Body.Close()
				}
			}

			if got := c.report("n1").Stats.Failures; (got != nil) != step.want {
				t.Errorf("%+v: got the failures %+v", step, got)
			}
		}
	})
}

func TestOnePipeliningConnectionMakesKeyHot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 1, func(c *Config) { c.RedisAddr = "127.0.0.1:0" })
		c.putAll(0, 1, "n1")
		conn, err := memnet.DialHTTP(t.Context(), "tcp", c.node("n1").RedisAddr())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()

		for range 40 {
			io.WriteString(conn, strings.Repeat("*2\r\n$3\r\nGET\r\n$1\r\nx\r\n", 100))
			io.CopyN(io.Discard, conn, 100*int64(len("$-1\r\n")))
		}
		<-time.After(status.TrafficStep)
		if r := c.report("n1"); r.Stats.HotPartition == nil || r.Settings["redis-addr"] != "set" {
			t.Errorf("got %+v, want a hot key, and the node's settings", r)
		}
	})
}
