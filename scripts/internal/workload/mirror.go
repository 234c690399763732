package workload

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/ledger"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// maxMirrorLife is long enough for a mirror to resume after a fault, and short enough for many beginnings.
	maxMirrorLife = 15 * time.Second
	// viewPause limits the CPU time of the checks, each of which replays all transfers.
	viewPause = 20 * time.Millisecond
)

// Mirrors checks the views of the Go client's mirrors against a ledger.
type Mirrors struct {
	// MayBeTorn means that some node may lack cluster version 6, so a new mirror need not show whole transactions.
	MayBeTorn atomic.Bool

	begun, views atomic.Int64
}

// Views returns how many views were checked.
func (m *Mirrors) Views() int64 { return m.views.Load() }

// String returns a line of a report.
func (m *Mirrors) String() string {
	return fmt.Sprintf("%d views of %d mirrors of accounts", m.views.Load(), m.begun.Load())
}

// Run checks one mirror after the other until ctx is done. An error means that the cluster has violated a guarantee.
func (m *Mirrors) Run(ctx context.Context, w *Workload, l *ledger.Ledger, number int, seed uint64) error {
	c, err := w.newClient(number, seed)
	if err != nil {
		return err
	}
	defer c.Close()

	for err == nil && wait.Sleep(ctx, viewPause) {
		// The receipts lie outside of a group's prefix, so its mirror depends on lock checks.
		f := &ledger.Follower{Ledger: l, IsGroup: c.Random.IntN(3) == 0, Began: time.Now(), MayBeTorn: m.MayBeTorn.Load()}
		prefix := l.Scope + ledger.Prefix
		if f.IsGroup {
			prefix = l.GroupPrefix(0)
		}

		life, cancel := context.WithTimeout(ctx, Between(c.Random, time.Second, maxMirrorLife))
		err = m.follow(life, c.chooseClient(), prefix, f)
		cancel()
	}
	return err
}

// follow checks the views of one mirror. A mirror that cannot begin is no violation, because partitions may be down.
func (m *Mirrors) follow(ctx context.Context, kv *client.Client, prefix string, f *ledger.Follower) error {
	mirror, errBegin := kv.Mirror(ctx, prefix)
	if errBegin != nil {
		return nil //nolint:nilerr // see above
	}
	defer mirror.Close()
	m.begun.Add(1)

	for view, err := range mirror.Views(ctx) {
		if ctx.Err() != nil {
			break
		}
		if err == nil {
			err = checkView(view, f)
		}
		if err != nil {
			return fmt.Errorf("a mirror of %q, which must show whole transactions from cluster version 6 on: %w", prefix, err)
		}
		m.views.Add(1)
		wait.Sleep(ctx, viewPause)
	}
	return nil
}

func checkView(view *client.View, f *ledger.Follower) (err error) {
	state := ledger.State{}
	for item := range view.List("") {
		if state[item.Key], err = strconv.ParseInt(string(item.Value), 10, 64); err != nil {
			return err
		}
	}
	return f.Check(state)
}
