package storage

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

func TestMain(m *testing.M) {
	partitionfile.NewFilePageSize = pageSize

	// Every step of TestModel waits for the disk. -rapid.checks overrides this.
	if err := flag.Set("rapid.checks", "8"); err != nil {
		panic(err)
	}
	goleak.VerifyTestMain(m)
}

// hangLimit ends a wait of a test. Only a hang exceeds it, also on a busy machine.
const hangLimit = time.Minute

const lineage = 0xabcd1234

// smallOptions returns options with small limits, so that a test soon rotates, flushes and
// truncates. Files are compacted only where a test does it. Flushes run at the same time on any machine.
func smallOptions(dir string) Options {
	return Options{
		Dir: dir, NodeID: "n1", segmentBytes: 16 << 10, reserveFileBytes: 16 << 10, DiskReserve: 1, CompactRate: -1, AddressSpace: 1 << 30,
		flushWorkers: 4,
	}
}

// fixture is an engine in a test.
type fixture struct {
	*Engine
	t   *testing.T
	dir string
}

// open opens an engine that must not fail. It is closed at the end of the test.
func open(t *testing.T, o Options) *fixture {
	t.Helper()
	o.OnFailure = func(err error) { t.Errorf("storage failed: %v", err) }
	e, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := e.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	return &fixture{Engine: e, t: t, dir: o.Dir}
}

func (f *fixture) close() {
	f.t.Helper()
	if err := f.Close(); err != nil {
		f.t.Fatal(err)
	}
}

// sync appends records and waits for their sync.
func (f *fixture) sync(records ...entry.Record) {
	f.t.Helper()
	done := make(chan struct{})
	f.Append(records, func() { close(done) })
	select {
	case <-done:
	case <-time.After(hangLimit):
		f.t.Fatalf("append is not synced after %v", hangLimit)
	}
}

// write appends entries, waits for their sync, and applies them.
func (f *fixture) write(id partition.ID, p *Partition, entries ...*entry.Entry) {
	f.t.Helper()
	f.sync(records(id, entries...)...)
	p.Apply(entries)
}

func (f *fixture) recovered(id partition.ID) *RecoveredReplica {
	f.t.Helper()
	r, ok := f.find(id)
	if !ok {
		f.t.Fatalf("%s was not recovered; lost: %v", id, f.LostReplicas())
	}
	return r
}

func (f *fixture) find(id partition.ID) (*RecoveredReplica, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range f.Engine.recovered {
		if f.Engine.recovered[i].Partition == id {
			return &f.Engine.recovered[i], true
		}
	}
	return nil, false
}

func records(id partition.ID, entries ...*entry.Entry) []entry.Record {
	var out []entry.Record
	for _, e := range entries {
		out = append(out, entry.Record{Partition: id, Lineage: lineage, Entry: e})
	}
	return out
}

func put(sequence uint64, key, value string) *entry.Entry {
	return &entry.Entry{
		Position: entry.Position{Sequence: sequence, Epoch: 1}, Kind: entry.Put, Key: []byte(key), Value: []byte(value),
		Request: entry.RequestID{Origin: 7, Incarnation: 1, Counter: sequence}, LowestOpen: sequence - min(sequence, 5),
	}
}

func remove(sequence uint64, key string) *entry.Entry {
	e := put(sequence, key, "")
	e.Kind = entry.Delete
	e.Existed = true
	e.Value = nil
	return e
}

func inEpoch(epoch partition.Epoch, e *entry.Entry) *entry.Entry {
	e.Epoch = epoch
	return e
}

// puts returns entries with the sequences first to last. Each has its own key and a value of size
// bytes.
func puts(first, last uint64, size int) []*entry.Entry {
	var out []*entry.Entry
	for s := first; s <= last; s++ {
		out = append(out, put(s, fmt.Sprintf("key-%06d", s), fmt.Sprintf("%0*d", size, s)))
	}
	return out
}

