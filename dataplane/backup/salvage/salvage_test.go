package salvage

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

const firstFile = "partitions/00000.db"

func TestWALsFillEachOthersGaps(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, longWAL)
	c.fill(0, "v1")
	c.commit(1, put("1-in parts", strings.Repeat(".", 600<<10)))
	c.stop()

	for i := range c.nodes {
		c.edit(i, "wal/*", flip(fmt.Sprintf("<0-%d5", i)))
	}

	before := c.files()
	c.wantAllCertain()
	if !maps.EqualFunc(before, c.files(), bytes.Equal) {
		t.Error("the directories have changed")
	}
}

// newFlushedCluster returns a cluster whose files have 30 keys of partition 0 that its WALs lack.
func newFlushedCluster(t *testing.T, nodes int) *cluster {
	c := newCluster(t, nodes, shortWAL)
	c.fill(0, "v1")
	for _, n := range c.nodes {
		c.flush(n, 0)
	}
	c.truncate(" v1>")
	c.commit(0, put("0-00", "<unflushed>"))
	c.stop()
	return c
}

// zeroPages returns a change that zeroes some pages of a partition's file.
func zeroPages(matches func(page []byte) bool) func([]byte) {
	return func(b []byte) {
		for page := range slices.Chunk(b, pageSize) {
			if matches(page) {
				clear(page)
			}
		}
	}
}

func zeroMetaPages(b []byte) { clear(b[:2*pageSize]) }

func TestFilesFillEachOthersGaps(t *testing.T) {
	t.Parallel()
	c := newFlushedCluster(t, 3)
	for i := range c.nodes {
		c.edit(i, firstFile, flip(fmt.Sprintf("<0-%d5", i)))
	}
	c.wantAllCertain()
	if pageSize == 4096 { // a larger page has all keys
		for i := range c.nodes {
			c.edit(i, firstFile, zeroPages(func(page []byte) bool { return bytes.Contains(page, fmt.Appendf(nil, "<0-%d4", i)) }))
		}
		c.wantAllCertain()
	}
}

func TestOnlyFile(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		damage          func([]byte)
		lost, uncertain int
	}{
		"meta pages":      {zeroMetaPages, 0, 0},
		"branch":          {zeroPages(func(page []byte) bool { return page[8] == 1 }), 0, 0},
		"value":           {flip("<0-07"), 1, 0},
		"list of buckets": {zeroPages(func(page []byte) bool { return bytes.Contains(page, []byte("requests")) }), 0, 29},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newFlushedCluster(t, 1)
			c.edit(0, firstFile, test.damage)

			r := c.salvage(name, c.dirs...)
			if len(c.want)-len(r.items) != test.lost || len(r.items)-r.certain != test.uncertain {
				t.Errorf("got %d of %d values, %d certain; want %d lost, %d uncertain: %v",
					len(r.items), len(c.want), r.certain, test.lost, test.uncertain, r.warnings)
			}
		})
	}
}

// The node runs on after it has lost its last copy, and truncates its WAL.
func TestQuarantineKeepsUnflushedEntries(t *testing.T) {
	t.Parallel()
	for _, isReplaced := range []bool{true, false} {
		c := newFlushedCluster(t, 1)
		c.edit(0, firstFile, zeroMetaPages)
		c.start(0)

		if isReplaced {
			n := c.nodes[0]
			c.recreate(n, 0)
			self := []partition.Replica{n.replica}
			n.sync(entry.Record{
				Lineage:       c.lineage,
				Adopted:       2,
				Configuration: &partition.Configuration{Lineage: c.lineage, Epoch: 2, Learners: self, Unavailable: self, MinInSync: 1},
			})
		}

		c.truncate("<unflushed>")
		c.stop()
		r := c.salvage("with the WAL", c.dirs...)
		if got := string(r.items["0-00"].Value); got != "<unflushed>" || len(r.items) != len(c.want) {
			t.Errorf("got %d of %d values, and %.20q for the last write", len(r.items), len(c.want), got)
		}

		for _, pattern := range []string{"quarantine/*.wal", "*/00000*.db"} {
			for _, path := range c.glob(0, pattern) {
				must(t, os.Remove(path))
			}
			c.salvage("without "+pattern, c.dirs...)
		}
	}
}

