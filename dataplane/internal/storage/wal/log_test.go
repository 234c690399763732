package wal_test

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/wal"
)

const (
	segmentSize = 2000
	salt        = 0x1122334455667788
)

func options(dir string, files wal.FileSystem) wal.Options {
	return wal.Options{Dir: dir, Salt: salt, SegmentSize: segmentSize, FS: files, Logger: slog.New(slog.DiscardHandler)}
}

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// batch returns the batch with an index. The payload has 100 to 1,000 bytes, and no zeros.
func batch(index uint64) []byte {
	return fmt.Appendf(make([]byte, wal.HeaderSize), "%0*d", 100+index*300%1200, index)
}

// open opens a WAL, and checks the payloads of its batches.
func open(o wal.Options) (*wal.Log, error) {
	return wal.Open(o, 0, func(b wal.StoredBatch) error {
		if !bytes.Equal(b.Payload, batch(b.Index)[wal.HeaderSize:]) {
			return errors.New("wrong payload")
		}
		return nil
	})
}

func create(t testing.TB, files wal.FileSystem) (*wal.Log, string) {
	t.Helper()
	return createWithSalt(t, files, salt)
}

func createWithSalt(t testing.TB, files wal.FileSystem, salt uint64) (*wal.Log, string) {
	t.Helper()
	o := options(t.TempDir(), files)
	o.Salt = salt
	must(t, wal.Create(o, batch(1)))
	l, err := open(o)
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l, o.Dir
}

// write writes the next batch, as the engine does.
func write(l *wal.Log) error {
	if l.IsSegmentFull() {
		return l.BeginSegment(batch(l.LastIndex() + 1))
	}
	return l.Append(batch(l.LastIndex() + 1))
}

func writeUpTo(t testing.TB, l *wal.Log, last uint64) {
	t.Helper()
	for l.LastIndex() < last {
		must(t, write(l))
	}
}

func verify(l *wal.Log) error { return l.Verify(func(int64) error { return nil }) }

func copyDir(t testing.TB, from string) string {
	t.Helper()
	to := t.TempDir()
	must(t, os.CopyFS(to, os.DirFS(from)))
	return to
}

func segmentPaths(t testing.TB, dir string) []string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "*.wal"))
	must(t, err)
	return paths
}

func readFile(t testing.TB, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	must(t, err)
	return b
}

// wantRejected opens a WAL. The error must wrap ErrCorrupt and name the file.
func wantRejected(t *testing.T, what, dir, path string) {
	t.Helper()
	l, err := open(options(dir, wal.OS{}))
	if err == nil {
		must(t, l.Close())
	}
	if !errors.Is(err, disk.ErrCorrupt) || !strings.Contains(err.Error(), filepath.Base(path)) {
		t.Errorf("%s: got %v, want ErrCorrupt with %s", what, err, filepath.Base(path))
	}
}

// crashes returns a file system that crashes before each of its operations in dir, while *dir is not "".
// check gets several states that each crash can leave.
func crashes(t *testing.T, dir *string, states int, check func(image, what string)) *faultfiles.Files {
	files := faultfiles.New()
	random := rand.New(rand.NewPCG(1, 2))
	count := 0
	files.At = func(operation string) error {
		count++
		for state := 0; state < states && *dir != ""; state++ {
			image := copyDir(t, *dir)
			must(t, files.Forget(image, *dir, func() bool { return random.IntN(states-1) < state }))
			check(image, fmt.Sprintf("crash before operation %d (%s), state %d", count, operation, state))
			must(t, os.RemoveAll(image))
		}
		return nil
	}
	return files
}

// TestCrashAtEveryOperation crashes while the WAL is written and truncated, and again during each
// recovery. The WAL must keep the durable batches that are not truncated. Once a recovery has passed the
// batches of a file on, the loss of that file must be noticed.
func TestCrashAtEveryOperation(t *testing.T) {
	t.Parallel()
	var dir string
	first, last := uint64(1), uint64(1)
	reopen := func(image, what string, files wal.FileSystem) {
		l, err := open(options(image, files))
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		if l.FirstIndex() > first || l.LastIndex() < last {
			t.Fatalf("%s: got batches %d to %d, want at least %d to %d", what, l.FirstIndex(), l.LastIndex(), first, last)
		}
		must(t, verify(l), l.Close())
	}

	l, created := create(t, crashes(t, &dir, 4, func(image, what string) {
		again := crashes(t, &image, 3, func(image, second string) { reopen(image, what+", then "+second, wal.OS{}) })
		reopen(image, what, again)
		paths := segmentPaths(t, image)
		must(t, again.Forget(image, image, func() bool { return false }))
		for _, path := range paths {
			must(t, os.Rename(path, path+".away"))
			wantRejected(t, what+", file lost", image, path)
			must(t, os.Rename(path+".away", path))
		}
	}))

	for dir = created; last < 12; {
		must(t, write(l))
		last++
		if len(segmentPaths(t, dir)) == 3 {
			first = last
			must(t, l.TruncateBefore(first))
		}
	}

	if first == 1 {
		t.Error("the WAL was never truncated")
	}
	if got := l.FirstIndex(); got != first {
		t.Errorf("the WAL begins with batch %d, want %d", got, first)
	}
	if paths := segmentPaths(t, dir); len(paths) > 2 {
		t.Errorf("the WAL has the files %v, want at most 2", paths)
	}
}

