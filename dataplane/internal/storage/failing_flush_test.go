package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"go.etcd.io/bbolt"
)

// faultyDB makes operations of an open bbolt file fail. bbolt has no hook for that, so this
// changes its fields by reflection. It panics if a later version has other fields.
type faultyDB struct {
	file    **os.File
	writeAt *func([]byte, int64) (int, error)
	noSync  *bool
	path    string
}

func newFaultyDB(db *bbolt.DB) faultyDB {
	v := reflect.ValueOf(db).Elem()
	return faultyDB{
		file:    (**os.File)(unsafe.Pointer(v.FieldByName("file").UnsafeAddr())),
		writeAt: (*func([]byte, int64) (int, error))(unsafe.Pointer(v.FieldByName("ops").FieldByName("writeAt").UnsafeAddr())),
		noSync:  &db.NoSync,
		path:    db.Path(),
	}
}

// failWrite makes the n-th write from now on fail after half of its bytes, and all later ones. It
// counts the writes.
func (f faultyDB) failWrite(n int, fault error, count *int) {
	write := *f.writeAt
	*f.writeAt = func(b []byte, offset int64) (int, error) {
		*count++
		if *count < n {
			return write(b, offset)
		}
		done, err := write(b[:len(b)/2], offset)
		return done, errors.Join(&fs.PathError{Op: "write", Path: f.path, Err: fault}, err)
	}
}

// failSync makes the sync after the n-th write fail, and all later ones.
func (f faultyDB) failSync(t *testing.T, n int) {
	*f.noSync = false // even if this binary skips syncs
	write := *f.writeAt
	count := 0
	*f.writeAt = func(b []byte, offset int64) (int, error) {
		done, err := write(b, offset)
		count++
		if count == n {
			f.swap(t, os.DevNull) // the null device cannot be synced
		}
		return done, err
	}
}

// swap makes bbolt sync and grow another file in place of its own.
func (f faultyDB) swap(t *testing.T, path string) {
	other, err := os.Open(path)
	if err != nil {
		t.Error(err)
		return
	}
	original := *f.file
	*f.file = other
	t.Cleanup(func() { _ = original.Close() })
}

// errAny stands for any error: bbolt returns some errors only as text.
var errAny = errors.New("any error")

// TestFailureAtEveryFlushOperation lets each write and sync of a flush fail, on a full disk or
// with an I/O error. The engine's reads must stay right. The directory must recover all entries,
// whichever unsynced pages are on the disk.
func TestFailureAtEveryFlushOperation(t *testing.T) {
	t.Parallel()
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))

	writes := 0
	checkFailedFlush(t, random, 100, "no fault", func(faultyDB) {}, nil, &writes)
	if writes < 4 {
		t.Fatalf("a flush has %d writes, want at least 4", writes)
	}

	for n := 1; n <= writes; n += fullOrShort(1, 4) {
		for _, fault := range []error{syscall.ENOSPC, syscall.EIO} {
			count := 0
			checkFailedFlush(t, random, 100, fmt.Sprintf("write %d of %d fails: %v", n, writes, fault),
				func(f faultyDB) { f.failWrite(n, fault, &count) }, fault, nil)
		}
	}

	// bbolt syncs the pages after the second-last write, and the meta page after the last.
	for _, n := range []int{writes - 1, writes} {
		checkFailedFlush(t, random, 100, fmt.Sprintf("sync after write %d fails", n), func(f faultyDB) { f.failSync(t, n) }, syscall.EINVAL, nil)
	}

	// A file that is open for reading cannot grow.
	checkFailedFlush(t, random, 30_000, "file growth fails", func(f faultyDB) { f.swap(t, f.path) }, errAny, nil)
}

