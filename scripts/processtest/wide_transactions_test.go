package processtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// wideKeys are the most keys that a transaction may have. One client writes them, and gives all the next number.
type wideKeys struct {
	keys         []string
	write        func(ctx context.Context, keys []string, value string) error
	sent         atomic.Int64
	acknowledged atomic.Int64 // the number of the newest acknowledged write
	commits      atomic.Int64
	reads        atomic.Int64
}

func newWideKeys(prefix string, write func(context.Context, []string, string) error) *wideKeys {
	w := &wideKeys{write: write}
	for i := range 4096 {
		w.keys = append(w.keys, prefix+strconv.Itoa(i))
	}
	return w
}

func (w *wideKeys) writeNext(ctx context.Context) {
	n := w.sent.Add(1)
	if w.write(ctx, w.keys, strconv.FormatInt(n, 10)) == nil {
		w.acknowledged.Store(n)
		w.commits.Add(1)
	}
}

var errWrongState = errors.New("wrong state")

// check reads all keys. They must have one number, and none from before an acknowledged write. No write is applied
// after the next one: its deadline has passed, or the next one waits for its locks.
func (w *wideKeys) check(ctx context.Context, through *client.Client) error {
	lowest := w.acknowledged.Load()
	txn := through.Txn()
	for _, key := range w.keys {
		txn.Then(client.GetOp(key))
	}
	read, err := txn.Do(ctx)
	if err != nil {
		return err
	}

	var values []string
	for _, r := range read.Results {
		values = append(values, text(r.Value))
	}
	values = slices.Compact(slices.Sorted(slices.Values(values)))
	n, _ := strconv.ParseInt(values[0], 10, 64) // absent keys have 0
	if len(values) > 1 || n < lowest {
		return fmt.Errorf("%w: %s and the others have the values %q, want one of at least %d", errWrongState, w.keys[0], values, lowest)
	}
	w.reads.Add(1)
	return nil
}

// Transactions of 4,096 keys apply all their writes or none, while their primaries and drivers are killed.
func TestWideTransactionsSurviveKills(t *testing.T) {
	t.Parallel()
	plainOnly(t)
	c := start(t, cluster.Options{Nodes: 3, Partitions: 32, Redis: true, NodeFlags: []string{"--redis-timeout=10s"}})
	user := newClient(t, client.Config{RoundRobin: true, Timeout: 10 * time.Second}, c.Nodes...)

	put := func(ctx context.Context, keys []string, value string) error {
		txn := user.Txn()
		for _, key := range keys {
			txn.Then(client.PutOp(key, []byte(value)))
		}
		_, err := txn.Do(ctx)
		return err
	}
	var connections atomic.Int64
	mset := func(ctx context.Context, keys []string, value string) error {
		return msetAt(ctx, c.Nodes[int(connections.Add(1))%len(c.Nodes)], keys, value)
	}
	sets := []*wideKeys{newWideKeys("spread-", put), newWideKeys("{together}", put), newWideKeys("mset-", mset)}

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	stop := func() {
		cancel()
		running.Wait()
	}
	defer stop()
	for _, w := range sets {
		running.Go(func() {
			for ctx.Err() == nil {
				w.writeNext(ctx)
			}
		})
		running.Go(func() {
			for ctx.Err() == nil {
				if err := w.check(ctx, user); errors.Is(err, errWrongState) {
					t.Error(err)
				}
			}
		})
	}

	for _, killed := range c.Nodes {
		awaitWideProgress(t, sets)
		must(t, killed.Kill())
		awaitWideProgress(t, sets)
		must(t, killed.Start())
		waitForReplicas(t, c)
	}

	stop()
	waitForNoLocks(t, c.Nodes...)
	for _, w := range sets {
		must(t, w.check(t.Context(), user))
		t.Logf("%s: %d of %d writes acknowledged, %d reads", w.keys[0], w.commits.Load(), w.sent.Load(), w.reads.Load())
	}
}

func msetAt(ctx context.Context, node *cluster.Member, keys []string, value string) error {
	conn, err := redistest.Dial(ctx, node.RedisAddr)
	if err != nil {
		return err
	}
	defer conn.Close()
	command := []string{"MSET"}
	for _, key := range keys {
		command = append(command, key, value)
	}
	reply, err := conn.Do(command...)
	if err == nil && reply.Code() != "" {
		return errors.New(reply.Text)
	}
	return err
}

func awaitWideProgress(t *testing.T, sets []*wideKeys) {
	t.Helper()
	for _, w := range sets {
		commits := w.commits.Load()
		reads := w.reads.Load()
		waitUntil(t, time.Minute, "transactions of "+w.keys[0]+" succeed", func() error {
			if w.commits.Load() == commits || w.reads.Load() == reads {
				return fmt.Errorf("%d new commits and %d new reads", w.commits.Load()-commits, w.reads.Load()-reads)
			}
			return nil
		})
	}
}
