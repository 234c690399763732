package processtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// The old cluster closes or dies during transactions, so the mirror may hold back a part whose rest never comes.
func TestMirrorFollowsPromotedStandby(t *testing.T) {
	plainOnly(t) // one client serves both clusters, and each has a CA of its own
	t.Parallel()
	for name, promote := range map[string]func(t *testing.T, old, standby *cluster.Cluster){
		"switch": func(t *testing.T, old, standby *cluster.Cluster) {
			runBackup(t, standby.Nodes, 0, "has every write", append([]string{"promote"}, fromFlags(old)...)...)
		},
		"lost site": func(t *testing.T, old, standby *cluster.Cluster) {
			killAll(t, old.Members()...)
			waitForExitCode(t, standby.Nodes, 0, nil, "backup", "promote", "--source-lost")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			old := startRecorded(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 16}, 0)
			standby := old.startStandby()
			user := newClient(t, client.Config{}, slices.Concat(old.Nodes, standby.Nodes)...)
			mirror, err := user.Mirror(t.Context(), "copy/")
			must(t, err)
			defer mirror.Close()

			var running sync.WaitGroup
			defer running.Wait()
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			running.Go(func() {
				for view, err := range mirror.Views(ctx) {
					if err == nil {
						_, err = valueOfCopies(view)
					}
					if err != nil && ctx.Err() == nil {
						t.Error(err)
						return
					}
				}
			})

			writing, stopWriting := context.WithCancel(ctx)
			defer stopWriting()
			var writer sync.WaitGroup
			writer.Go(func() {
				for i := 0; writing.Err() == nil; i++ {
					if putCopies(ctx, user, strconv.Itoa(i)) != nil { // it may fail until the promotion
						wait.Sleep(writing, 10*time.Millisecond)
					}
				}
			})
			waitUntil(t, time.Minute, "the mirror follows the old cluster", func() error {
				if mirror.View().Len() == 0 {
					return errors.New("it is empty")
				}
				return nil
			})
			old.awaitStandby(standby)
			promote(t, old.Cluster, standby)
			stopWriting()
			writer.Wait()

			waitUntil(t, time.Minute, "the standby accepts writes", func() error { return putCopies(ctx, user, "promoted") })
			waitUntil(t, time.Minute, "the mirror follows the standby", func() error {
				if got, _ := valueOfCopies(mirror.View()); got != "promoted" {
					return fmt.Errorf("it has %q, and an age of %v", got, mirror.Age())
				}
				return nil
			})
		})
	}
}

// copyCount spreads the copies over several partitions.
const copyCount = 8

func putCopies(ctx context.Context, c *client.Client, value string) error {
	txn := c.Txn()
	for i := range copyCount {
		txn.Then(client.PutOp(fmt.Sprint("copy/", i), []byte(value)))
	}
	_, err := txn.Do(ctx)
	return err
}

// valueOfCopies returns an error if a view shows a part of putCopies.
func valueOfCopies(view *client.View) (string, error) {
	first, _ := view.Get("copy/0")
	for i := range copyCount {
		if other, _ := view.Get(fmt.Sprint("copy/", i)); string(other.Value) != string(first.Value) {
			return "", fmt.Errorf("a view has %q in copy 0, but %q in copy %d", first.Value, other.Value, i)
		}
	}
	return string(first.Value), nil
}
