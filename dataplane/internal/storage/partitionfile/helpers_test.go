package partitionfile

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"testing"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles"
	"github.com/holdfast-io/holdfast/partition"
)

func TestMain(m *testing.M) {
	NewFilePageSize = pageSize

	// A stuck file abandons the calls that wait for bbolt's locks.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("go.etcd.io/bbolt.(*Tx).Commit"), goleak.IgnoreAnyFunction("go.etcd.io/bbolt.(*Tx).Rollback"))
}

const lineage = 0xabcd1234

// scrubBatchBytes is the size of a scrub's step, unless a test needs many steps.
const scrubBatchBytes = 128 << 10

// testFile is the file of partition 1, generation 1, with the state that the engine keeps in memory.
type testFile struct {
	*File
	t        *testing.T
	next     Flush // the next flush continues the meta record
	requests Requests
	failed   error // the error of a flush; no other flush may follow
}

// newTestFile returns a file with entries. The file is closed at the end of the test.
func newTestFile(t *testing.T, entries ...*entry.Entry) *testFile {
	t.Helper()
	return newTestFileIn(t, t.TempDir(), entries...)
}

func newTestFileIn(t *testing.T, dir string, entries ...*entry.Entry) *testFile {
	t.Helper()
	file, err := Create(filepath.Join(dir, "00001.db"), minMapSize)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = file.Close() }) // bbolt may report the corrupt pages of a test
	f := &testFile{File: file, t: t, next: Flush{Meta: Meta{Partition: 1, Lineage: lineage, Generation: 1}}, requests: NewRequests()}
	f.flush(entries...)
	return f
}

// tryFlush applies entries, and writes them to the file.
func (f *testFile) tryFlush(entries ...*entry.Entry) error {
	if f.failed != nil {
		return f.failed
	}
	m := &f.next.Meta
	for _, e := range entries {
		m.Applied = e.Position
		m.LoggedTime = max(m.LoggedTime, e.LoggedAt)
		m.Hash = NextHash(m.Hash, e)
		f.requests.Record(e)
	}
	f.next.Entries = entries
	f.next.Sessions = f.requests.TakeChanged()
	_, f.failed = f.Write(&f.next, 32<<20)
	return f.failed
}

func (f *testFile) flush(entries ...*entry.Entry) {
	f.t.Helper()
	if err := f.tryFlush(entries...); err != nil {
		f.t.Fatal(err)
	}
}

// get is Get without a limit.
func (f *File) get(key []byte) (value []byte, version entry.Version, found bool, err error) {
	value, _, version, found, err = f.Get(ForRequest, key, AnySize)
	return value, version, found, err
}

// listKeys reads up to limit items, beginning at a key.
func listKeys(f *File, from []byte, limit int) ([]ScanItem, error) {
	return iterate(f, ForList, forward, from, limit)
}

// listBefore reads up to limit items that precede a key, in descending order.
func listBefore(f *File, before []byte, limit int) ([]ScanItem, error) {
	return iterate(f, ForList, backward, before, limit)
}

func iterate(f *File, reader Reader, direction int, bound []byte, limit int) (items []ScanItem, err error) {
	var scan Iterator
	if err := scan.Begin(f, reader); err != nil {
		return nil, err
	}
	defer scan.Close()

	seek := scan.Seek
	step := scan.Next
	if direction == backward {
		seek = scan.SeekBefore
		step = scan.Prev
	}
	for err = seek(bound); err == nil && scan.Key() != nil && len(items) < limit; err = step() {
		item, err := scan.Item(math.MaxInt)
		if err != nil {
			return nil, err
		}
		items = append(items, item)
	}
	return items, err
}

// newWriter returns a writer for a snapshot of partition 1 at a position.
func newWriter(t *testing.T, at entry.Position) *SnapshotWriter {
	t.Helper()
	w, err := NewSnapshotWriter(filepath.Join(t.TempDir(), "00001.db"), minMapSize, Meta{Partition: 1, Lineage: lineage, Applied: at}, unpaced())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := w.Abort(); err != nil {
			t.Error(err)
		}
	})
	return w
}

// chunks reads a whole snapshot.
func (f *testFile) chunks() (all [][]byte) {
	f.t.Helper()
	s, err := f.BeginSnapshot(lineage, unpaced())
	if err != nil {
		f.t.Fatal(err)
	}
	defer s.Close()
	for {
		chunk, err := s.Next()
		if errors.Is(err, io.EOF) {
			return all
		}
		if err != nil {
			f.t.Fatal(err)
		}
		all = append(all, chunk)
	}
}

func put(sequence uint64, key, value string) *entry.Entry {
	return &entry.Entry{
		Position: entry.Position{Sequence: sequence, Epoch: 1}, Kind: entry.Put, Key: []byte(key), Value: []byte(value),
		Request: entry.RequestID{Origin: 7, Incarnation: 1, Counter: sequence}, LowestOpen: sequence - min(sequence, 5),
	}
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

// fullOrShort returns short with the flag -short, else full. make test and the race detector run
// a sample of the cases, and make ci runs all.
func fullOrShort[T any](full, short T) T {
	if testing.Short() {
		return short
	}
	return full
}

var pageSize = faultfiles.PageSize()

// pageScale multiplies the data of tests that need a certain number of pages.
var pageScale = pageSize / 4096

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

// scrubOnce verifies a whole file, as the scrub does.
func scrubOnce(f *File, id partition.ID, generation uint64) error {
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

func unpaced() *Pacer { return NewPacer(1<<60, 1<<60) }
