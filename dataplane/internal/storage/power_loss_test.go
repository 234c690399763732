package storage

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// powerLoss makes copies of a data directory in the state after a power loss: without the
// unsynced writes to the WAL and to watched partition files, and without the unsynced names in
// partitions/.
type powerLoss struct {
	t   *testing.T
	dir string
	wal *faultfiles.Files

	// files is held while partition files are written to. A copy made meanwhile would have a
	// state that no power loss can leave.
	files sync.Mutex

	mu      sync.Mutex
	names   map[string]os.FileInfo   // in partitions/, as of their last sync
	content map[string]*unsyncedFile // by path when watch was called
	images  int
	check   atomic.Pointer[func(dir, when string)] // called with each copy
	active  atomic.Bool                            // lose power before operations on the WAL
}

func newPowerLoss(t *testing.T) *powerLoss {
	p := &powerLoss{t: t, dir: t.TempDir(), wal: faultfiles.New(), names: map[string]os.FileInfo{}, content: map[string]*unsyncedFile{}}
	p.watchWAL()
	return p
}

// options returns options for an engine in the directory.
func (p *powerLoss) options() Options {
	o := smallOptions(p.dir)
	o.ScrubRate = -1
	o.WALFiles = p.wal
	o.syncPartitionsDir = p.syncNames
	return o
}

// syncNames is Options.syncPartitionsDir. It loses power before it syncs.
func (p *powerLoss) syncNames(dir string) error {
	if p.check.Load() != nil {
		p.losePower("before names are synced")
	}
	list, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	clear(p.names)
	for _, n := range list {
		if p.names[n.Name()], err = n.Info(); err != nil {
			return err
		}
	}
	return nil
}

// everyOperation loses power before every later operation on the WAL, except while a
// partition file is written to. check opens the directory in that state.
func (p *powerLoss) everyOperation(check func(dir, when string)) {
	p.check.Store(&check)
	p.active.Store(true)
}

// watchWAL makes every WAL operation lose power first, once everyOperation was called. It must
// be called before the WAL is used.
func (p *powerLoss) watchWAL() {
	p.wal.At = func(operation string) error {
		if p.active.Load() && p.files.TryLock() {
			defer p.files.Unlock()
			p.losePower("before a " + operation + " of the WAL")
		}
		return nil
	}
}

// flush flushes partition 1.
func (p *powerLoss) flush(f *fixture) {
	p.t.Helper()
	p.files.Lock()
	defer p.files.Unlock()
	if err := f.flush(1, true); err != nil {
		p.t.Fatal(err)
	}
}

// losePower copies the directory as a power loss would leave it now, and calls check.
func (p *powerLoss) losePower(when string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	crashed := crashImage(p.t, p.dir)
	if err := p.wal.Forget(crashed, p.dir, func() bool { return false }); err != nil {
		p.t.Error(err)
	}

	for path, f := range p.content {
		if err := f.forget(filepath.Join(crashed, "partitions"), p.nameOf(path, f)); err != nil {
			p.t.Error(err)
		}
	}
	if err := p.forgetNames(filepath.Join(crashed, "partitions")); err != nil {
		p.t.Error(err)
	}

	p.images++
	(*p.check.Load())(crashed, when)
	if err := os.RemoveAll(crashed); err != nil {
		p.t.Error(err)
	}
}

// nameOf returns the current name of a watched file, which may have been renamed.
func (p *powerLoss) nameOf(path string, f *unsyncedFile) string {
	list, err := os.ReadDir(filepath.Join(p.dir, "partitions"))
	if err != nil {
		p.t.Error(err)
	}
	for _, n := range list {
		if info, err := n.Info(); err == nil && os.SameFile(info, f.info) {
			return n.Name()
		}
	}
	return filepath.Base(path)
}

