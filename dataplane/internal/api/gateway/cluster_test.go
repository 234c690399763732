package gateway

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
)

func TestClusterPaths(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		n := serve(t, f, Limits{})
		const partition3 = `{"id":3,"epoch":1,"primary":"n2","replicas":["n1","n2","n3"],"learners":[],"eligible":[],"min_in_sync":2}`

		for path, want := range map[string]string{
			"/v1/partitions":             `{"version":1,"partitions":[{"id":0,`,
			"/v1/partitions/3":           partition3,
			"/v1/partitions/partition-3": partition3,
			"/v1/nodes": `{"version":1,"nodes":[{"id":"n1","store_id":"0000000000000001","incarnation":1,"incarnation_id":"0000000000000000",` +
				`"zone":"","http_addr":"h:n1","peer_addr":"","state":"live","membership":"active","weight":0,"highest_cluster_version":0}`,
			"/v1/cluster":          `{"id":"c","application":"holdfast","map_version":1,"leader":"c1","coordinators":[{"id":"c1"`,
			"/v1/locate/%7Ba%7D/b": `{"key":"{a}/b","partition":`,
			"/v1/locate/%FF%FE":    `{"key_base64":"//4=","partition":`,
			"/livez":               "ok\n",
			"/startupz":            "started\n",
			"/readyz":              "ready\n",
			"/syncz":               "in sync\n",
		} {
			r := n.do("GET", path, "").want(t, 200, "")
			if !strings.HasPrefix(string(r.body), want) || r.Header.Get("Cache-Control") != "no-store" {
				t.Errorf("%s: got %s with %v\nwant %s", path, r.body, r.Header, want)
			}
			n.do("HEAD", path, "").want(t, 200, "")
		}

		n.do("GET", "/v1/partitions/8", "").want(t, 404, "no-such-partition")
		n.do("GET", "/v1/partitions/x", "").want(t, 400, "bad-partition")
		n.do("GET", "/v1/locate/", "").want(t, 400, "empty-key")
	})
}

func TestReadiness(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		f.readyError = errors.New("the node replays its WAL")
		n := serve(t, f, Limits{})
		if r := n.do("GET", "/readyz", "").want(t, 503, "not-ready"); !strings.Contains(string(r.body), "replays its WAL") {
			t.Errorf("/readyz: got %s, want the reason", r.body)
		}
		f.syncError = errors.New("3 partitions are behind")
		if r := n.do("GET", "/syncz", "").want(t, 503, "not-in-sync"); !strings.Contains(string(r.body), "3 partitions") {
			t.Errorf("/syncz: got %s, want the reason", r.body)
		}
		n.do("GET", "/livez", "").want(t, 200, "")
		n.do("GET", "/startupz", "").want(t, 200, "")
	})
}

func TestMetrics(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		n.do("PUT", "/v1/kv/a", "v").want(t, 201, "")
		n.do("GET", "/v1/kv/b", "").want(t, 404, "")

		r := n.do("GET", "/metrics", "")
		for _, want := range []string{
			`holdfast_gateway_requests_total{method="put",outcome="ok"} 1`,
			`holdfast_gateway_requests_total{method="get",outcome="key-not-found"} 1`,
			`holdfast_gateway_served_total{route="forwarded"} 2`,
			`holdfast_gateway_request_duration_seconds_count{method="put"} 1`,
			`holdfast_gateway_request_memory_bytes 0`,
		} {
			if !strings.Contains(string(r.body), want+"\n") {
				t.Errorf("/metrics does not contain %s", want)
			}
		}
	})
}

func TestNewRejectsInvalidOptions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		if _, err := New(Options{Requests: n.gateway.requests, Backend: n.fakeBackend, Registerer: n.metrics}); err == nil {
			t.Error("with metrics that are registered already: got no error")
		}
		if _, err := New(Options{Backend: n.fakeBackend}); err == nil {
			t.Error("without a service: got no error")
		}
		if _, err := New(Options{Requests: n.gateway.requests}); err == nil {
			t.Error("without a backend: got no error")
		}
	})
}