// TestOneOperationFails lets each operation fail once. A write on a full disk can be retried. After a
// failed sync, whatever its cause, and after an I/O error, the WAL must accept nothing more.
func TestOneOperationFails(t *testing.T) {
	t.Parallel()
	for _, fault := range []error{syscall.ENOSPC, syscall.EIO} {
		for n, hasFailed := 1, true; hasFailed; n++ {
			files := faultfiles.New()
			count := 0
			failed := ""
			l, dir := create(t, files)
			files.At = func(operation string) error {
				count++
				if count != n {
					return nil
				}
				failed = operation
				return &os.PathError{Op: operation, Path: dir, Err: fault}
			}

			var err error
			for l.LastIndex() < 10 && (err == nil || errors.Is(err, disk.ErrTransient)) {
				err = write(l)
			}
			what := fmt.Sprintf("operation %d (%s) fails with %v", n, failed, fault)
			if mustFail := failed == "sync"; (mustFail && err == nil) || (!mustFail && fault == syscall.ENOSPC && err != nil) {
				t.Errorf("%s: got %v", what, err)
			}
			if next := batch(l.LastIndex() + 1); err != nil && (l.Append(next) == nil || l.BeginSegment(next) == nil) {
				t.Errorf("%s: the WAL accepts a batch after %v", what, err)
			}

			must(t, files.Forget(dir, dir, func() bool { return false }))
			again, err := open(options(dir, wal.OS{}))
			if err != nil || again.LastIndex() < l.LastIndex() {
				t.Fatalf("%s: got %v, want a WAL with %d batches", what, err, l.LastIndex())
			}
			must(t, verify(again), again.Close())
			hasFailed = failed != ""
		}
	}
}

// TestEveryDamagedByte changes each written byte. Verify must notice the change. Open must reject the
// WAL, unless the byte is in the last batch or in an end mark.
func TestEveryDamagedByte(t *testing.T) {
	t.Parallel()
	const last = 7
	l, dir := create(t, wal.OS{})
	writeUpTo(t, l, last)
	paths := segmentPaths(t, dir)

	for n, path := range paths {
		whole := readFile(t, path)
		isTail := n == len(paths)-1
		end := len(bytes.TrimRight(whole, "\x00"))
		harmless := bytes.LastIndex(whole, whole[:8]) // each batch and end mark begins with the salt
		want := uint64(last)
		if isTail {
			want--
		}

		for at := range end {
			whole[at] ^= 4
			must(t, os.WriteFile(path, whole, 0o600))
			whole[at] ^= 4
			what := fmt.Sprintf("byte %d of file %d", at, n)
			if err := verify(l); !errors.Is(err, disk.ErrCorrupt) || !strings.Contains(err.Error(), path) {
				t.Fatalf("%s: Verify returns %v, want ErrCorrupt with the path", what, err)
			}

			if at < harmless {
				wantRejected(t, what, dir, path)
			} else if again, err := open(options(dir, wal.OS{})); err != nil || again.LastIndex() != want {
				t.Fatalf("%s: got %v, want a WAL with %d batches", what, err, want)
			} else {
				must(t, verify(again), again.Close())
				if rest := bytes.TrimRight(readFile(t, path)[harmless:], "\x00"); isTail && len(rest) > 0 {
					t.Fatalf("%s: %d bytes of the unfinished batch remain", what, len(rest))
				}
			}
		}

		must(t, os.WriteFile(path, whole, 0o600))
	}
}

// TestReplacedFile replaces each file. Verify and Open must notice that.
func TestReplacedFile(t *testing.T) {
	t.Parallel()
	l, dir := create(t, wal.OS{})
	other, otherDir := createWithSalt(t, wal.OS{}, salt+1)
	older := map[string][]byte{} // each file with its first batch only
	for last := range uint64(12) {
		writeUpTo(t, l, last)
		writeUpTo(t, other, last)
		if paths := segmentPaths(t, dir); older[paths[len(paths)-1]] == nil {
			older[paths[len(paths)-1]] = readFile(t, paths[len(paths)-1])
		}
	}

	paths := segmentPaths(t, dir)
	for n, path := range paths {
		whole := readFile(t, path)
		for what, content := range map[string][]byte{
			"empty": nil, "zeros": make([]byte, len(whole)), "truncated": whole[:segmentSize-1], "older": older[path],
			"of another WAL": readFile(t, segmentPaths(t, otherDir)[n]), "another file": readFile(t, paths[(n+1)%len(paths)]),
		} {
			must(t, os.WriteFile(path, content, 0o600))
			if err := verify(l); !errors.Is(err, disk.ErrCorrupt) {
				t.Errorf("file %d, %s: Verify returns %v, want ErrCorrupt", n, what, err)
			}
			if _, err := wal.Open(options(dir, wal.OS{}), l.LastIndex(), func(wal.StoredBatch) error { return nil }); !errors.Is(err, disk.ErrCorrupt) {
				t.Errorf("file %d, %s: Open returns %v, want ErrCorrupt", n, what, err)
			}
		}
		must(t, os.WriteFile(path, whole, 0o600))
	}
}