func sequences(entries []*entry.Entry) []uint64 {
	var out []uint64
	for _, e := range entries {
		out = append(out, e.Sequence)
	}
	return out
}

func wantValue(t *testing.T, p *Partition, key, value string, sequence uint64) {
	t.Helper()
	got, v, ok, err := p.Get([]byte(key))
	switch {
	case err != nil || !ok:
		t.Errorf("get %q: found %v, %v; want %q at %d", key, ok, err, value, sequence)
	case string(got) != value:
		t.Errorf("get %q: value %q, want %q", key, got, value)
	case v.Sequence != sequence:
		t.Errorf("get %q: sequence %d, want %d", key, v.Sequence, sequence)
	}

	v, ok, err = p.Lookup([]byte(key))
	switch {
	case err != nil || !ok:
		t.Errorf("look up %q: found %v, %v; want sequence %d", key, ok, err, sequence)
	case v.Sequence != sequence:
		t.Errorf("look up %q: sequence %d, want %d", key, v.Sequence, sequence)
	}
}

func wantAbsent(t *testing.T, p *Partition, key string) {
	t.Helper()
	if v, _, ok, err := p.Get([]byte(key)); ok || err != nil {
		t.Errorf("get %q: %q, found %v, %v; want none", key, v, ok, err)
	}
}

// crashImage copies a data directory in the state in which a crash could leave it.
func crashImage(t *testing.T, from string) string {
	t.Helper()
	walNames := func(dir string) []string {
		names, _ := fs.Glob(os.DirFS(dir), "wal/*") // the pattern is valid
		return names
	}
	for {
		to := t.TempDir()
		err := copyDirectory(from, to)
		if err == nil && slices.Equal(walNames(from), walNames(to)) {
			return to
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			t.Fatal(err)
		}
		// A name changed while the files were copied: no crash could leave that state.
	}
}

// copyDirectory copies a data directory without its reserve. It copies the WAL first, so that the WAL
// confirms no flush that the copied partition files lack.
func copyDirectory(from, to string) error {
	if err := os.CopyFS(filepath.Join(to, "wal"), os.DirFS(filepath.Join(from, "wal"))); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return fs.WalkDir(os.DirFS(from), ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || path == reserveFile:
			return err
		case path == "wal":
			return fs.SkipDir
		case d.IsDir():
			return os.MkdirAll(filepath.Join(to, path), 0o755)
		}
		return copyBytes(filepath.Join(from, path), filepath.Join(to, path))
	})
}

func copyBytes(from, to string) error {
	b, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, b, 0o644)
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	if err := copyBytes(from, to); err != nil {
		t.Fatal(err)
	}
}

// scrubber returns a scrubber that the test steps, and that hardly pauses.
func (f *fixture) scrubber() *scrubber {
	return &scrubber{engine: f.Engine, rate: 1 << 40, quit: f.flusher.quit}
}

// fullOrShort returns short with the flag -short, else full. make test and the race detector run
// a sample of the cases, and make ci runs all.
func fullOrShort[T any](full, short T) T {
	if testing.Short() {
		return short
	}
	return full
}

// scrubOnce verifies a whole file, as the scrub does.
func scrubOnce(f *partitionfile.File, id partition.ID, generation uint64) error {
	s, err := f.BeginScrub(id, generation, nil)
	if err != nil {
		return err
	}
	defer s.Close()
	for done := false; !done && err == nil; {
		_, done, err = s.Step(scrubBatchBytes)
	}
	return err
}

var pageSize = faultfiles.PageSize()

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func writeByte(t *testing.T, path string, at int, b byte) {
	t.Helper()
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.WriteAt([]byte{b}, int64(at)); err != nil {
		t.Fatal(err)
	}
}

// Drop ends the partition's replica and removes its file. It waits for the disk.
func (e *Engine) Drop(id partition.ID) error { return e.BeginDrop(id)() }
