package watch

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/history"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/partition"
)

const partitions = 4

var errDone = errors.New("the test is done")

// world has one replica of each partition. It is a Reader too.
type world struct {
	t         *testing.T
	hub       *Hub
	log       *history.Log
	histories [partitions]*history.History
	values    map[string]*entry.Entry
	lineage   uint32
	onPage    func() // called after each page was read
	onChanges func() // called before a watch reads changes
	pageSize  int
	polls     atomic.Int64 // the calls of Changes and Skip
	stop      chan struct{}

	version      partition.ClusterVersion
	isDown       [partitions]atomic.Bool // no replica of the partition responds
	unfinished   [partitions]entry.Unfinished
	transactions uint64
	checks       int // the partitions that were asked for their locks
}

func newWorld(t *testing.T) *world {
	w := &world{
		t:        t,
		hub:      NewHub(partitions, 1<<20),
		log:      history.NewLog(1 << 20),
		values:   map[string]*entry.Entry{},
		lineage:  7,
		pageSize: 2,
		version:  partition.LatestClusterVersion,
		stop:     make(chan struct{}),
	}
	for i := range w.histories {
		w.histories[i] = w.log.Begin(0)
	}
	return w
}

// apply commits an entry.
func (w *world) apply(e *entry.Entry) { w.applyIn(partition.Of(e.Write(0).Key, partitions), e) }

func (w *world) applyIn(id partition.ID, e *entry.Entry) {
	e.ClusterVersion = w.version
	e.Request.Counter = 1
	e.Place(entry.Position{Sequence: w.histories[id].Last() + 1, Epoch: 1}, 0)
	for i := range e.WriteCount() {
		write := e.Write(i)
		delete(w.values, string(write.Key))
		if write.Kind == entry.Put {
			w.values[string(write.Key)] = write
		}
	}
	w.unfinished[id].Apply(e)
	w.histories[id].Add([]*entry.Entry{e})
}

func (w *world) put(key, value string) {
	_, existed := w.values[key]
	w.apply(&entry.Entry{Kind: entry.Put, Existed: existed, Key: []byte(key), Value: []byte(value)})
}

// feed passes everything on to the watches.
func (w *world) feed() {
	for _, f := range w.hub.Followed(nil) {
		if w.isDown[f.Partition].Load() {
			continue
		}
		b := ReadBatch(f.Partition, w.lineage, w.histories[f.Partition], f.At, AllEntries())
		if w.hub.Take(f, &b) {
			w.hub.Restart(f.Partition)
			w.hub.Begin(f.Partition, Offset{w.lineage, b.Last})
		}
	}
	w.hub.Flush(time.Now())

	asked, round := w.hub.BeginChecks()
	for _, f := range asked {
		if id := f.Partition; !w.isDown[id].Load() {
			w.checks++
			at := Offset{w.lineage, w.histories[id].Last()}
			w.hub.TakeChecks(round, []Batch{LocksBatch(id, at, w.unfinished[id].Entries())})
		}
	}
	w.hub.EndChecks(asked)
}

// reader is the Reader of one watch.
type reader struct {
	*world
	target Target
}

func (w reader) Page(after []byte, one bool) (listing.Page, error) {
	q := &listing.Query{Prefix: []byte(w.target.Text), IsKey: w.target.IsKey, After: after, Limit: w.pageSize, MaxBytes: 1 << 20, Values: true}
	if one {
		q.Limit = 1
	}
	page, err := listing.Merge(q, []listing.Source{&source{values: w.values}})
	if err != nil {
		w.t.Fatal(err)
	}
	first, count := w.target.Range(partitions)
	for i := range count {
		id := first + partition.ID(i)
		page.Offsets = append(page.Offsets, listing.PartitionOffset{Partition: id, Lineage: w.lineage, Sequence: w.histories[id].Last()})
	}
	if w.onPage != nil {
		w.onPage()
	}
	return page, nil
}

// read returns small batches, so that a watch needs several.
func (w *world) read(f Followed, q history.Query) (Batch, bool) {
	q.MaxBytes = min(q.MaxBytes, 150)
	return ReadBatch(f.Partition, w.lineage, w.histories[f.Partition], f.At, q), true
}

