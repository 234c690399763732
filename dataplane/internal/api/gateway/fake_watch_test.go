package gateway

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/history"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// fakeWatches runs the watches of a fakeBackend with the real hub.
type fakeWatches struct {
	hub       *watch.Hub
	log       *history.Log
	histories []*history.History // one history for each partition

	mu      sync.Mutex
	lineage uint32
	open    int
	stop    chan struct{} // stops the goroutine that feeds the hub
	// onPage, if set, is called before each page of the initial contents.
	onPage func(ctx context.Context) error
	onSend func(*watch.Content) // if set, is called before each message
}

const fakePartitions = 8

func newFakeWatches() *fakeWatches {
	w := &fakeWatches{hub: watch.NewHub(fakePartitions, 1<<20), log: history.NewLog(16 << 20), lineage: lineage}
	for range fakePartitions {
		w.histories = append(w.histories, w.log.Begin(0))
	}
	return w
}

// add adds a write to the history of its partition. All partitions have the same sequences, so the others
// get an entry without effect.
func (w *fakeWatches) add(sequence uint64, op *replica.Operation, existed bool) {
	for id, h := range w.histories {
		e := &entry.Entry{Kind: entry.Noop}
		if partition.ID(id) == op.Partition {
			e = &entry.Entry{
				Kind: entry.Put, Existed: existed, Refreshed: op.Action == replica.Touch, Request: op.Request,
				Format: op.Format, Key: slices.Clone(op.Key), Value: op.Value,
			}
			if op.Action == replica.Delete {
				e.Kind = entry.Delete
			}
			if op.TTL > 0 {
				e.Expires = entry.LoggedTime(op.TTL.Milliseconds())
			}
		}
		e.Place(entry.Position{Sequence: sequence, Epoch: 1}, 0)
		h.Add([]*entry.Entry{e})
	}
}

// feed passes all changes on to the watches.
func (w *fakeWatches) feed() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, f := range w.hub.Followed(nil) {
		b := watch.ReadBatch(f.Partition, w.lineage, w.histories[f.Partition], f.At, watch.AllEntries())
		if w.hub.Take(f, &b) {
			w.hub.Restart(f.Partition)
		}
	}
	w.hub.Flush(time.Now())
}

// run feeds the hub while there are watches.
func (w *fakeWatches) run(stop chan struct{}) {
	ticker := time.NewTicker(100 * time.Millisecond)
	defer ticker.Stop()
	for {
		changed := w.log.Changed()
		w.feed()
		select {
		case <-changed:
		case <-w.hub.Wake():
		case <-ticker.C:
		case <-stop:
			return
		}
	}
}

func (w *fakeWatches) count(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.open += n
	switch {
	case n > 0 && w.open == 1:
		w.stop = make(chan struct{})
		go w.run(w.stop)
	case w.open == 0:
		close(w.stop)
	}
}

// loseHistory makes all watches begin again, as an unsafe recovery does.
func (w *fakeWatches) loseHistory() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lineage++
}

// Watch implements Backend.
func (f *fakeBackend) Watch(ctx context.Context, q watch.Request, send func(*watch.Content) error) error {
	f.watches.count(1)
	defer f.watches.count(-1)
	return f.watches.hub.Run(q, &fakeReader{f, ctx, &q}, func(c *watch.Content) error {
		if f.watches.onSend != nil {
			f.watches.onSend(c)
		}
		return send(c)
	})
}

// fakeReader is the watch.Reader of one watch.
type fakeReader struct {
	*fakeBackend
	ctx     context.Context
	request *watch.Request
}

func (r *fakeReader) Page(after []byte, one bool) (listing.Page, error) {
	if r.watches.onPage != nil {
		if err := r.watches.onPage(r.ctx); err != nil {
			return listing.Page{}, err
		}
	}

	q := &listing.Query{Prefix: []byte(r.request.Text), IsKey: r.request.IsKey, After: after, Limit: 2, MaxBytes: 1 << 20, Values: r.request.Values}
	if one {
		q.Limit = 1
	}

	var all []partition.ID
	first, count := r.request.Range(fakePartitions)
	for i := range count {
		all = append(all, first+partition.ID(i))
	}

	r.watches.mu.Lock()
	lineage := r.watches.lineage
	r.watches.mu.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	page, _ := r.page("n2", q, all)
	for _, id := range all {
		page.Offsets = append(page.Offsets, listing.PartitionOffset{Partition: id, Lineage: lineage, Sequence: r.watches.histories[id].Last()})
	}
	return page, nil
}

func (r *fakeReader) readBatch(f watch.Followed, q history.Query) (watch.Batch, bool) {
	return watch.ReadBatch(f.Partition, f.At.Lineage, r.watches.histories[f.Partition], f.At, q), true
}

func (r *fakeReader) Changes(p watch.Poll, _ func() bool) (watch.Batch, error) {
	result, _ := p.Read(r.readBatch, watch.MaxBatchBytes)
	if result.Batches[0].Span() == 0 {
		return watch.Batch{}, watch.ErrNoHistory
	}
	return result.Batches[0], nil
}

func (r *fakeReader) Skip(p watch.Poll) ([]watch.Batch, error) {
	result, _ := p.Read(r.readBatch, watch.MaxBatchBytes)
	return result.Batches, nil
}

func (r *fakeReader) Await(ready <-chan struct{}) error {
	select {
	case <-ready:
		return nil
	case <-r.ctx.Done():
		return context.Cause(r.ctx)
	}
}

func (r *fakeReader) AwaitFor(ready <-chan struct{}, d time.Duration) (bool, error) {
	select {
	case <-ready:
		return true, nil
	case <-time.After(d):
		return false, nil
	case <-r.ctx.Done():
		return false, context.Cause(r.ctx)
	}
}

// Map returns a map of cluster version 5, so that a new watch needs no lock checks, which the fake does not provide.
func (r *fakeReader) Map() *partition.Map {
	return &partition.Map{ClusterVersion: partition.ClusterVersion5}
}

func (r *fakeReader) Now() time.Time { return time.Now() }
