package coordinator_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
)

// Every wrong configuration has an error that says what is wrong. It leaves nothing behind: with the right
// configuration the coordinator starts at once.
func TestWrongConfiguration(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		spoil func(t *testing.T, c *coordinator.Config)
		want  []string
	}{
		"the directory is a file": {func(t *testing.T, c *coordinator.Config) {
			c.DataDir = filepath.Join(c.DataDir, "file")
			if err := os.WriteFile(c.DataDir, nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}, []string{"file", "not a directory"}},
		"the parent is a file": {func(t *testing.T, c *coordinator.Config) {
			file := filepath.Join(c.DataDir, "file")
			if err := os.WriteFile(file, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			c.DataDir = filepath.Join(file, "data")
		}, []string{"file", "not a directory"}},
		"the peer address is taken": {func(t *testing.T, c *coordinator.Config) {
			c.PeerAddr = takenAddr(t, c)
			c.InitialCluster = map[string]string{"c1": c.PeerAddr}
		}, []string{"listen for peers", "address already in use"}},
		"the HTTP address is taken": {func(t *testing.T, c *coordinator.Config) { c.HTTPAddr = takenAddr(t, c) },
			[]string{"listen for HTTP", "address already in use"}},
		"a metric has the same name": {func(_ *testing.T, c *coordinator.Config) {
			registry := prometheus.NewRegistry()
			registry.MustRegister(prometheus.NewCounter(prometheus.CounterOpts{Name: "holdfast_coordinator_heartbeats_total", Help: "Another one."}))
			c.Registerer = registry
		}, []string{"register metrics", "holdfast_coordinator_heartbeats_total", "Registerer of its own"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				right := embedded(t, 1)
				wrong := right
				test.spoil(t, &wrong)

				_, err := coordinator.Start(t.Context(), wrong)
				if err == nil {
					t.Fatal("got no error")
				}
				for _, part := range test.want {
					if !strings.Contains(err.Error(), part) {
						t.Errorf("got error %v, want %q in it", err, part)
					}
				}

				c, err := coordinator.Start(t.Context(), right)
				if err != nil {
					t.Fatal(err)
				}
				if err := c.Close(context.Background()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// takenAddr returns an address in the coordinator's network on which the test listens.
func takenAddr(t *testing.T, c *coordinator.Config) string {
	t.Helper()
	l, err := c.ListenHTTP("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l.Addr().String()
}

// Two coordinators in one process share a registry if their IDs differ. One with the same ID gets an error,
// and the metrics of the first one stay.
func TestCoordinatorsShareRegistry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		start := func(id string) error {
			config := embedded(t, 1)
			config.ID = id
			config.InitialCluster = map[string]string{id: config.PeerAddr}
			config.Registerer = registry
			c, err := coordinator.Start(t.Context(), config)
			if err == nil {
				t.Cleanup(func() { _ = c.Close(context.Background()) })
			}
			return err
		}

		for id, want := range map[string]bool{"c1": true, "c2": true} {
			if err := start(id); (err == nil) != want {
				t.Errorf("%s: got error %v", id, err)
			}
		}

		if err := start("c1"); err == nil || !strings.Contains(err.Error(), "Registerer of its own") {
			t.Errorf("a second c1: got error %v, want one that says what to do", err)
		}

		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			if f.GetName() == "holdfast_coordinator_map_version" && len(f.GetMetric()) != 2 {
				t.Errorf("got %d metrics of %s, want one for each coordinator", len(f.GetMetric()), f.GetName())
			}
		}
	})
}

// Start returns although the other members never come, and Ready names them.
func TestMissingMembersAreNamed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		config := embedded(t, 3)
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		c, err := coordinator.Start(ctx, config)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close(context.Background())
		if err := c.Ready(); err == nil || !strings.Contains(err.Error(), "waiting for [c2 c3]") {
			t.Errorf("got %v, want an error that names the missing coordinators", err)
		}
	})
}

// A coordinator with the directory of another cluster stops, and says so.
func TestDirectoryOfOtherClusterIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		other := coordinatortest.New(t, 3)
		for _, group := range []*coordinatortest.Group{g, other} {
			group.Start()
			waitSameCluster(t, group)
			waitSavedSettings(t, group, "c3")
			group.Stop("c3")
		}

		g.Configure = func(c *coordinator.Config) { c.DataDir = other.DataDir("c3") }
		c, err := g.TryStart("c3")
		if err != nil {
			t.Fatal(err)
		}
		select {
		case <-c.Done():
		case <-time.After(coordinatortest.Timeout):
			t.Fatalf("the coordinator does not stop; Ready returns %v", c.Ready())
		}

		for _, part := range []string{other.DataDir("c3"), "c1, c2 belong to another one"} {
			if err := c.Err(); err == nil || !strings.Contains(err.Error(), part) {
				t.Errorf("got error %v, want %q in it", err, part)
			}
		}
	})
}
