package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// server is a running server of a test.
type server struct {
	stop   context.CancelFunc
	exited chan error
}

func startServer(t *testing.T, g *coordinatortest.Group, id string) *server {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	s := &server{stop: stop, exited: make(chan error, 1)}
	listener, err := memnet.ListenHTTP("")
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		s.exited <- run(ctx, g.ClusterConfig(partition.NodeID(id)), listener, memnet.NewHTTPTransport())
	}()
	return s
}

func (s *server) end(t *testing.T) {
	t.Helper()
	s.stop()
	if err := <-s.exited; err != nil {
		t.Error(err)
	}
}

// request sends a request to a node until it succeeds.
func request(t *testing.T, g *coordinatortest.Group, id, method, path, body string) (status int, responseBody string) {
	t.Helper()
	coordinatortest.Eventually(t, method+" "+path+" at "+id, func() bool {
		n, known := g.Leader().Map().Node(partition.NodeID(id))
		if !known {
			return false
		}
		r, err := http.NewRequestWithContext(t.Context(), method, "http://"+n.Services[service]+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		response, err := memnet.NewHTTPClient().Do(r)
		if err != nil {
			return false
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		status = response.StatusCode
		responseBody = string(text)
		return err == nil && status < 500
	})
	return status, responseBody
}

// The servers restart one after another, and keep all values. If they all exit, the cache is empty.
func TestValuesOutliveServers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Application = "cache"
		g.Settings = partition.Settings{Partitions: 4, ReplicationFactor: 2, MinInSync: 1, ExpectNodes: 3, Ephemeral: true}
		g.Start()
		ids := []string{"n1", "n2", "n3"}
		servers := map[string]*server{}
		for _, id := range ids {
			servers[id] = startServer(t, g, id)
		}
		const keys = 20
		for i := range keys {
			if status, text := request(t, g, ids[i%3], http.MethodPut, fmt.Sprintf("/kv/key%d", i), fmt.Sprint(i)); status != http.StatusNoContent {
				t.Fatalf("got %d %s", status, text)
			}
		}
		for _, id := range ids {
			servers[id].end(t)
			servers[id] = startServer(t, g, id)
			request(t, g, id, http.MethodGet, "/syncz", "")
		}
		for i := range keys {
			if status, text := request(t, g, ids[i%3], http.MethodGet, fmt.Sprintf("/kv/key%d", i), ""); status != http.StatusOK || text != fmt.Sprint(i) {
				t.Errorf("key%d: got %d %q, want 200 %d", i, status, text, i)
			}
		}
		for _, id := range ids {
			servers[id].stop()
		}
		for _, id := range ids {
			servers[id].end(t)
			servers[id] = startServer(t, g, id)
		}
		for i := range keys {
			if status, text := request(t, g, ids[i%3], http.MethodGet, fmt.Sprintf("/kv/key%d", i), ""); status != http.StatusNotFound {
				t.Errorf("key%d: got %d %q after all servers had exited, want 404", i, status, text)
			}
		}
		for _, id := range ids {
			servers[id].stop()
		}
		for _, id := range ids {
			servers[id].end(t)
		}
	})
}

// A server may still have the old values of a partition that starts empty there. They must not return.
func TestValuesOfOldLineageDoNotReturn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Application = "cache"
		g.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 1, ExpectNodes: 2, Ephemeral: true}
		g.Start()
		servers := map[string]*server{"n1": startServer(t, g, "n1"), "n2": startServer(t, g, "n2")}
		request(t, g, "n1", http.MethodPut, "/kv/key", "old")
		first := string(g.Leader().Map().Partitions[0].Primary)
		second := map[string]string{"n1": "n2", "n2": "n1"}[first]
		command(t, g, "/v1/nodes/"+first+"/drain")
		coordinatortest.Eventually(t, "a move to "+second, func() bool {
			p := g.Leader().Map().Partitions[0]
			return p.Primary == partition.NodeID(second) && len(p.Replicas) == 1
		})
		if _, text := request(t, g, first, http.MethodGet, "/kv/key", ""); text != "old" {
			t.Errorf("got %q after the move, want the value", text)
		}
		command(t, g, "/v1/nodes/"+first+"/undrain")
		g.Network.CutBoth(second, "c1") // a killed process says nothing
		servers[second].stop()
		coordinatortest.Eventually(t, "an empty partition on "+first, func() bool { return g.Leader().Map().Partitions[0].Primary == partition.NodeID(first) })
		if status, text := request(t, g, first, http.MethodGet, "/kv/key", ""); status != http.StatusNotFound {
			t.Errorf("got %d %q, want 404", status, text)
		}
		g.Network.HealAll()
		<-servers[second].exited
		servers[first].end(t)
	})
}

// command sends an admin command to the leading coordinator until it succeeds.
func command(t *testing.T, g *coordinatortest.Group, path string) {
	t.Helper()
	coordinatortest.Eventually(t, path, func() bool {
		responseBody := httptest.NewRecorder()
		g.Leader().Handler().ServeHTTP(responseBody, httptest.NewRequestWithContext(t.Context(), http.MethodPost, path, nil))
		return responseBody.Code == http.StatusOK
	})
}

// A service manager starts a server again only if it exits with an error.
func TestRemovedServerExitsWithError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Application = "cache"
		g.Settings = partition.Settings{Partitions: 4, ReplicationFactor: 2, MinInSync: 1, ExpectNodes: 2, Ephemeral: true}
		g.Start()
		first, second := startServer(t, g, "n1"), startServer(t, g, "n2")
		request(t, g, "n2", http.MethodGet, "/syncz", "")
		g.Network.CutBoth("n2", "c1")
		coordinatortest.Eventually(t, "n2 to be removed", func() bool { return len(g.Leader().Map().Nodes) == 1 })
		g.Network.HealAll()
		if err := <-second.exited; !errors.Is(err, cluster.ErrFenced) {
			t.Errorf("got %v, want ErrFenced", err)
		}
		first.end(t)
	})
}
