package cluster_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// Every hook may call every method. None of these calls may block another hook or Close forever.
func TestHooksMayCallEveryMethod(t *testing.T) {
	t.Parallel()
	for name, call := range map[string]func(ctx context.Context, c *cluster.Client, p *cluster.Partition){
		"Own": func(ctx context.Context, c *cluster.Client, p *cluster.Partition) {
			if o, err := c.Own(ctx, p); err == nil {
				o.Release()
			}
		},
		"Own without Release": func(ctx context.Context, c *cluster.Client, p *cluster.Partition) { _, _ = c.Own(ctx, p) },
		"Write": func(ctx context.Context, c *cluster.Client, p *cluster.Partition) {
			_ = c.Protocol().Write(ctx, p, func(context.Context, *cluster.Write) error { return nil })
		},
		"a hook":      func(_ context.Context, c *cluster.Client, _ *cluster.Partition) { copyNothing(c) },
		"WaitReady":   func(ctx context.Context, c *cluster.Client, _ *cluster.Partition) { _ = c.WaitReady(ctx) },
		"SetMetadata": func(ctx context.Context, c *cluster.Client, _ *cluster.Partition) { _ = c.SetMetadata(ctx, nil) },
		"Leave":       func(ctx context.Context, c *cluster.Client, _ *cluster.Partition) { _ = c.Leave(ctx) },
		"Close":       func(ctx context.Context, c *cluster.Client, _ *cluster.Partition) { _ = c.Close(ctx) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				g := coordinatortest.New(t, 1)
				g.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 1}
				g.Start()
				c := config(g, 1)
				c.NothingToCopy = true
				client := join(t, c)
				waitPlaced(t, client)
				p := partitionOf(t, client, 0)

				var began, ended atomic.Int64
				run := func(ctx context.Context) error {
					ctx, cancel := context.WithTimeout(ctx, time.Second)
					defer cancel()
					began.Add(1)
					defer ended.Add(1)
					call(ctx, client, p)
					return nil
				}
				client.Protocol().OnTakeover(func(ctx context.Context, _ *cluster.Write) error { return run(ctx) })
				client.OnPrimaryEvent(func(ctx context.Context, _ cluster.PrimaryEvent) error { return run(ctx) })
				client.OnHealthEvent(func(context.Context, cluster.Health) error { return run(t.Context()) })

				writing, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				defer cancel()
				_ = client.Protocol().Write(writing, p, func(context.Context, *cluster.Write) error { return nil })
				leaving, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				defer cancel()
				_ = client.Leave(leaving)

				closing, cancel := context.WithTimeout(t.Context(), coordinatortest.Timeout)
				defer cancel()
				if err := client.Close(closing); err != nil {
					t.Errorf("Close: %v", err)
				}
				if began.Load() == 0 {
					t.Error("no hook was called")
				}
				if got, want := ended.Load(), began.Load(); got != want {
					t.Errorf("%d hooks have ended, want all %d that began", got, want)
				}
			})
		})
	}
}
