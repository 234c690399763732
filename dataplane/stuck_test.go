package dataplane

import (
	"context"
	"log/slog"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/executor"
)

// blockingHandler blocks every goroutine that logs an error, until release is closed.
type blockingHandler struct {
	slog.Handler
	blocked, release chan struct{}
}

func (h blockingHandler) Enabled(_ context.Context, level slog.Level) bool {
	if level == slog.LevelError {
		select {
		case h.blocked <- struct{}{}:
		default:
		}
		<-h.release
	}
	return false
}

func TestStuckExecutorFailsProbes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := blockingHandler{slog.DiscardHandler, make(chan struct{}, 1), make(chan struct{})}
		c := newConfiguredCluster(t, 1, 1, func(c *Config) {
			smallLimits(c)
			c.ScrubRate = 1 << 30
			c.Logger = slog.New(h)
		})
		n := c.node("n1")
		wantAfter := func(d time.Duration, want int) {
			t.Helper()
			<-time.After(d)
			for _, probe := range []string{"/livez", "/readyz"} {
				if status, body := c.request(n, http.MethodGet, probe, nil); status != want {
					t.Errorf("%s: got %d %s, want %d", probe, status, body, want)
				}
			}
			if got := n.heartbeat(nil).Stuck; got != (want != http.StatusOK) {
				t.Errorf("heartbeat: got Stuck %t beside probes with %d", got, want)
			}
		}
		c.putLarge("large", 100)
		wantAfter(2*executor.StuckAfter, http.StatusOK)
		c.corruptFiles("n1", []byte("larg")) // the executor logs the corruption
		<-h.blocked
		wantAfter(executor.StuckAfter-time.Second, http.StatusOK)
		wantAfter(2*time.Second, http.StatusServiceUnavailable)
		close(h.release)
		wantAfter(time.Second, http.StatusOK)
	})
}
