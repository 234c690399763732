package backup

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

var (
	firstChain = ChainName("shop", 1)
	changeKeys = Keys{bytes.Repeat([]byte{1}, keyBytes)}
)

// history is a cluster of two partitions that take turns at writing values of this size.
type history int

// between returns the entries between two positions, and the points at the second one.
func (h history) between(from, to uint64) (pieces []Piece, points []capture.Point) {
	points = []capture.Point{{Lineage: 7, Now: 9}, {Lineage: 7, Now: 9}}
	var data [2][]byte
	for position := range to {
		id := position % 2
		e := entry.Entry{Kind: entry.Put, Key: fmt.Append(nil, position), Value: make([]byte, h)}
		e.Position = entry.Position{Sequence: position/2 + 1, Epoch: 2}
		rand.NewChaCha8([32]byte{byte(position)}).Read(e.Value)
		if position >= from {
			if data[id] == nil {
				data[id] = binary.LittleEndian.AppendUint64(nil, points[id].Hash)
			}
			data[id] = e.AppendTo(data[id])
		}
		points[id].Position = e.Position
		points[id].Hash = partitionfile.NextHash(points[id].Hash, &e)
	}

	for id := range data {
		if data[id] != nil {
			pieces = append(pieces, Piece{Partition: partition.ID(id), IsEntries: true, Data: data[id]})
		}
	}
	return pieces, points
}

func (h history) at(position uint64) []capture.Point {
	_, points := h.between(position, position)
	return points
}

func second(n int) time.Time { return time.Date(2000, 1, 1, 0, 0, n, 0, time.UTC) }

func (h history) changes(from, to uint64, at time.Time) Changes {
	return Changes{
		ChangeFile:     ChangeFile{Cursor: Cursor{Chain: firstChain, Time: at, Position: to}, From: from},
		ClusterVersion: partition.ClusterVersion4,
		Points:         h.at(to),
		Decisions:      entry.Decisions{1: {{Branch: entry.Then}}},
		RBACPolicy:     &access.Policy{Version: 3, Users: []access.User{{Name: "ann", Role: "admin"}}},
		Interval:       time.Second,
		Fence:          "fence",
	}
}

func noError(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func (h history) store(t testing.TB, r Repository, from, to uint64, at time.Time) ChangeFile {
	t.Helper()
	var out bytes.Buffer
	e, err := NewChangeEncoder()
	noError(t, err)
	e.Begin(&out, r.Keys)
	pieces, _ := h.between(from, to)
	for _, p := range pieces {
		noError(t, e.Add(p))
	}
	f, err := e.Finish(h.changes(from, to, at))
	noError(t, err, r.Bucket.Put(t.Context(), f.Path(), out.Bytes()))
	return f
}

// check returns an error unless a file has the history from a position on.
func (h history) check(t testing.TB, r Repository, f ChangeFile, from uint64) error {
	c, err := r.OpenChanges(t.Context(), f)
	if err != nil {
		return err
	}
	var got []Piece
	for p, err := range c.Pieces(t.Context(), h.at(from)) {
		if err != nil {
			return err
		}
		got = append(got, p)
	}

	fields := func(c Changes) []any {
		return []any{c.ClusterVersion, c.Points, c.Decisions, c.RBACPolicy, c.Interval, c.Fence}
	}
	want, _ := h.between(from, f.Position)
	if !reflect.DeepEqual(got, want) || !reflect.DeepEqual(fields(*c), fields(h.changes(f.From, f.Position, f.Time))) {
		return fmt.Errorf("%s has other contents: %v", f.Path(), fields(*c))
	}
	return nil
}

func TestChangeFileContinuesOnlyPointsWithinIt(t *testing.T) {
	t.Parallel()
	for _, h := range []history{10, changeBlockBytes / 2} {
		r, _ := newRepository()
		r.Keys = changeKeys
		f := h.store(t, r, 1, 5, second(1))
		for from := range uint64(7) {
			err := h.check(t, r, f, from)
			if isWithin := from >= f.From && from <= f.Position; isWithin {
				noError(t, err)
			} else if !errors.Is(err, ErrCorrupt) {
				t.Errorf("from %d: got %v, want ErrCorrupt", from, err)
			}
		}
		if err := history(11).check(t, r, f, 3); !errors.Is(err, ErrCorrupt) {
			t.Errorf("from another history: got %v, want ErrCorrupt", err)
		}
	}
}

func TestChangedChangeFileIsRejected(t *testing.T) {
	t.Parallel()
	const h = history(10)
	for _, keys := range []Keys{nil, changeKeys} {
		r, b := newRepository()
		r.Keys = keys
		f := h.store(t, r, 1, 5, second(1))
		data := b.data[f.Path()]
		for i := range data {
			truncated := f
			truncated.Size = int64(i)
			data[i]++
			if !errors.Is(h.check(t, r, f, 1), ErrCorrupt) || !errors.Is(h.check(t, r, truncated, 1), ErrCorrupt) {
				t.Fatalf("a change or a truncation at byte %d is not reported as damage", i)
			}
			data[i]--
		}

		renamed := f
		renamed.Time = second(2)
		b.data[renamed.Path()] = data
		if _, err := r.OpenChanges(t.Context(), renamed); err == nil {
			t.Error("a renamed file is accepted")
		}
		r.Keys = Keys{make([]byte, keyBytes)}
		if err := h.check(t, r, f, 1); !errors.Is(err, ErrKey) {
			t.Errorf("with another key: got %v, want ErrKey", err)
		}
	}
}

// Release 0.4.0 wrote these files. Never change them.
func TestChangeFileFormatIsFixed(t *testing.T) {
	t.Parallel()
	const path = "changes/shop-0000000001/2000-01-01T00/0001.000Z-1-5.changes"
	for name, keys := range map[string]Keys{"plain": nil, "encrypted": changeKeys} {
		r, b := newRepository()
		r.Keys = keys
		data, err := os.ReadFile("testdata/" + name + ".changes")
		noError(t, err, b.Put(t.Context(), path, data))
		f, err := r.NewestChangeFile(t.Context(), firstChain)
		noError(t, err, history(10).check(t, r, f, 1))
	}
}

// Each layer gets the input, because checksums and compression would keep a fuzzer from the inner ones.
func FuzzChangeFile(f *testing.F) {
	const h = history(10)
	r, b := newRepository()
	file := h.store(f, r, 1, 5, second(1))
	opened, err := r.OpenChanges(f.Context(), file)
	noError(f, err)
	trailer, err := opened.readTrailer(f.Context())
	noError(f, err)

	var description, block codec.Walker
	opened.walkDescription(&description, new([]byte(`{"version":1}`)))
	pieces, _ := h.between(1, 5)
	walkPiece(&block, &pieces[0])
	for _, seed := range [][]byte{b.data[file.Path()], trailer, description.Out, block.Out, []byte(file.Path())} {
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, data []byte) {
		b.data[file.Path()] = data
		file.Size = int64(len(data))
		h.check(t, r, file, 1)
		(&Changes{ChangeFile: file}).decodeTrailer(data, nil)
		(&Changes{ChangeFile: file}).decodeDescription(data)
		replayBlock(data, h.at(3))
		parseChangeFile(NamedFile{Name: string(data)})
	})
}