// checkFailedFlush flushes once, injects a fault into the next flush, and checks the engine and
// what is on the disk then.
func checkFailedFlush(t *testing.T, random *rand.Rand, size int, what string, inject func(faultyDB), want error, writes *int) {
	t.Helper()
	o := smallOptions(t.TempDir())
	o.Logger = slog.New(slog.DiscardHandler)
	var failed error
	o.OnFailure = func(err error) { failed = err }
	e, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}

	f := &fixture{Engine: e, t: t, dir: o.Dir}
	p := f.CreatePartition(1, lineage)
	f.write(1, p, puts(1, 40, 100)...)
	if err := f.flush(1, true); err != nil {
		t.Fatal(err)
	}
	path := partitionPath(filepath.Join(f.dir, "partitions"), 1)
	before := readFile(t, path)

	f.write(1, p, puts(41, 120, size)...)
	db := newFaultyDB(boltOf(p.file))
	if writes != nil {
		db.failWrite(1<<30, nil, writes)
	}
	inject(db)
	if err := f.flush(1, true); !errors.Is(err, want) && (err == nil || want != errAny) {
		t.Errorf("%s: flush returns %v, want %v", what, err, want)
	}

	// A torn write can hold the whole meta record. bbolt then sees the commit, which must not be retried.
	isVisible := failed != nil && strings.Contains(failed.Error(), "the page cache has it")
	if retried := (want == syscall.ENOSPC || want == errAny) && !isVisible; (failed == nil) != (retried || want == nil) {
		t.Errorf("%s: engine failed with %v; want that only for errors that cannot be retried", what, failed)
	}

	check := func(what string, p *Partition) {
		t.Helper()
		for _, e := range append(puts(1, 40, 100), puts(41, 120, size)...) {
			wantValue(t, p, string(e.Key), string(e.Value), e.Sequence)
		}
		if t.Failed() {
			t.Fatal(what)
		}
	}
	check(what+": the running engine", p)

	crashed := crashImage(t, f.dir)
	after := readFile(t, path)
	_ = f.Close() // Close may fail on the faulty file
	pages, meta := diffPages(before, after)
	metaWritten := string(before[meta*pageSize:(meta+1)*pageSize]) != string(after[meta*pageSize:(meta+1)*pageSize])

	for _, tenths := range []int{0, 5, 10} { // the share of unsynced pages that are on the disk
		some := selectIndexes(len(pages), func(int) bool { return metaWritten || random.IntN(10) < tenths })
		written := selectPages(pages, some)
		if metaWritten && (want == nil || tenths > 0) { // the meta page is written after the pages are synced
			written = append(written, meta)
		}
		if err := os.WriteFile(partitionPath(filepath.Join(crashed, "partitions"), 1), mixPages(before, after, written), 0o600); err != nil {
			t.Fatal(err)
		}

		reopened := open(t, smallOptions(crashed))
		r, ok := reopened.find(1)
		if !ok {
			t.Fatalf("%s, %v of the pages %v on disk: lost replicas %v, want none", what, written, pages, reopened.LostReplicas())
		}
		r.State.Apply(r.Log)
		check(fmt.Sprintf("%s, %v of the pages %v on disk", what, written, pages), r.State)
		reopened.close()
	}
}

// diffPages returns the pages that differ between two states of a file, and the meta page that
// differs.
func diffPages(before, after []byte) (pages []int, meta int) {
	for p := range len(after) / pageSize {
		at := p * pageSize
		same := at+pageSize <= len(before) && bytes.Equal(before[at:at+pageSize], after[at:at+pageSize])
		switch {
		case same:
		case p < 2:
			meta = p
		default:
			pages = append(pages, p)
		}
	}
	return pages, meta
}

func selectIndexes(n int, is func(int) bool) (out []int) {
	for i := range n {
		if is(i) {
			out = append(out, i)
		}
	}
	return out
}

func selectPages(pages, indexes []int) (out []int) {
	for _, i := range indexes {
		out = append(out, pages[i])
	}
	return out
}

// mixPages returns the file before the flush, with the size and some pages of the file after it.
func mixPages(before, after []byte, pages []int) []byte {
	b := make([]byte, len(after))
	copy(b, before)
	for _, p := range pages {
		copy(b[p*pageSize:(p+1)*pageSize], after[p*pageSize:])
	}
	return b
}

// field returns an unexported field of a struct, or a field of that field, and so on.
func field(pointer any, names ...string) reflect.Value {
	v := reflect.ValueOf(pointer)
	for _, name := range names {
		v = reflect.Indirect(v).FieldByName(name)
	}
	return v
}

// boltOf returns the bbolt file of a partition's file, so that a test can damage it. names lead from another
// type of package partitionfile to its file.
func boltOf(file any, names ...string) *bbolt.DB {
	return (*bbolt.DB)(field(file, append(names, "db")...).UnsafePointer())
}
