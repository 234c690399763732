package restore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func FuzzSorterKeepsLastValues(f *testing.F) {
	for _, memory := range []uint16{0, 1000, 60_000} {
		f.Add(uint64(1), memory)
	}
	f.Fuzz(func(t *testing.T, seed uint64, memory uint16) {
		random := rand.New(rand.NewPCG(seed, 0))
		s := sorter{dir: t.TempDir(), maxBytes: int(memory), tables: make([]table, 2)}
		defer s.close()
		want := []map[string]string{{}, {}}
		for i := range 500 {
			index := random.IntN(2)
			key := fmt.Sprint(random.IntN(100))
			want[index][key] = []string{"", fmt.Sprint(i)}[random.IntN(2)]
			must(t, s.put(index, key, []byte(want[index][key])))
			if s.bytes > s.maxBytes {
				t.Fatalf("%d bytes are in memory", s.bytes)
			}
		}

		for index := range want {
			var keys []string
			for r, err := range s.all(index) {
				if err != nil || string(r.value) != want[index][r.key] {
					t.Fatalf("got %q, %v; want %q", r, err, want[index][r.key])
				}
				keys = append(keys, r.key)
			}
			if !slices.Equal(keys, slices.Sorted(maps.Keys(want[index]))) {
				t.Fatalf("got the keys %q", keys)
			}
		}
	})
}

func TestTemporaryFileIsHiddenAndVerified(t *testing.T) {
	t.Parallel()
	s := sorter{dir: t.TempDir(), tables: make([]table, 1)}
	defer s.close()
	must(t, s.put(0, "key", []byte("secret")))
	stored, err := io.ReadAll(io.NewSectionReader(s.file, 0, s.fileBytes))
	must(t, err)
	if names, _ := os.ReadDir(s.dir); len(names) > 0 {
		t.Fatalf("the directory shows the files %v, want none", names)
	}
	if len(stored) == 0 || bytes.Contains(stored, []byte("secret")) {
		t.Fatalf("the file contains %q, want the value encrypted", stored)
	}

	for i := range stored {
		damaged := bytes.Clone(stored)
		damaged[i] ^= 1
		_, err = s.file.WriteAt(damaged, 0)
		must(t, err)
		for _, err = range s.all(0) {
			break
		}
		if !errors.Is(err, errSpillDamaged) {
			t.Errorf("damage at byte %d: got %v", i, err)
		}
	}
}

func TestChangesAreLaidOverTheirBase(t *testing.T) {
	t.Parallel()
	set := newChangeSet([]capture.Point{{Now: 60_000}}, t.TempDir(), 0 /* memoryBytes */)
	defer set.close()
	for _, e := range []entry.Entry{
		{Kind: entry.Put, Key: []byte("added"), Value: []byte("first")},
		{Kind: entry.Put, Key: []byte("added"), Value: []byte("new"), Expires: 61_000},
		{Kind: entry.Delete, Key: []byte("deleted")},
		{Kind: entry.Put, Key: []byte("emptied")},
		{Kind: entry.Put, Key: []byte("shortened"), Expires: 60_000},
	} {
		must(t, set.addEntry(0, &e))
	}

	var got []string
	next, stop := iter.Pull2(set.sorter.all(0))
	defer stop()
	o := overlay{next: next, baseAge: time.Minute, visit: func(v capture.Value) error {
		got = append(got, fmt.Sprintf("%s=%s %v", v.Key, v.Value, v.TTL))
		return nil
	}}
	o.change, o.err, o.hasChange = next()

	base := map[string]time.Duration{
		"aged": time.Hour, "deleted": 0, "emptied": time.Second, "expired": time.Minute, "kept": 0, "shortened": 0,
	}
	for _, key := range slices.Sorted(maps.Keys(base)) {
		must(t, o.visitBase(capture.Value{Key: []byte(key), Value: []byte("old"), TTL: base[key]}))
	}
	if want := []string{"added=new 1s", "aged=old 59m0s", "emptied= 0s", "kept=old 0s"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestBackupIDNamesOneBackup(t *testing.T) {
	t.Parallel()
	if name, at := ParseBackupID("daily-2-ABCDEFGHIJ"); name != "daily-2" || !at.IsZero() {
		t.Errorf("got %q at %v", name, at)
	}
	if name, at := ParseBackupID("daily-ABCDEFGHIJ@1970-01-01T00:00:01.500Z"); name != "daily" || at.UnixMilli() != 1500 {
		t.Errorf("got %q at %v", name, at)
	}
}

func TestNewestPointOfACluster(t *testing.T) {
	t.Parallel()
	s := newModelStandby(t, 1).source
	r := s.repository()
	base := s.addBackup("base", true)

	expect := func(name string, files int, later time.Time) {
		t.Helper()
		newest, plan, err := PlanNewest(t.Context(), r, base, time.Now())
		must(t, err)
		if newest.Name != name {
			t.Errorf("got the backup %s, want %s", newest.Name, name)
		}
		if len(plan) != files {
			t.Errorf("got %d change files, want %d", len(plan), files)
		}
		if omitted := FindOmissions(t.Context(), r, newest, plan); !omitted.LaterTime.Equal(later) {
			t.Errorf("got the later time %v, want %v", omitted.LaterTime, later)
		}
	}

	expectContinued := func(want bool) {
		t.Helper()
		if got, err := IsContinued(t.Context(), r, base); err != nil || got != want {
			t.Errorf("got %t and %v, want the base to be continued: %t", got, err, want)
		}
	}

	s.addFile(0)
	expectContinued(false)
	s.addFile(1)
	expectContinued(true)
	expect("base", 2, time.Time{})

	// No base backup leads to the changes after a gap.
	s.chain++
	s.addFile(0)
	expect("base", 2, s.last.Time)

	s.ahead = time.Minute
	manual := s.addBackup("manual", false)
	expect("manual", 0, time.Time{})
	if omitted := FindOmissions(t.Context(), r, base, nil); !omitted.LaterTime.Equal(manual.Time) {
		t.Errorf("a restore of the base alone: got %+v, want %v", omitted, manual.Time)
	}

	s.ahead = time.Until(s.last.Time).Abs() + time.Hour
	s.addBackup("future", false)
	if newest, _, err := PlanNewest(t.Context(), r, base, time.Now()); !errors.Is(err, backup.ErrFuture) {
		t.Errorf("got %s and %v, want ErrFuture", newest.Name, err)
	}
}