func (w *world) Changes(p Poll, isDown func() bool) (Batch, error) {
	for w.isDown[p.Partitions[0].Partition].Load() {
		if isDown() {
			return Batch{}, ErrDown
		}
		if err := w.sleep(hubCheckInterval); err != nil {
			return Batch{}, err
		}
	}
	if w.onChanges != nil {
		w.onChanges()
	}
	w.polls.Add(1)
	r, _ := p.Read(w.read, MaxBatchBytes)
	if r.Batches[0].Span() == 0 {
		return Batch{}, ErrNoHistory
	}
	return r.Batches[0], nil
}

func (w *world) Skip(p Poll) ([]Batch, error) {
	w.polls.Add(1)
	r, _ := p.Read(w.read, MaxBatchBytes)
	return r.Batches, nil
}

func (w *world) Await(ready <-chan struct{}) error {
	select {
	case <-ready:
		return nil
	case <-w.stop:
		return errDone
	}
}

func (w *world) AwaitFor(ready <-chan struct{}, d time.Duration) (bool, error) {
	select {
	case <-ready:
		return true, nil
	case <-time.After(d):
		return false, nil
	case <-w.stop:
		return false, errDone
	}
}

func (w *world) sleep(d time.Duration) error {
	_, err := w.AwaitFor(nil, d)
	return err
}

func (w *world) Map() *partition.Map {
	m := &partition.Map{ClusterVersion: w.version, Partitions: make([]partition.Configuration, partitions)}
	for i := range m.Partitions {
		m.Partitions[i].Lineage = w.lineage
	}
	return m
}

func (w *world) Now() time.Time { return time.Now() }

// source has all keys in order.
type source struct {
	values map[string]*entry.Entry
	key    []byte
}

func (s *source) Seek(key []byte) error {
	s.key = nil
	for k := range s.values {
		if k >= string(key) && (s.key == nil || k < string(s.key)) {
			s.key = []byte(k)
		}
	}
	return nil
}
func (s *source) Next() error            { return s.Seek(append(s.key, 0)) }
func (s *source) Expiry() listing.Expiry { return listing.Expiry{} }
func (s *source) Key() []byte            { return s.key }
func (s *source) Item(int) (listing.Item, error) {
	return listing.Item{Name: s.key, Value: s.values[string(s.key)].Value}, nil
}

// text describes events, as in "item a=1".
func text(c *Content) string {
	var words []string
	for _, e := range c.Events {
		switch e.Kind {
		case Item:
			words = append(words, fmt.Sprintf("item %s=%s", e.Item.Name, e.Item.Value))
		case Changed:
			words = append(words, fmt.Sprintf("%s=%s", e.Write.Key, e.Write.Value))
		case Bookmark:
			words = append(words, map[bool]string{true: "behind", false: "bookmark"}[len(e.Behind) > 0])
		default:
			words = append(words, [...]string{Resync: "resync", Synced: "synced", End: "end"}[e.Kind])
		}
	}
	return strings.Join(words, ",")
}

// watch runs a watch in the background. It returns what the watch sends.
func (w *world) watch(q Request) (messages chan *Content, end chan error) {
	messages = make(chan *Content, 100)
	end = make(chan error, 1)
	go func() {
		end <- w.hub.Run(q, reader{w, q.Target}, func(c *Content) error { messages <- c; return nil })
	}()
	return messages, end
}

// collect feeds the hub, and returns all messages until there are no more.
func (w *world) collect(messages chan *Content) (all []string, cursor string) {
	for range 5 {
		w.feed()
		synctest.Wait()
		synctest.Sleep(hubCheckInterval)
	}
	for {
		select {
		case c := <-messages:
			all = append(all, text(c))
			if c.Offsets != nil {
				cursor = c.Offsets.Cursor()
			}
		default:
			return all, cursor
		}
	}
}

func (w *world) want(messages chan *Content, want string) (cursor string) {
	w.t.Helper()
	got, cursor := w.collect(messages)
	if strings.Join(got, " | ") != want {
		w.t.Fatalf("got %s, want %s", strings.Join(got, " | "), want)
	}
	return cursor
}

func run(t *testing.T, test func(t *testing.T, w *world)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer func() {
			close(w.stop)
			synctest.Wait()
			if n := w.hub.Watches(); n != 0 {
				t.Errorf("%d watches are left, want none", n)
			}
		}()
		test(t, w)
	})
}
