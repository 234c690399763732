package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func writeJobs(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "jobs.txt")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestReadJobs(t *testing.T) {
	t.Parallel()
	jobs, err := readJobs(writeJobs(t, "report 10s http://a/report\n\ncleanup 1h http://a/cleanup"))
	if err != nil {
		t.Fatal(err)
	}
	if len(jobs) != 2 {
		t.Fatalf("got %d jobs, want 2", len(jobs))
	}
	if got, want := jobs[1].name, "cleanup"; got != want {
		t.Errorf("got name %q, want %q", got, want)
	}
	if got, want := jobs[1].every, time.Hour; got != want {
		t.Errorf("got interval %v, want %v", got, want)
	}
	if got, want := jobs[1].url, "http://a/cleanup"; got != want {
		t.Errorf("got URL %q, want %q", got, want)
	}

	for _, text := range []string{"report", "report 10s", "report ten http://a", "report 0s http://a", "a 1s http://a\nb -1s http://a"} {
		if jobs, err := readJobs(writeJobs(t, text)); err == nil {
			t.Errorf("%q: got %v, want an error", text, jobs)
		} else if want := fmt.Sprintf("line %d: ", 1+strings.Count(text, "\n")); !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %q, want it to contain %q", text, err, want)
		}
	}
}

func TestReceiverRejectsLowerTokens(t *testing.T) {
	t.Parallel()
	c := &receiver{log: coordinatortest.Logger(t)}
	for _, request := range []struct {
		path, token string
		status      int
	}{
		{"/a", "5", 200}, {"/a", "5", 200}, {"/a", "7", 200}, {"/a", "5", 409}, {"/b", "5", 200}, {"/a", "7", 200}, {"/a", "", 400},
	} {
		r := httptest.NewRequest(http.MethodPost, request.path, nil)
		r.Header.Set(tokenHeader, request.token)
		response := httptest.NewRecorder()
		c.ServeHTTP(response, r)
		if response.Code != request.status {
			t.Errorf("token %q for %s: got %d, want %d", request.token, request.path, response.Code, request.status)
		}
	}
}

// When a server stops, the other one continues its job with a higher token.
func TestJobContinuesAtNextServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var tokens []uint64
		web := memnet.NewHTTPServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			token, _ := strconv.ParseUint(r.Header.Get(tokenHeader), 10, 64)
			mu.Lock()
			defer mu.Unlock()
			tokens = append(tokens, token)
		}))
		defer web.Close()
		latest := func() uint64 {
			mu.Lock()
			defer mu.Unlock()
			if len(tokens) == 0 {
				return 0
			}
			return tokens[len(tokens)-1]
		}

		g := coordinatortest.New(t, 1)
		g.Application = "scheduler"
		g.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 1, ExpectNodes: 2, Ephemeral: true}
		g.Configure = func(c *coordinator.Config) { c.Settings = g.Settings }
		g.Start()

		jobs := writeJobs(t, "report 10ms "+web.URL)
		stops := map[partition.NodeID]context.CancelFunc{}
		exited := make(chan error, 2)
		for _, id := range []partition.NodeID{"n1", "n2"} {
			ctx, stop := context.WithCancel(t.Context())
			stops[id] = stop
			go func() { exited <- run(ctx, g.ClusterConfig(id), jobs, memnet.NewHTTPClient().Transport) }()
		}
		coordinatortest.Eventually(t, "the job to run", func() bool { return latest() > 0 })
		first := latest()

		stops[g.Leader().Map().Partitions[0].Primary]()
		if err := <-exited; err != nil {
			t.Error(err)
		}
		coordinatortest.Eventually(t, "the job to run at the other server", func() bool { return latest() > first })

		for _, stop := range stops {
			stop()
		}
		if err := <-exited; err != nil {
			t.Error(err)
		}
	})
}
