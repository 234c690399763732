package retained

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

const storeID = 77

type fixture struct {
	*Store
	t        *testing.T
	reserved atomic.Int64
}

func open(t *testing.T, dir string) *fixture {
	f := &fixture{t: t}
	reserve := func(bytes int64) func() {
		f.reserved.Add(bytes)
		return func() { f.reserved.Add(-bytes) }
	}
	f.Store = NewStore(Options{Dir: dir, StoreID: storeID, Logger: slog.New(slog.DiscardHandler), Reserve: reserve})
	f.SetLimit(1 << 30)
	return f
}

func (f *fixture) start(id partition.ID, after uint64) *Log {
	l := f.NewLog(id, 1)
	l.Start(after)
	return l
}

// files returns the paths that remain after a sweep.
func (f *fixture) files() []string {
	f.removeObsolete()
	paths, err := filepath.Glob(filepath.Join(f.options.Dir, "*"))
	if err != nil {
		f.t.Fatal(err)
	}
	return paths
}

// wantRange checks that a log contains exactly the entries from first to last, and reads them as a primary does.
func (f *fixture) wantRange(l *Log, first, last uint64) {
	f.t.Helper()
	if l.Contains(first-1) || l.Contains(last+1) {
		f.t.Errorf("the log contains more than the entries %d to %d: %+v", first, last, l.segments)
	}

	for next := first; next <= last; {
		l.Read(next, func(run entry.Run) {
			run = run.After(next - 1)
			if len(run.Entries) == 0 || run.Previous != position(next-1) {
				f.t.Fatalf("entry %d: got %d entries after %v", next, len(run.Entries), run.Previous)
			}

			var memory int64
			for _, e := range run.Entries {
				if e.Position != position(next) || e.Value[0] != byte(next) {
					f.t.Fatalf("got entry %v with value %d, want entry %d", e.Position, e.Value[0], next)
				}
				memory += int64(e.Size())
				next++
			}
			if memory > f.reserved.Load() {
				f.t.Errorf("a read holds %d bytes, but has reserved %d", memory, f.reserved.Load())
			}
		})
	}
}

func position(sequence uint64) entry.Position {
	return entry.Position{Sequence: sequence, Epoch: partition.Epoch(1 + sequence/3)}
}

func puts(first, last uint64, size int) entry.Run {
	run := entry.Run{Previous: position(first - 1)}
	for s := first; s <= last; s++ {
		value := bytes.Repeat([]byte{byte(s)}, size)
		run.Entries = append(run.Entries, &entry.Entry{Position: position(s), Kind: entry.Put, Key: []byte("k"), Value: value})
	}
	return run
}

func TestOnlyEntriesAfterStartAreRetained(t *testing.T) {
	t.Parallel()
	f := open(t, filepath.Join(t.TempDir(), "retained"))
	l := f.NewLog(1, 1)
	l.Append(puts(1, 3, 10))
	l.Start(5)
	l.Start(7) // a second replica fails
	l.Append(puts(4, 9, 10))
	l.Append(puts(4, 9, 10)) // the flush is retried
	l.Append(puts(10, 12, 10))
	l.Append(puts(13, 20, segmentBytes/3))
	l.Append(puts(21, 21, 3*segmentBytes))
	f.wantRange(l, 6, 21)

	l.Stop()
	l.Append(puts(22, 23, 10))
	if files := f.files(); len(files) > 0 {
		t.Errorf("a stopped log keeps the files %v, want none", files)
	}
	if got := f.Bytes(); got != 0 {
		t.Errorf("a stopped log counts %d bytes in files, want 0", got)
	}
	if got := f.reserved.Load(); got != 0 {
		t.Errorf("a stopped log keeps %d bytes of memory, want 0", got)
	}
}

func TestLoadKeepsWhatContinuesTheReplica(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	before := open(t, dir)
	for id := range partition.ID(3) {
		l := before.start(id, 0)
		for first := uint64(1); first <= 21; first += 4 {
			l.Append(puts(first, first+3, 10))
		}
		if err := os.Remove(before.path(l.segments[1])); err != nil {
			t.Fatal(err)
		}
	}

	// Partition 0 has not finished its last flush, 1 has a new replica, and 2 was dropped.
	f := open(t, dir)
	logs := []*Log{f.NewLog(0, 1), f.NewLog(1, 2), nil}
	f.Load(func(id partition.ID) (*Log, uint64) { return logs[id], 20 })
	if files := f.files(); len(files) != 3 {
		t.Errorf("got %v, want the three segments after the gap of partition 0", files)
	}

	logs[0].Start(20)
	logs[0].Append(puts(21, 24, 10))
	f.wantRange(logs[0], 9, 24)
}

