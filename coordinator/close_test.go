package coordinator_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// wantFreeAddrs checks that nothing listens on the addresses of a configuration from embedded.
func wantFreeAddrs(t *testing.T, config coordinator.Config) {
	t.Helper()
	for _, addr := range []string{config.PeerAddr, config.HTTPAddr} {
		if l, err := config.ListenHTTP(addr); err != nil {
			t.Errorf("listen on %s after Close: %v", addr, err)
		} else {
			_ = l.Close()
		}
	}
}

// embedded returns the configuration of one of several coordinators that run in other applications. Both its
// addresses are in one network in memory.
func embedded(t *testing.T, members int) coordinator.Config {
	t.Helper()
	host := memnet.New().Host("127.0.0.1")
	c := coordinator.Config{
		ID: "c1", DataDir: t.TempDir(), PeerAddr: "127.0.0.1:7081", HTTPAddr: "127.0.0.1:7080", InitialCluster: map[string]string{},
		Network: transport.New(host), ListenHTTP: host.Listen,
		Settings: partition.Settings{Partitions: 8, ReplicationFactor: 1}, Logger: coordinatortest.Logger(t),
		Timings: coordinator.Timings{BootstrapDelay: -1, LeaderTimeout: coordinator.DedicatedLeaderTimeout},
	}
	for i := range members {
		c.InitialCluster[fmt.Sprint("c", i+1)] = fmt.Sprint("127.0.0.1:", 7081+i)
	}
	if err := coordinator.PermitBootstrap(c.DataDir); err != nil {
		t.Fatal(err)
	}
	return c
}

// Close works in every state, and frees the ports and the directory: another coordinator can start at once.
func TestCloseInEveryState(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		members int
		ready   bool // wait until the coordinator is ready
	}{
		"right after the start":              {members: 1},
		"as the leader":                      {members: 1, ready: true},
		"while the other members never come": {members: 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				config := embedded(t, test.members)
				for range 2 {
					c, err := coordinator.Start(t.Context(), config)
					if err != nil {
						t.Fatal(err)
					}
					if test.ready {
						coordinatortest.Eventually(t, "the coordinator to be ready", func() bool { return c.Ready() == nil })
					}

					var closing sync.WaitGroup
					for range 2 {
						closing.Go(func() {
							if err := c.Close(context.Background()); err != nil {
								t.Error(err)
							}
						})
					}
					closing.Wait()
					<-c.Done()

					if err := errors.Join(c.Close(context.Background()), c.Err()); err != nil {
						t.Errorf("after Close: %v", err)
					}
					wantFreeAddrs(t, config)
				}
			})
		})
	}
}

// The context of Start limits only the start.
func TestContextOfStart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		config := embedded(t, 1)
		ended, end := context.WithCancel(t.Context())
		end()
		if _, err := coordinator.Start(ended, config); !errors.Is(err, context.Canceled) {
			t.Errorf("with a cancelled context: got error %v, want context.Canceled", err)
		}

		ctx, cancel := context.WithCancel(t.Context())
		c, err := coordinator.Start(ctx, config) // its ports and its directory are free again
		if err != nil {
			t.Fatal(err)
		}
		cancel()
		coordinatortest.Eventually(t, "the coordinator to be ready", func() bool { return c.Ready() == nil })
		if err := c.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
}

// If a disk hangs, Close returns when its context is done. The ports are free then, but the directory is not:
// a write may still reach it. When the disk responds, the directory is free too.
func TestCloseWhileDiskHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		config := embedded(t, 1)
		disk := &coordinatortest.Disk{}
		config.WrapRaftStores = disk.Wrap
		c, err := coordinator.Start(t.Context(), config)
		if err != nil {
			t.Fatal(err)
		}
		coordinatortest.Eventually(t, "the coordinator to lead", c.Leading)
		disk.Stall()
		// The leader writes a probe every 500 ms, which hangs.
		coordinatortest.Eventually(t, "the coordinator to notice the stall", func() bool { return !c.Leading() })

		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		err = c.Close(ctx)
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got error %v, want context.DeadlineExceeded", err)
		}
		for _, part := range []string{"write Raft's log", config.DataDir + " stays in use"} {
			if err == nil || !strings.Contains(err.Error(), part) {
				t.Errorf("got error %v, want %q in it", err, part)
			}
		}

		wantFreeAddrs(t, config)
		config.WrapRaftStores = nil
		if _, err := coordinator.Start(t.Context(), config); err == nil || !strings.Contains(err.Error(), "in use") {
			t.Errorf("a second coordinator: got error %v, want one that the directory is in use", err)
		}

		disk.Repair()
		if err := c.Close(context.Background()); err != nil {
			t.Errorf("after the disk responds: %v", err)
		}
		c, err = coordinator.Start(t.Context(), config)
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
}

// Start returns when its context is done, even if a disk hangs.
func TestStartWhileDiskHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		config := embedded(t, 1)
		disk := &coordinatortest.Disk{}
		config.WrapRaftStores = disk.Wrap
		disk.Stall()

		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		_, err := coordinator.Start(ctx, config)
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got error %v, want context.DeadlineExceeded", err)
		}
		for _, part := range []string{"start Raft", "stays in use"} {
			if err == nil || !strings.Contains(err.Error(), part) {
				t.Errorf("got error %v, want %q in it", err, part)
			}
		}

		disk.Repair()
		var c *coordinator.Coordinator
		coordinatortest.Eventually(t, "the directory to be free", func() bool {
			c, err = coordinator.Start(t.Context(), config)
			return err == nil
		})
		if err := c.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
}