func TestReaderFindsItsWayThroughOverlappingFiles(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		files [][3]int // from, to, second; the reader is at position 2 and second 10
		want  string
	}{
		"one writer":               {[][3]int{{0, 1, 9}, {1, 4, 11}, {4, 4, 12}, {4, 6, 4000}}, "4 4 6"},
		"two writers":              {[][3]int{{2, 4, 11}, {2, 5, 12}, {4, 7, 13}, {5, 8, 14}}, "4 5 7 8"},
		"late file of old writer":  {[][3]int{{2, 6, 11}, {2, 3, 12}, {6, 7, 13}}, "6 7"},
		"writer with a slow clock": {[][3]int{{2, 4, 8}, {4, 6, 11}}, "4 6"},
		"hole":                     {[][3]int{{2, 4, 11}, {5, 6, 13}}, "4 broken after 4"},
		"hole before idle file":    {[][3]int{{5, 5, 13}}, "broken after 2"},
		"hole that another covers": {[][3]int{{4, 5, 11}, {2, 6, 12}}, "6"},
		"two holes, one covered":   {[][3]int{{4, 5, 11}, {8, 9, 12}, {2, 6, 13}}, "6 broken after 6"},
	} {
		r, b := newRepository()
		for _, f := range c.files {
			b.Put(t.Context(), history(0).changes(uint64(f[0]), uint64(f[1]), second(f[2])).Path(), nil)
		}

		var got []string
		for f, err := range r.ChangesAfter(t.Context(), Cursor{Chain: firstChain, Time: second(10), Position: 2}) {
			if broken, ok := errors.AsType[*BrokenChainError](err); ok {
				got = append(got, fmt.Sprint("broken after ", broken.LastGood.Position))
			} else {
				got = append(got, fmt.Sprint(f.Position))
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %v, want %s", name, got, c.want)
		}
	}
}

func TestPollOfLongChainIsOneRequest(t *testing.T) {
	t.Parallel()
	const files = 8640
	r, b := newRepository()
	cursor := func(i int) Cursor { return Cursor{Chain: firstChain, Time: second(10 * i), Position: uint64(i)} }
	for i := range files {
		b.Put(t.Context(), ChangeFile{Cursor: cursor(i + 1), From: uint64(i)}.Path(), nil)
	}

	for from, want := range map[int]int{0: 9, files - 1: 1, files: 1} {
		requests := 0
		b.before = func(_, _ string) error { requests++; return nil }
		w := Window{end: cursor(from)}
		noError(t, r.extend(t.Context(), &w))
		if w.Files != files-from || requests != want {
			t.Errorf("after file %d: got %d files with %d requests, want %d requests", from, w.Files, requests, want)
		}
	}
}

// The listing of a directory is not atomic, so it may show a new file without its predecessor.
func TestFilesThatAppearDuringListingsAreNotMissing(t *testing.T) {
	t.Parallel()
	r, b := newRepository()
	cursor := func(i int) Cursor { return Cursor{Chain: firstChain, Time: second(i), Position: uint64(i)} }
	r.Bucket = &growingBucket{Bucket: b, arrivals: [][]int{{1, 3}, {2, 5}, {4, 7}, {6}}, cursor: cursor}

	w := Window{end: cursor(0)}
	noError(t, r.extend(t.Context(), &w))
	if w.Files != 7 || w.Damage != "" {
		t.Errorf("got %d files and damage %q, want 7 files", w.Files, w.Damage)
	}
}

// growingBucket stores some numbered change files before each listing.
type growingBucket struct {
	Bucket
	arrivals [][]int
	cursor   func(number int) Cursor
}

func (b *growingBucket) ListAfter(ctx context.Context, dir, after string, limit int) ([]NamedFile, error) {
	for _, number := range b.arrivals[0] {
		b.Put(ctx, ChangeFile{Cursor: b.cursor(number), From: uint64(number - 1)}.Path(), nil)
	}
	b.arrivals = append(b.arrivals[1:], nil)
	return b.Bucket.ListAfter(ctx, dir, after, limit)
}
