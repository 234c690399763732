package storage

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// These tests know only that the WAL is in files. They destroy one block of a file at a time.

// walWithTruncatedPart returns the directory of a crashed engine. Partition 1 has the acknowledged entries
// up to last. The WAL's first segments are truncated, but the crash has undone their removal.
func walWithTruncatedPart(t *testing.T, o Options) (dir string, last uint64, truncated int) {
	t.Helper()
	f := open(t, o)
	p := f.CreatePartition(1, lineage)
	write := func(n int) {
		for range n {
			last++
			f.write(1, p, put(last, "a", fmt.Sprintf("value-%0500d", last)))
		}
	}

	write(40)
	before := crashImage(t, f.dir)
	if err := f.flush(1, false); err != nil {
		t.Fatal(err)
	}
	synctest.Wait() // the flusher truncates the WAL
	write(20)
	synctest.Sleep(2 * idleAfter)

	dir = crashImage(t, f.dir)
	first := filepath.Base(segmentPaths(t, dir)[0])
	for _, path := range segmentPaths(t, before) {
		if name := filepath.Base(path); name < first {
			copyFile(t, path, filepath.Join(dir, "wal", name))
			truncated++
		}
	}
	return dir, last, truncated
}

// recoverTwice starts an engine, writes, crashes and starts again. It returns the last entry of partition 1.
func recoverTwice(t *testing.T, o Options) (last uint64, err error) {
	t.Helper()
	for id := range partition.ID(2) {
		e, err := Open(o)
		if err != nil {
			return 0, err
		}
		f := &fixture{e, t, o.Dir}
		if r, ok := f.find(1); ok {
			last = r.Applied.Sequence + uint64(len(r.Log))
		} else {
			last = 0
		}

		f.write(2+id, f.CreatePartition(2+id, lineage), put(1, "b", "x"))
		o.Dir = crashImage(t, o.Dir)
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	}
	return last, nil
}

// A damaged block in a part of the WAL that is not needed changes nothing. Any other one is noticed, or has no
// acknowledged entry.
func TestDamagedBlockOfWAL(t *testing.T) {
	t.Parallel()
	for name, fileBytes := range map[string]int64{"in the last file": 20 << 10, "in an earlier file": 6 << 10} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				o := smallOptions(t.TempDir())
				o.segmentBytes = fileBytes
				o.ScrubRate = -1
				dir, want, truncated := walWithTruncatedPart(t, o)

				ignored := 0
				noticed := 0
				for n, path := range segmentPaths(t, dir) {
					content := readFile(t, path)
					for at := 0; at < len(bytes.TrimRight(content, "\x00")); at += diskBlockSize {
						o.Dir = crashImage(t, dir)
						damaged := bytes.Clone(content)
						copy(damaged[at:], bytes.Repeat([]byte{byte(at / diskBlockSize % 2 * 0x5a)}, diskBlockSize))
						if err := os.WriteFile(segmentPaths(t, o.Dir)[n], damaged, 0o600); err != nil {
							t.Fatal(err)
						}

						isNeeded := n >= truncated
						switch last, err := recoverTwice(t, o); {
						case errors.Is(err, ErrCorrupt) && isNeeded:
							noticed++
						case err != nil || last != want:
							t.Errorf("block at %d of file %d: the replica ends with entry %d of %d, %v", at, n, last, want, err)
						case !isNeeded:
							ignored++
						}
					}
				}

				if ignored == 0 || noticed == 0 {
					t.Errorf("%d damaged blocks were not needed and %d were noticed, want some of each", ignored, noticed)
				}
			})
		})
	}
}

// The scrub finds a damaged block, and repairs the WAL. The block must not matter at the next starts.
func TestRepairedWALSurvivesRestarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := smallOptions(t.TempDir())
		o.segmentBytes = 1 << 20
		o.ScrubRate = -1
		f := open(t, o)
		p := f.CreatePartition(1, lineage)
		for _, e := range puts(1, 10, 500) {
			f.write(1, p, e)
		}

		for at := range 512 {
			writeByte(t, segmentPaths(t, f.dir)[0], at, 0)
		}
		f.scrubber().scrubWAL()
		<-time.After(idleAfter / 2) // for the repair

		f.write(1, p, put(11, "a", "acknowledged"))
		o.Dir = crashImage(t, f.dir)
		if last, err := recoverTwice(t, o); err != nil || last != 11 {
			t.Errorf("the replica ends with entry %d of 11, %v", last, err)
		}
	})
}
