package processtest

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// embeddedCoordinator returns the configuration of a coordinator in this process, with its disk.
func embeddedCoordinator(t *testing.T) (coordinator.Config, *powerfs.Faults) {
	t.Helper()
	// This process serves the file system, and maps a file of it. A goroutine in a page fault cannot be stopped,
	// so a garbage collection would wait for it, after it has stopped those that serve the page.
	percent := debug.SetGCPercent(-1)
	t.Cleanup(func() { debug.SetGCPercent(percent) })
	disks := powerfs.MountForTest(t)
	dir := filepath.Join(disks.Dir(), "c1")
	must(t, os.Mkdir(dir, 0o700), coordinator.PermitBootstrap(filepath.Join(dir, "data")))
	return coordinator.Config{
		ID: "c1", DataDir: filepath.Join(dir, "data"), PeerAddr: "127.0.0.1:0", InitialCluster: map[string]string{"c1": "127.0.0.1:1"},
		Timings: coordinator.Timings{BootstrapDelay: time.Millisecond, LeaderTimeout: coordinator.DedicatedLeaderTimeout},
	}, disks.Faults("c1")
}

func startEmbedded(t *testing.T, config coordinator.Config) *coordinator.Coordinator {
	t.Helper()
	c, err := coordinator.Start(t.Context(), config)
	must(t, err)
	waitUntil(t, 20*time.Second, "the coordinator is ready", c.Ready)
	return c
}

// wantHang checks that a call has ended with its context, and says that the directory stays in use.
func wantHang(t *testing.T, call string, err error) {
	t.Helper()
	if !errors.Is(err, context.Canceled) {
		t.Errorf("%s: got error %v, want %v", call, err, context.Canceled)
		return
	}
	for _, want := range []string{"while waiting for", "stays in use"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q in it", call, err, want)
		}
	}
}

// While fsync hangs, Start and Close return when their contexts are done. When the disk responds, the directory
// is free.
func TestEmbeddedCoordinatorWhileDiskHangs(t *testing.T) {
	config, disk := embeddedCoordinator(t)
	// untilHang returns a context that is done a moment after a sync has begun to wait.
	untilHang := func() context.Context {
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			defer cancel()
			for hasHung := false; !hasHung && wait.Sleep(ctx, 100*time.Millisecond); {
				hasHung = disk.Waiting() > 0
			}
		}()
		return ctx
	}

	for _, state := range []string{"a new directory", "an existing directory"} {
		release := disk.Hold(powerfs.Sync)
		_, err := coordinator.Start(untilHang(), config)
		wantHang(t, "Start with "+state, err)
		release()
		waitUntil(t, 20*time.Second, "the directory is free", func() error {
			c, err := coordinator.Start(t.Context(), config)
			if err != nil {
				return err
			}
			return c.Close(t.Context())
		})
	}

	c := startEmbedded(t, config)
	release := disk.Hold(powerfs.Sync)
	waitUntil(t, 20*time.Second, "a write waits for the disk", func() error {
		if disk.Waiting() == 0 {
			return errors.New("no write waits")
		}
		return nil
	})
	wantHang(t, "Close", c.Close(untilHang()))

	release()
	must(t, c.Close(t.Context()))
	must(t, startEmbedded(t, config).Close(t.Context()))
}

// If fsync fails, the coordinator stops and says why. This process keeps running, and can start it again.
func TestEmbeddedCoordinatorWhenDiskFails(t *testing.T) {
	config, disk := embeddedCoordinator(t)
	disk.Fail(powerfs.Sync, syscall.EIO)
	if _, err := coordinator.Start(t.Context(), config); !errors.Is(err, syscall.EIO) {
		t.Errorf("Start: got error %v, want EIO", err)
	}

	disk.Fail(powerfs.Sync, 0)
	c := startEmbedded(t, config)
	disk.Fail(powerfs.Sync, syscall.EIO)
	select {
	case <-c.Done():
	case <-time.After(20 * time.Second):
		t.Fatal("the coordinator does not stop")
	}
	if err := c.Err(); !errors.Is(err, syscall.EIO) {
		t.Errorf("Err: got %v, want EIO", err)
	}

	disk.Fail(powerfs.Sync, 0)
	must(t, c.Close(t.Context()))
	must(t, startEmbedded(t, config).Close(t.Context()))
}
