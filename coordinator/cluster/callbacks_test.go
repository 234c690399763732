package cluster_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// movesSeenBy returns the moves in progress as a coordinator reports them.
func movesSeenBy(t *testing.T, c *coordinator.Coordinator) []mapjson.Move {
	t.Helper()
	w := httptest.NewRecorder()
	c.Handler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/v1/moves", nil))
	var out mapjson.Moves
	if err := json.Unmarshal(w.Body.Bytes(), &out); err != nil {
		t.Fatalf("%v in %s", err, w.Body)
	}
	return out.Moves
}

// A callback may close the client. Another Close then still waits for the callback.
func TestCloseInsideCallback(t *testing.T) {
	t.Parallel()
	type closer func() // a closer closes the client that the callback belongs to
	for name, register := range map[string]func(c *cluster.Config, close closer) (afterJoin func(*cluster.Client)){
		"OnMap": func(c *cluster.Config, close closer) func(*cluster.Client) {
			c.OnMap = func(*partition.Map) { close() }
			return nil
		},
		"OnCoordinatorStatus": func(c *cluster.Config, close closer) func(*cluster.Client) {
			c.OnCoordinatorStatus = func([]cluster.CoordinatorStatus) { close() }
			return nil
		},
		"Report": func(c *cluster.Config, close closer) func(*cluster.Client) {
			c.Report = func() cluster.Report { close(); return cluster.Report{} }
			return nil
		},
		"OnNodeEvent": func(_ *cluster.Config, close closer) func(*cluster.Client) {
			return func(joined *cluster.Client) {
				joined.OnNodeEvent(func(context.Context, cluster.NodeEvent) error { close(); return nil })
			}
		},
		"OnCopy": func(_ *cluster.Config, close closer) func(*cluster.Client) {
			return func(joined *cluster.Client) {
				joined.Protocol().OnCopy(func(context.Context, cluster.CopyEvent) error { close(); return nil })
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				g, nodes := newCluster(t)
				for _, c := range nodes {
					copyNothing(c)
				}

				var client atomic.Pointer[cluster.Client]
				closed := make(chan error, 1000)
				config := config(g, 4)
				afterJoin := register(&config, func() {
					if c := client.Load(); c != nil {
						ctx, cancel := context.WithTimeout(context.Background(), coordinatortest.Timeout)
						defer cancel()
						closed <- c.Close(ctx)
					}
				})

				joined := join(t, config)
				client.Store(joined)
				if afterJoin != nil {
					afterJoin(joined)
				}

				// The drain causes another call of OnMap, and the stop causes one of OnCoordinatorStatus.
				adminRequest(t, g, "/v1/nodes/n1/drain")
				g.Stop("c1")

				if err := <-closed; err != nil {
					t.Errorf("Close inside the callback: %v", err)
				}
				if err := joined.Close(t.Context()); err != nil {
					t.Errorf("Close outside: %v", err)
				}
			})
		})
	}
}

// Hooks that never return are logged and delay no other partition. Close names them.
func TestHookTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Settings.Partitions = 16
		g.Start()
		nodes := []*cluster.Client{join(t, config(g, 1)), join(t, config(g, 2)), join(t, config(g, 3))}
		waitPlaced(t, nodes...)
		stopNode(t, nodes[2], nodes[0])
		var log logBuffer
		config := configWithNewDisk(g, 3)
		config.HookTimeout = 100 * time.Millisecond
		config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		n3 := join(t, config)

		release := make(chan struct{})
		var mu sync.Mutex
		stuck := make(map[partition.ID]bool)
		blocks := func(id partition.ID) bool {
			mu.Lock()
			defer mu.Unlock()
			if len(stuck) < 8 { // as many hooks as run at the same time
				stuck[id] = true
			}
			return stuck[id]
		}
		n3.Protocol().OnCopy(func(_ context.Context, e cluster.CopyEvent) error {
			if blocks(e.Partition) {
				<-release
			}
			return nil
		})
		coordinatortest.Eventually(t, "the other partitions", func() bool { return len(nodes[0].GetPartitionsForNode("n3")) == 8 })

		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		err := n3.Close(ctx)
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v from Close while hooks run, want a timeout", err)
		}
		for id := range stuck {
			if !strings.Contains(fmt.Sprint(err), id.String()) || !log.has("hook="+id.String()+" after=100ms") {
				t.Errorf("%v is not named by Close (%v) and in the log", id, err)
			}
		}

		close(release)
		if err := n3.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// A hook that exits its goroutine, as t.FailNow does, has failed and is called again.
func TestHookThatExitsIsRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		var calls atomic.Int32
		nodes[0].OnNodeEvent(func(context.Context, cluster.NodeEvent) error {
			if calls.Add(1) == 1 {
				runtime.Goexit()
			}
			return nil
		})
		coordinatortest.Eventually(t, "all events", func() bool { return calls.Load() == 4 })
	})
}

// Operators see how far a hook has copied a partition. A hook that reports progress does not
// time out.
func TestReportProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		for _, c := range nodes {
			copyNothing(c)
		}

		config := config(g, 4)
		config.HookTimeout = time.Second // a busy machine may stop the hook for some time
		n4 := join(t, config)
		seen := make(chan struct{})
		n4.Protocol().OnCopy(func(ctx context.Context, e cluster.CopyEvent) error {
			ticks := time.NewTicker(20 * time.Millisecond)
			defer ticks.Stop()
			for copied := int64(1); ; copied++ {
				e.ReportProgress(copied, 1<<40)
				select {
				case <-seen:
					return nil
				case <-ctx.Done():
					t.Errorf("the context was cancelled after %d reports: %v", copied, context.Cause(ctx))
					return nil
				case <-ticks.C:
				}
			}
		})

		coordinatortest.Eventually(t, "more than a timeout of progress", func() bool {
			for _, v := range movesSeenBy(t, g.Leader()) {
				if v.Progress.CopiedBytes > 60 && v.Progress.TotalBytes == 1<<40 {
					return true
				}
			}
			return false
		})

		close(seen)
		coordinatortest.Eventually(t, "n4 to get its share", func() bool { return len(nodes[0].GetPartitionsForNode("n4")) == 6 })
	})
}