func TestReplacedEntryDoesNotFillGap(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, longWAL)
	c.commit(0, put("0-key", "stale"))
	c.propose(c.nodes[0], 0, put("0-other", "uncommitted"))

	c.epoch++
	c.nodes[0].sync(c.adoption(0))
	c.commit(0, put("0-key", "<damaged>"))
	c.commit(0, put("0-later", "certain"))
	c.stop()

	c.edit(0, "wal/*", flip("<damaged>"))
	if r := c.salvage("gap", c.dirs...); r.certain != 1 {
		t.Errorf("got %d certain values, want the one after the gap", r.certain)
	}
}

// n2 has an intact WAL, but the others have committed without it.
func TestLostEpochIsUncertain(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, longWAL)
	c.commit(0, put("0-key", "<stale>"))
	c.commit(1, put("1-key", "<damaged from here>"))
	c.adopt(c.nodes[:2]...)
	c.commit(0, put("0-key", "current"))
	c.stop()
	for i := range 2 {
		c.edit(i, "wal/*.wal", func(b []byte) { clear(b[bytes.Index(b, []byte("<damaged")):]) })
	}
	c.salvage("lost epoch", c.dirs...)
}

func TestStaleItemWithValidChecksumIsUncertain(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, shortWAL)
	item := func(b []byte, value string) []byte {
		const headerSize = 16
		return b[bytes.Index(b, []byte(value))-headerSize:][:headerSize+len(value)]
	}

	for _, value := range []string{"<old>", "<new>"} {
		c.commit(0, put("0-key", value))
		c.flush(c.nodes[0], 0)
	}
	c.truncate("<new>")
	c.stop()

	c.edit(0, firstFile, func(b []byte) { copy(item(b, "<new>"), item(b, "<old>")) }) // a free page has the old item
	c.salvage("stale item", c.dirs...)
}

// The WAL no longer says that the file is in the quarantine because it had diverged.
func TestQuarantinedFileProvesNothing(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, shortWAL)
	n := c.nodes[0]
	n.states[0].Apply([]*entry.Entry{c.place(0, put("0-key", "wrong"))})
	c.flush(n, 0)

	c.recreate(n, 0)
	n.sync(c.adoption(0))
	c.commit(0, put("0-key", "<right>"))
	for _, n := range c.nodes {
		c.flush(n, 0)
	}
	c.truncate("<right>")

	c.stop()
	c.wantAllCertain()
}

func TestDamagedClusterVersionIsNoOtherFormat(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, longWAL)
	c.commit(0, put("0-key", "value"))
	c.stop()
	c.edit(0, "store.json", func(b []byte) { copy(b[bytes.Index(b, []byte(`"cluster_version": `)):], `"cluster_version":9`) })
	if r := c.salvage("cluster-version", c.dirs...); len(r.items) != 1 {
		t.Errorf("got %v", r.items)
	}
}

func TestDivergedCopyIsLeftOut(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, longWAL)
	c.commit(0, put("0-key", "right"))

	n := c.nodes[0]
	wrong := put("0-key", "wrong")
	c.propose(n, 0, wrong)
	n.states[0].Apply([]*entry.Entry{wrong})
	c.flush(n, 0)
	mark := c.adoption(0)
	mark.Mark = partition.Diverged
	n.sync(mark)
	c.stop()

	if got := c.salvage("all", c.dirs...).items["0-key"].Value; string(got) != "right" {
		t.Errorf("got %q", got)
	}
	if got := c.salvage("alone", c.dirs[0]).items["0-key"].Value; string(got) != "wrong" {
		t.Errorf("got %q from the diverged copy alone", got)
	}
}

func TestEarlierLineageIsLeftOut(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, longWAL)
	c.commit(0, put("0-key", "kept"))

	n := c.nodes[0]
	lost := put("0-key", "lost in an unsafe recovery")
	c.propose(n, 0, lost)
	n.states[0].Apply([]*entry.Entry{lost})
	c.flush(n, 0)

	c.lineage++
	c.adopt(c.nodes[1:]...)
	c.stop()

	if r := c.salvage("all", c.dirs...); r.certain != 1 || len(r.warnings) != partitions {
		t.Errorf("got %d certain values and %v, want 1 and a warning for each copy of n0", r.certain, r.warnings)
	}
}

