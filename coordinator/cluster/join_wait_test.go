package cluster_test

import (
	"context"
	"errors"
	"log" //nolint:depguard // slog.Default prints through this package
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// captureDefaultLog returns what slog.Default prints. A test that calls it must not be parallel.
func captureDefaultLog(t *testing.T) *strings.Builder {
	var printed strings.Builder
	previous := log.Writer()
	log.SetOutput(&printed)
	t.Cleanup(func() { log.SetOutput(previous) })
	return &printed
}

// wantExplained lets connect time out, and checks that both its error and the default log contain the reason.
func wantExplained(t *testing.T, reason string, connect func(context.Context) (*cluster.Client, error)) {
	t.Helper()
	printed := captureDefaultLog(t)
	ctx, cancel := context.WithTimeout(t.Context(), 12*time.Second)
	defer cancel()

	_, err := connect(ctx)
	if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), reason) {
		t.Errorf("got %v, want DeadlineExceeded with %q", err, reason)
	}
	lines := strings.Split(strings.TrimSpace(printed.String()), "\n")
	if len(lines) != 2 || !strings.Contains(lines[1], reason) {
		t.Errorf("got the log %q, want two warnings with %q", lines, reason)
	}
}

func TestWaitWithoutLoggerIsExplained(t *testing.T) {
	for name, test := range map[string]struct {
		prepare      func(g *coordinatortest.Group)
		join, follow string
	}{
		"no coordinator runs": {
			prepare: func(*coordinatortest.Group) {},
			join:    "coordinator at c1:7081",
			follow:  "coordinator at c1:7081",
		},
		"the first start lacks a coordinator": {
			prepare: func(g *coordinatortest.Group) { g.Start("c1", "c2") },
			join:    "the first start needs all of them",
			follow:  "no leader",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := coordinatortest.New(t, 3)
				test.prepare(g)

				node := config(g, 1)
				node.Logger = nil
				wantExplained(t, test.join, func(ctx context.Context) (*cluster.Client, error) { return cluster.Join(ctx, node) })

				follower := cluster.FollowConfig{Coordinators: g.PeerAddrs(), Network: g.Host("follower")}
				wantExplained(t, test.follow, func(ctx context.Context) (*cluster.Client, error) { return cluster.Follow(ctx, follower) })
			})
		})
	}
}

func TestOnlyJoinIsExplainedWithoutLogger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		printed := captureDefaultLog(t)
		g := coordinatortest.New(t, 3)
		g.Start()
		g.Leader()
		c := config(g, 1)
		c.Logger = nil
		join(t, c)

		g.Stop(g.IDs...)
		wait.Sleep(t.Context(), time.Minute)
		if printed.Len() > 0 {
			t.Errorf("a server that had joined logged %q, want nothing", printed)
		}

		// A server that starts during the outage explains its wait.
		g.Start("c1")
		c = config(g, 2)
		c.Logger = nil
		wantExplained(t, "no leader", func(ctx context.Context) (*cluster.Client, error) { return cluster.Join(ctx, c) })
	})
}

func TestWaitIsExplainedToOwnLogger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		printed := captureDefaultLog(t)
		var own strings.Builder
		c := config(coordinatortest.New(t, 1), 1)
		c.Logger = slog.New(slog.NewTextHandler(&own, nil))
		ctx, cancel := context.WithTimeout(t.Context(), 7*time.Second)
		defer cancel()

		if _, err := cluster.Join(ctx, c); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v, want DeadlineExceeded", err)
		}
		if !strings.Contains(own.String(), "still waiting") {
			t.Errorf("the Logger got %q, want the warning", &own)
		}
		if printed.Len() > 0 {
			t.Errorf("the default logger got %q, want nothing", printed)
		}
	})
}