// forgetNames renames the files of a copy to their last synced names, and removes those that have
// none.
func (p *powerLoss) forgetNames(image string) error {
	now, err := os.ReadDir(filepath.Join(p.dir, "partitions"))
	if err != nil {
		return err
	}

	for _, n := range now {
		info, err := n.Info()
		if err != nil {
			return err
		}
		synced := ""
		for name, was := range p.names {
			if os.SameFile(info, was) {
				synced = name
			}
		}

		path := filepath.Join(image, n.Name())
		if synced == "" {
			err = os.Remove(path)
		} else if synced != n.Name() {
			err = os.Rename(path, filepath.Join(image, synced))
		}
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

// unsyncedWrite is a write with the content before it.
type unsyncedWrite struct {
	offset        int64
	before, after []byte
}

// unsyncedFile has the unsynced writes to a partition file.
type unsyncedFile struct {
	info       os.FileInfo
	committing bool // a commit is writing; used by its goroutine only
	mu         sync.Mutex
	unsynced   []unsyncedWrite
}

// watch records the writes to a partition file. It assumes that bbolt syncs at the end of each
// commit, unless NoSync is set, and ignores other syncs.
func (p *powerLoss) watch(f *bbolt.DB) {
	info, err := os.Stat(f.Path())
	if err != nil {
		p.t.Fatal(err)
	}
	loss := &unsyncedFile{info: info}
	p.mu.Lock()
	p.content[f.Path()] = loss
	p.mu.Unlock()

	db := newFaultyDB(f)
	write := *db.writeAt
	*db.writeAt = func(b []byte, offset int64) (int, error) {
		u := unsyncedWrite{offset: offset, before: make([]byte, len(b)), after: append([]byte(nil), b...)}
		_, _ = (*db.file).ReadAt(u.before, offset) // bytes after the end of the file are zero
		if !loss.committing {
			p.files.Lock()
			loss.committing = true
		}

		loss.mu.Lock()
		defer loss.mu.Unlock()
		loss.unsynced = append(loss.unsynced, u)
		if meta := offset < 2*int64(pageSize); meta { // the last write of a commit; its sync follows
			if !f.NoSync {
				loss.unsynced = nil
			}
			defer p.files.Unlock()
			loss.committing = false
		}
		return write(b, offset)
	}
}

func (f *unsyncedFile) forget(image, name string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	file, err := os.OpenFile(filepath.Join(image, name), os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, write := range slices.Backward(f.unsynced) {
		if _, err := file.WriteAt(write.before, write.offset); err != nil {
			return disk.JoinClose(err, file)
		}
	}
	return file.Close()
}

// wantEntries opens a directory. Partition 1 must have at least the entries up to a sequence,
// with their values.
func wantEntries(t *testing.T, dir, when string, acked uint64, size int) {
	t.Helper()
	o := smallOptions(dir)
	o.ScrubRate = -1
	o.OnFailure = func(err error) { t.Errorf("%s: %v", when, err) }
	e, err := Open(o)
	if err != nil {
		t.Errorf("%s: %v", when, err)
		return
	}
	defer e.Close() //nolint:errcheck // only read from

	for _, lost := range e.LostReplicas() {
		t.Errorf("%s: %s is lost: %v", when, lost.Partition, lost.Reason)
	}
	list := e.TakeRecovered()
	if len(list) != 1 {
		if acked > 0 {
			t.Errorf("%s: recovered %d replicas, want 1", when, len(list))
		}
		return
	}

	r := &list[0]
	r.State.Apply(r.Log)
	if at, _ := r.State.Applied(); at.Sequence < acked {
		t.Errorf("%s: recovered entries up to %d, want at least %d, which were acknowledged", when, at.Sequence, acked)
	}
	for _, e := range puts(1, acked, size) {
		wantValue(t, r.State, string(e.Key), string(e.Value), e.Sequence)
	}
}

// TestPowerLossAfterFlush loses power around flushes that create a file. The file's name must
// be durable before the flushed record in the WAL is.
func TestPowerLossAfterFlush(t *testing.T) {
	t.Parallel()
	p := newPowerLoss(t)
	f := open(t, p.options())
	state := f.CreatePartition(1, lineage)
	var acked atomic.Uint64
	p.everyOperation(func(dir, when string) { wantEntries(t, dir, when, acked.Load(), 20) })

	for n := uint64(1); n <= 60; n += 10 {
		f.write(1, state, puts(n, n+9, 20)...)
		acked.Store(n + 9)
		if n%20 == 1 {
			p.flush(f)
		}
	}

	p.losePower("at the end")
	if p.images < 12 {
		t.Errorf("%d power losses, want at least 12", p.images)
	}
}

// TestPowerLossDuringInstall loses power while a received snapshot replaces a replica. Each
// time one of the two must be complete.
func TestPowerLossDuringInstall(t *testing.T) {
	t.Parallel()
	from := open(t, smallOptions(t.TempDir()))
	from.write(1, from.CreatePartition(1, lineage), puts(1, 300, 2000)...) // this much data needs several transactions
	s, all := chunks(t, from.Engine, 1)

	p := newPowerLoss(t)
	f := open(t, p.options())
	f.write(1, f.CreatePartition(1, lineage), puts(1, 5, 2000)...)
	var installed atomic.Bool
	p.everyOperation(func(dir, when string) {
		if installed.Load() {
			wantEntries(t, dir, when, 300, 2000)
		} else {
			wantEntries(t, dir, when, 5, 2000)
		}
	})

	r, err := f.Receive(1, s.Lineage, s.Applied)
	if err != nil {
		t.Fatal(err)
	}
	p.watch(boltOf(r.writer, "file"))
	for _, c := range all {
		if err := r.Write(c); err != nil {
			t.Fatal(err)
		}
	}

	state, err := r.Commit()
	if err != nil {
		t.Fatal(err)
	}
	installed.Store(true)
	p.losePower("after the installation")

	f.write(1, state, put(301, "after", "y"))
	p.losePower("after another write")
	if p.images < 4 {
		t.Errorf("%d power losses, want at least 4", p.images)
	}
}

// TestPowerLossDuringWALTruncation truncates the WAL while a batch that begins a WAL segment is
// being gathered. The older segments must stay until the checkpoint in that batch is durable.
func TestPowerLossDuringWALTruncation(t *testing.T) {
	t.Parallel()
	p := newPowerLoss(t)
	o := p.options()
	// WAL segments of 4 KiB.
	o.WALRetention = 128 << 10
	o.segmentBytes = 4 << 10
	f := open(t, o)

	state := f.CreatePartition(1, lineage)
	f.write(1, state, puts(1, 20, 300)...)
	p.flush(f)
	waittest.Eventually(t, "all entries are flushed", func() bool {
		entries, _ := f.retention.unflushedEntries(1)
		return len(entries) == 0
	})

	adopted := entry.Record{Partition: 1, Lineage: lineage, Adopted: 2, Configuration: exampleConfiguration(1, 2)}
	f.sync(slices.Repeat([]entry.Record{adopted}, 100)...) // these records fill a WAL segment, and need not be kept
	check := func(dir, when string) { wantEntries(t, dir, when, 20, 300) }
	p.check.Store(&check)

	f.manifest.mu.Lock() // the lock blocks the checkpoint
	done := make(chan struct{})
	f.Append([]entry.Record{adopted}, func() { close(done) })
	begun := func() bool { return f.retention.lastSegment() > f.wal.LastIndex() }
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(10 * time.Second); !begun() && time.Now().Before(deadline); {
		<-tick.C
	}
	blocked := begun()

	f.flusher.truncateWAL()
	p.losePower("before the checkpoint is written")
	f.manifest.mu.Unlock()
	<-done
	if !blocked {
		t.Error("no WAL segment was begun")
	}

	f.flusher.truncateWAL()
	p.losePower("after the checkpoint is written")
}