func TestValuesKeepFormatAndTimeLeft(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, longWAL)
	c.commit(0, &entry.Entry{Kind: entry.Put, Key: []byte("0-expired"), Value: []byte("v"), Expires: 1000})
	c.commit(0, &entry.Entry{Kind: entry.Put, Key: []byte("0-key"), Value: []byte("v"), LoggedAt: 1000, Expires: 3000, Format: "text/plain"})
	c.stop()
	delete(c.want, "0-expired")
	if got := c.wantAllCertain().items["0-key"]; got.TimeLeft != 2*time.Second || got.Format != "text/plain" {
		t.Errorf("got %+v", got)
	}
}

func TestOpenRejectsWrongDirectories(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2, longWAL)
	if _, err := Open(c.dirs); !errors.Is(err, storage.ErrLocked) {
		t.Errorf("running nodes: got %v", err)
	}
	c.stop()

	foreign := t.TempDir()
	e, err := storage.Open(storage.Options{Dir: foreign, NodeID: "n9", DiskReserve: 1, AddressSpace: 1 << 26})
	must(t, err)
	must(t, errors.Join(e.BindCluster("other", partition.Settings{Partitions: partitions, MinInSync: 1}), e.Close()))

	for want, dirs := range map[string][]string{
		"its cluster is":         {c.dirs[0], foreign},
		"the same store":         {c.dirs[0], c.dirs[0]},
		"not the data directory": {t.TempDir()},
	} {
		if _, err := Open(dirs); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// A file with an unfinished flush has old and new values. They are certain only with the entries of that flush.
func TestUnfinishedFlush(t *testing.T) {
	t.Parallel()
	c := newFlushedCluster(t, 1)
	c.walRetention = longWAL
	c.start(0)
	c.fill(0, "v2")
	c.stop()
	path := filepath.Join(c.dirs[0], firstFile)

	// flushUpTo ends a flush at a key, because bbolt rejects the long key that follows.
	flushUpTo := func(key string) {
		f, err := partitionfile.Open(path, 0)
		must(t, err)
		defer f.Close()
		b := partitionfile.Flush{Meta: f.Meta(), Entries: slices.Clone(c.logs[0][f.Meta().Applied.Sequence:])}
		b.Meta.Applied = b.Entries[len(b.Entries)-1].Position
		b.Entries = append(b.Entries, put(key+strings.Repeat(".", 1<<16), ""))
		_, err = f.Write(&b, 1)
		if m := f.Meta(); !m.IsUnfinished() {
			t.Fatalf("the flush is not unfinished: %v", err)
		}
	}

	before, err := os.ReadFile(path)
	must(t, err)
	for i := range 30 {
		must(t, os.WriteFile(path, before, 0o600))
		flushUpTo(fmt.Sprintf("0-%02d", i))
		c.wantAllCertain()
	}

	must(t, os.WriteFile(path, before, 0o600))
	c.logs[0] = append(c.logs[0], c.place(0, put("0-20", "<in no WAL>")))
	c.want["0-20"] = "<in no WAL>"
	flushUpTo("0-10")
	c.salvage("the WAL lacks the last entry of the flush", c.dirs...)
}

func TestValuesExpireByTheLatestAnchor(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, longWAL)
	for _, anchor := range []entry.Anchor{{UnixMilli: 5000, At: 100}, {UnixMilli: 70_000, At: 500}} {
		e := c.place(0, entry.NewAnchorEntry(anchor))
		e.ClusterVersion = entry.AnchorVersion
		c.logs[0] = append(c.logs[0], e)
	}
	c.commit(0, &entry.Entry{Kind: entry.Put, Key: []byte("0-key"), Value: []byte("v"), LoggedAt: 1000, Expires: 3000})
	c.stop()

	if got, want := c.wantAllCertain().items["0-key"].ExpiresAt, time.UnixMilli(72_500); !got.Equal(want) {
		t.Errorf("the value expires at %v, want %v", got, want)
	}
}