// Verify must not mistake a file that a truncation removes for a lost file.
func TestVerifyDuringTruncation(t *testing.T) {
	t.Parallel()
	l, dir := create(t, wal.OS{})
	writeUpTo(t, l, 12)
	must(t, l.BeginSegment(batch(13)), l.Verify(func(int64) error { return l.TruncateBefore(13) }))
	if paths := segmentPaths(t, dir); len(paths) != 1 {
		t.Errorf("got the files %v, want one", paths)
	}
}

// cacheOnly is a file system after a failed sync. Its files have bytes that are only in the page cache, and
// that only another write brings to the disk.
type cacheOnly struct {
	wal.OS
	onDisk map[string][]byte // by path
}

type cacheOnlyFile struct {
	wal.WritableFile
	onDisk []byte
}

func (c cacheOnly) Open(path string) (wal.WritableFile, error) {
	f, err := c.OS.Open(path)
	return cacheOnlyFile{f, c.onDisk[path]}, err
}

func (f cacheOnlyFile) WriteAt(b []byte, offset int64) (int, error) {
	copy(f.onDisk[offset:], b)
	return f.WritableFile.WriteAt(b, offset)
}

// Open must write everything again that the last call of Append or BeginSegment has written.
func TestOpenWritesLastWritesAgain(t *testing.T) {
	t.Parallel()
	l, dir := create(t, wal.OS{})
	for l.LastIndex() < 8 {
		before := copyDir(t, dir)
		must(t, write(l))
		files := cacheOnly{onDisk: map[string][]byte{}}
		for _, path := range segmentPaths(t, dir) {
			old, _ := os.ReadFile(filepath.Join(before, filepath.Base(path))) // a new file has only zeros
			files.onDisk[path] = append(old, make([]byte, len(readFile(t, path))-len(old))...)
		}

		again, err := open(options(dir, files))
		must(t, err)
		must(t, again.Close())
		for path, content := range files.onDisk {
			if !bytes.Equal(content, readFile(t, path)) {
				t.Errorf("after batch %d: a part of %s is only in the cache", l.LastIndex(), path)
			}
		}
	}
}

func TestCreateReplacesOnlyUnusedWAL(t *testing.T) {
	t.Parallel()
	l, dir := create(t, wal.OS{})
	must(t, wal.Create(options(copyDir(t, dir), wal.OS{}), batch(1)))
	for _, use := range []func() error{
		func() error { return write(l) },
		func() error { return errors.Join(l.BeginSegment(batch(3)[:wal.HeaderSize]), l.TruncateBefore(3)) },
	} {
		must(t, use())
		if err := wal.Create(options(dir, wal.OS{}), batch(1)); !errors.Is(err, wal.ErrNotEmpty) {
			t.Errorf("WAL with %d batches: got %v, want ErrNotEmpty", l.LastIndex(), err)
		}
	}
}

// FuzzOpen opens a WAL with two files of any content. If Open accepts them, the WAL must be whole and
// accept a batch.
func FuzzOpen(f *testing.F) {
	l, dir := create(f, wal.OS{})
	must(f, write(l), l.BeginSegment(batch(3)), write(l))
	paths := segmentPaths(f, dir)
	f.Add(readFile(f, paths[0]), readFile(f, paths[1]))
	f.Add(readFile(f, paths[0])[:1100], []byte{})
	f.Fuzz(func(t *testing.T, first, second []byte) {
		o := options(copyDir(t, dir), wal.OS{})
		paths := segmentPaths(t, o.Dir)
		must(t, os.WriteFile(paths[0], first, 0o600), os.WriteFile(paths[1], second, 0o600))
		l, err := open(o)
		if errors.Is(err, disk.ErrCorrupt) {
			return
		}
		must(t, err)
		must(t, write(l), verify(l), l.Close())
	})
}

// SyncData need not store the size of a new segment, and Open rejects a segment that is too short.
func TestSizeOfNewSegmentIsDurable(t *testing.T) {
	t.Parallel()
	files := faultfiles.New()
	o := options(t.TempDir(), files)
	o.SegmentSize = 2 << 20 // more than the zeros that are written ahead
	must(t, wal.Create(o, batch(1)))
	must(t, files.Forget(o.Dir, o.Dir, func() bool { return false }))

	l, err := open(o)
	must(t, err)
	must(t, l.Close())
}
