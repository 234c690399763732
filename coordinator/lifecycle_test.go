package coordinator

import (
	"context"
	"strings"
	"testing"
)

// A panic of one of the coordinator's goroutines stops it, and the process keeps running.
func TestPanicOfGoroutineStopsCoordinator(t *testing.T) {
	t.Parallel()
	c, err := Start(t.Context(), Config{
		ID: "c1", DataDir: t.TempDir(), PeerAddr: "127.0.0.1:0", InitialCluster: map[string]string{"c1": "127.0.0.1:1"},
	})
	if err != nil {
		t.Fatal(err)
	}
	c.scope.Go(func() { panic("a bug") })
	<-c.Done()
	for _, part := range []string{"a bug", "lifecycle_test.go"} {
		if err := c.Err(); err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("got error %v, want %q in it", err, part)
		}
	}

	if err := c.Close(context.Background()); err != nil {
		t.Error(err)
	}
}
