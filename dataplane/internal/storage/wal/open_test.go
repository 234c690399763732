package wal_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/wal"
)

// wantBatches opens a WAL, which must be whole and end with the batch last.
func wantBatches(t *testing.T, dir string, last uint64) {
	t.Helper()
	l, err := open(options(dir, wal.OS{}))
	must(t, err)
	must(t, verify(l), l.Close())
	if l.LastIndex() != last {
		t.Fatalf("the WAL ends with batch %d, want %d", l.LastIndex(), last)
	}
}

// written returns the content of a file without the zeros at its end.
func written(t *testing.T, path string) []byte {
	t.Helper()
	return bytes.TrimRight(readFile(t, path), "\x00")
}

// TestKillThenPowerLoss kills the process before each operation. The restart finds the unsynced writes in the
// page cache. A power loss after the restart must keep all batches that the restart has passed on.
func TestKillThenPowerLoss(t *testing.T) {
	t.Parallel()
	for n, isKilled := 1, true; isKilled; n++ {
		files := faultfiles.New()
		count := 0
		l, dir := create(t, files)
		files.At = func(string) error {
			count++
			if count >= n {
				return syscall.EIO
			}
			return nil
		}

		var err error
		for l.LastIndex() < 12 && err == nil {
			if err = write(l); err == nil && len(segmentPaths(t, dir)) == 3 {
				err = l.TruncateBefore(l.LastIndex())
			}
		}
		isKilled = err != nil

		files.At = func(string) error { return nil }
		restarted, err := open(options(dir, files))
		must(t, err)
		must(t, restarted.Close(), files.Forget(dir, dir, func() bool { return false }))
		wantBatches(t, dir, restarted.LastIndex())
	}
}

// After a failed sync, the system may evict the last batch as soon as Open has read the batch.
func TestOpenWritesEvictedBatchAgain(t *testing.T) {
	t.Parallel()
	l, dir := create(t, wal.OS{})
	path := segmentPaths(t, dir)[0]
	onDisk := readFile(t, path)
	must(t, write(l))

	files := faultfiles.New()
	files.At = func(operation string) error {
		if operation == "open" {
			return os.WriteFile(path, onDisk, 0o600)
		}
		return nil
	}

	again, err := open(options(dir, files))
	must(t, err)
	must(t, again.Close())
	wantBatches(t, dir, 2)
}

// A damaged file after a damaged end mark looks like an unfinished file, except for what follows.
func TestDamagedEndMarkAndNextFile(t *testing.T) {
	t.Parallel()
	for what, test := range map[string]struct {
		last   uint64
		zeroed int // bytes at the start of the second file
	}{"later batches": {last: 5, zeroed: 100}, "later files": {last: 8, zeroed: 2 * segmentSize}} {
		l, dir := create(t, wal.OS{})
		writeUpTo(t, l, test.last)
		paths := segmentPaths(t, dir)
		first, second := readFile(t, paths[0]), readFile(t, paths[1])
		first[bytes.LastIndex(first, first[:8])] ^= 1 // the end mark begins with the salt
		clear(second[:min(test.zeroed, len(second))])
		must(t, os.WriteFile(paths[0], first, 0o600), os.WriteFile(paths[1], second, 0o600))
		wantRejected(t, what, dir, paths[1])
	}
}

// Batches with a different salt are invalid, whether the disk or a client has put them after the last batch.
// Open must overwrite these bytes with zeros.
func TestBatchesWithAnotherSalt(t *testing.T) {
	t.Parallel()
	other, otherDir := createWithSalt(t, wal.OS{}, salt+1)
	writeUpTo(t, other, 3)

	for what, add := range map[string]func(l *wal.Log, path string, foreign []byte) []byte{
		"after the last batch": func(_ *wal.Log, path string, foreign []byte) []byte {
			return append(written(t, path), foreign...)
		},
		"in a torn payload": func(l *wal.Log, path string, foreign []byte) []byte {
			must(t, l.Append(slices.Concat(make([]byte, wal.HeaderSize), foreign, []byte("end"))))
			return bytes.Replace(readFile(t, path), []byte("end"), make([]byte, 3), 1)
		},
	} {
		l, dir := create(t, wal.OS{})
		path := segmentPaths(t, dir)[0]
		valid := written(t, path)
		foreign := written(t, segmentPaths(t, otherDir)[0])[len(valid):] // batches 2 and 3

		must(t, os.WriteFile(path, add(l, path, foreign), 0o600))
		wantBatches(t, dir, 1)
		if got := written(t, path); !bytes.Equal(got, valid) {
			t.Errorf("%s: the file has %d bytes before its zeros, want %d", what, len(got), len(valid))
		}
	}
}

// Verify and Open must name a stray file. Verify must not report corruption, which a truncation would repair.
func TestUnexpectedFile(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"00000000000000000004.start", "00000000000000000002.wal", "00000000000000009999.wal"} {
		l, dir := create(t, wal.OS{})
		writeUpTo(t, l, 9)
		must(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))

		err := verify(l)
		if !errors.Is(err, wal.ErrUnexpectedFile) || disk.IsCorrupt(err) {
			t.Fatalf("%s: Verify returns %v, want ErrUnexpectedFile without ErrCorrupt", name, err)
		}
		if !strings.Contains(err.Error(), name) {
			t.Errorf("Verify returns %v, want an error that names %s", err, name)
		}
		wantRejected(t, name, dir, strings.TrimSuffix(name, ".start"))
	}
}

func TestOpenReportsDamageButNoTornWrite(t *testing.T) {
	t.Parallel()
	for _, beginsSegment := range []bool{false, true} {
		for _, isDamage := range []bool{false, true} {
			l, dir := create(t, wal.OS{})
			first := segmentPaths(t, dir)[0]
			if beginsSegment {
				withoutEndMark := readFile(t, first)
				must(t, l.BeginSegment(batch(2)), os.WriteFile(first, withoutEndMark, 0o600))
			} else {
				must(t, l.Append(batch(2)))
			}

			path := slices.Max(segmentPaths(t, dir))
			content := readFile(t, path)
			if isDamage {
				content[600] ^= 1
			} else {
				clear(content[512:1024])
			}
			must(t, os.WriteFile(path, content, 0o600))

			isReported := false
			o := options(dir, wal.OS{})
			o.OnDamagedEnd = func() error {
				isReported = true
				return nil
			}
			reopened, err := open(o)
			must(t, err)
			if reopened.LastIndex() != 1 || isReported != isDamage {
				t.Errorf("new segment %t, damage %t: got last batch %d, damage reported %t",
					beginsSegment, isDamage, reopened.LastIndex(), isReported)
			}
			must(t, reopened.Close())
		}
	}
}