func TestLimitGivesUpOnePartitionAtATime(t *testing.T) {
	t.Parallel()
	f := open(t, t.TempDir())
	f.SetLimit(10 * blockBytes)
	quiet := f.start(0, 0)
	busy := f.start(1, 0)
	flush := func(l *Log, first, last uint64) {
		for s := first; s <= last; s++ {
			l.Append(puts(s, s, 10))
		}
	}

	flush(quiet, 1, 1)
	flush(busy, 1, 9)
	if !busy.Contains(1) {
		t.Error("one partition cannot use the rest of the allowance")
	}

	flush(quiet, 2, 8)
	if busy.Contains(7) || !busy.Contains(8) {
		t.Errorf("got %+v, want the last two segments", busy.segments)
	}

	flush(quiet, 9, 10)
	flush(busy, 10, 12)
	f.wantRange(quiet, 1, 10)
	if files := f.files(); len(files) != 10 {
		t.Errorf("got %d files, want 10", len(files))
	}
}

func TestDeliveredSegmentsAreEvictedFirst(t *testing.T) {
	t.Parallel()
	f := open(t, t.TempDir())
	catchingUp := f.start(0, 0)
	catchingUp.Append(puts(1, 1, 10))
	catchingUp.Append(puts(2, 2, 10))
	waiting := f.start(1, 0)
	waiting.Append(puts(1, 5, blockBytes))
	f.SetLimit(f.Bytes())

	catchingUp.Read(2, func(entry.Run) {})
	waiting.Append(puts(6, 6, 10))
	f.wantRange(catchingUp, 2, 2)
	f.wantRange(waiting, 1, 6)
}

func TestDamageStopsOnlyItsLog(t *testing.T) {
	t.Parallel()
	run := puts(1, 5, 10)
	for name, damage := range map[string]func(seg segment, content []byte) []byte{
		"flipped bit":   func(_ segment, b []byte) []byte { return append([]byte{b[0] ^ 1}, b[1:]...) },
		"truncated":     func(_ segment, b []byte) []byte { return b[:len(b)/2] },
		"another store": func(seg segment, _ []byte) []byte { return seg.encode(nil, storeID+1, run) },
		"other entries": func(seg segment, _ []byte) []byte { return seg.encode(nil, storeID, puts(2, 6, 10)) },
		"another replica": func(seg segment, _ []byte) []byte {
			seg.generation++
			return seg.encode(nil, storeID, run)
		},
	} {
		f := open(t, t.TempDir())
		intact := f.start(0, 0)
		intact.Append(run)
		l := f.start(1, 0)
		l.Append(run)

		seg := l.segments[0]
		if err := os.WriteFile(f.path(seg), damage(seg, seg.encode(nil, storeID, run)), 0o600); err != nil {
			t.Fatal(err)
		}

		l.Read(1, func(got entry.Run) {
			if len(got.Entries) > 0 || l.Contains(1) {
				t.Errorf("%s: the damage was not noticed", name)
			}
		})
		f.wantRange(intact, 1, 5)
	}
}

func TestFailedWriteStopsLog(t *testing.T) {
	t.Parallel()
	f := open(t, filepath.Join(os.DevNull, "retained"))
	l := f.start(0, 0)
	l.Append(puts(1, 5, 10))
	if l.isStarted || l.Contains(1) {
		t.Errorf("got %+v, want a stopped log", l)
	}
}

func FuzzSegment(f *testing.F) {
	seed := segment{generation: 1, last: 3}
	content := seed.encode(nil, storeID, puts(1, 3, 10))
	seed.size = int64(len(content))
	f.Add(seed.name(), content[:len(content)-4])

	f.Fuzz(func(t *testing.T, name string, body []byte) {
		seg, _ := parseName(name)
		content := disk.AppendChecksum(bytes.Clone(body), 0)
		run, err := seg.decode(content, storeID)
		if err == nil && !bytes.Equal(seg.encode(nil, storeID, run), content) {
			t.Errorf("%x is accepted, but is not what encode writes", content)
		}
	})
}
