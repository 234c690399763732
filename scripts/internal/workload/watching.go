package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/partitionlog"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Watching is a set of watchers that run.
type Watching struct {
	watchers []*Watcher
	group    errgroup.Group
	stop     context.CancelFunc
}

// StartWatchers starts watchers. The caller must call Stop.
func StartWatchers(ctx context.Context, watchers []*Watcher) *Watching {
	ctx, stop := context.WithCancel(ctx)
	g := &Watching{watchers: watchers, stop: stop}
	for _, w := range watchers {
		g.group.Go(func() error { return w.Run(ctx) })
	}
	return g
}

// Await writes last keys, and waits until all watchers have seen them: one key with the prefix in each
// partition, and one for each watcher that these do not reach. So the watchers have seen everything.
// Nothing else may write.
func (g *Watching) Await(ctx context.Context, prefix string, partitions int, write func(key string) (value string, err error)) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	values := map[string]string{}
	for _, key := range lastKeys(prefix, partitions, g.watchers) {
		value, err := write(key)
		if err != nil {
			return fmt.Errorf("write %s to a fully replicated cluster: %w", key, err)
		}
		values[key] = value
	}
	for _, w := range g.watchers {
		if err := w.waitFor(ctx, values); err != nil {
			return err
		}
	}
	return nil
}

func lastKeys(prefix string, partitions int, watchers []*Watcher) (keys []string) {
	found := map[int]bool{}
	for i := 0; len(found) < partitions && len(watchers) > 0; i++ {
		key := fmt.Sprintf("%slast-%d", prefix, i)
		if id := partitionlog.PartitionOf(key, partitions); !found[id] {
			found[id] = true
			keys = append(keys, key)
		}
	}
	for _, w := range watchers {
		if !strings.HasPrefix(prefix, w.Prefix) {
			keys = append(keys, w.Prefix+"last")
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// waitFor waits until the watcher has seen these values, as far as it watches their keys.
func (w *Watcher) waitFor(ctx context.Context, values map[string]string) error {
	return wait.Until(ctx, fmt.Sprintf("client %d, which watches %q, sees the last writes", w.Number, w.Prefix), func(context.Context) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		for key, value := range values {
			if strings.HasPrefix(key, w.Prefix) && w.seen[key] != value {
				return fmt.Errorf("%s is %q, want %q", key, w.seen[key], value)
			}
		}
		return nil
	})
}

// Stop stops the watchers, and returns what they have received.
func (g *Watching) Stop() (streams []*partitionlog.Stream, err error) {
	g.stop()
	if err = g.group.Wait(); errors.Is(err, context.Canceled) {
		err = nil
	}
	for _, w := range g.watchers {
		streams = append(streams, w.streams...)
	}
	return streams, err
}
