package capture

import (
	"errors"
	"io"
	"iter"
	"path/filepath"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// copyOf returns a copy of partition 0 whose snapshot has the first entries of a log.
func copyOf(t *testing.T, log []*entry.Entry, flushed int) (at Point, snapshot, entries iter.Seq2[[]byte, error]) {
	t.Helper()
	flush := partitionfile.Flush{Entries: log[:flushed]}
	var pieces [][]byte
	for i, e := range log {
		e.Place(entry.Position{Sequence: uint64(i + 1), Epoch: 1}, 0)
		pieces = append(pieces, e.AppendTo(beginEntries(at.Hash)))
		at = Point{Position: e.Position, Hash: partitionfile.NextHash(at.Hash, e)}
		if i < flushed {
			flush.Meta = partitionfile.Meta{Applied: at.Position, Hash: at.Hash}
		}
	}
	return at, each(snapshotOf(t, &flush)), each(pieces[flushed:])
}

func snapshotOf(t *testing.T, flush *partitionfile.Flush) (pieces [][]byte) {
	t.Helper()
	f, err := partitionfile.Create(filepath.Join(t.TempDir(), "file"), 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.Write(flush, 1<<20); err != nil {
		t.Fatal(err)
	}

	s, err := f.BeginSnapshot(0, partitionfile.NewPacer(1<<30, 0))
	for err == nil {
		var chunk []byte
		if chunk, err = s.Next(); err == nil {
			pieces = append(pieces, codec.AppendString(nil, chunk))
		}
	}
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	return pieces
}

func each(pieces [][]byte) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for _, p := range pieces {
			if !yield(p, nil) {
				return
			}
		}
	}
}

func TestCopiesHaveWholeTransactions(t *testing.T) {
	t.Parallel()
	put := func(key, value string) *entry.Entry {
		return &entry.Entry{Kind: entry.Put, Key: []byte(key), Value: []byte(value)}
	}
	step := entry.Step{ID: entry.TransactionID{Counter: 1}, Home: 1}
	lock := entry.Lock{Then: []entry.Entry{*put("a", "then"), {Kind: entry.Delete, Key: []byte("b")}}, Else: []entry.Entry{*put("b", "else")}}
	log := []*entry.Entry{put("b", "old"), entry.NewPrepare(step, lock), entry.NewFinish(step, lock.Then), put("a", "later")}

	for name, test := range map[string]struct {
		entries int
		records []entry.Decision
		want    string
	}{
		"undecided":   {2, nil, "a? b? b=old "},
		"another try": {2, []entry.Decision{{Branch: entry.Then}}, "a? b? b=old "},
		"then":        {2, []entry.Decision{{ID: step.ID, Branch: entry.Then}}, "a=then "},
		"else":        {2, []entry.Decision{{ID: step.ID, Branch: entry.Else}}, "b=else "},
		"forgotten":   {3, nil, "a=then "},
		"overwritten": {4, []entry.Decision{{ID: step.ID, Branch: entry.Then}}, "a=later "},
	} {
		for flushed := range test.entries + 1 {
			at, snapshot, entries := copyOf(t, log[:test.entries], flushed)
			got := ""
			err := Decode(0, at, entry.Decisions{1: test.records}, snapshot, entries, Visitor{
				Undecided: func(key []byte, _ partition.ID) { got += string(key) + "? " },
				Value: func(v Value) error {
					got += string(v.Key) + "=" + string(v.Value) + " "
					return nil
				},
			})
			if err != nil || got != test.want {
				t.Errorf("%s, %d entries in the snapshot: got %q, %v; want %q", name, flushed, got, err, test.want)
			}
		}
	}
}

func TestCommitRecordsMustMatchCopy(t *testing.T) {
	t.Parallel()
	step := entry.Step{ID: entry.TransactionID{Counter: 1}, Branch: entry.Then}
	for flushed := range 2 {
		at, snapshot, entries := copyOf(t, []*entry.Entry{entry.NewDecide(step, "", nil)}, flushed)
		if err := Decode(0, at, entry.Decisions{0: {{ID: step.ID, Branch: entry.Then}}}, snapshot, entries, Visitor{}); err != nil {
			t.Error(err)
		}
		if err := Decode(0, at, nil, snapshot, entries, Visitor{}); !errors.Is(err, ErrCorrupt) {
			t.Errorf("without the commit record: got %v, want %v", err, ErrCorrupt)
		}
	}
}
