package cluster

import (
	"context"
	"errors"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// A process may be suspended right after it has registered. If its lease has expired when it continues,
// it will never be accepted, so neither Join nor WaitReady may wait any longer.
func TestRemovedNodeDoesNotWait(t *testing.T) {
	t.Parallel()
	for name, onFenced := range map[string]func(cancel context.CancelFunc) func(error){
		"the process keeps running":     func(context.CancelFunc) func(error) { return nil },
		"OnFenced ends the wait itself": func(cancel context.CancelFunc) func(error) { return func(error) { cancel() } },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newPrimary(t)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			c.config.OnFenced = onFenced(cancel)

			waited := make(chan error, 1)
			go func() { waited <- c.maps.WaitFor(ctx, func(*partition.Map) bool { return false }) }()

			next := mapAtEpoch(6, nil)
			next.Settings.Ephemeral = true
			next.Nodes = next.Nodes[1:]
			c.publish(next)
			if err := <-waited; !errors.Is(err, ErrFenced) {
				t.Errorf("got %v, want ErrFenced", err)
			}
		})
	}
}
