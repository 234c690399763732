package backup

import (
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/transport/wait"
)

// nextScheduled makes the backup of the next hour, and keeps no other one of the cluster.
func nextScheduled(t *testing.T, s *Scheduler) (name string, err error) {
	t.Helper()
	wait.Sleep(t.Context(), time.Hour)
	name = NameOf(time.Now())
	return name, s.makeOnly(t.Context(), name)
}

func (b *memoryBucket) paths() []string { return slices.Sorted(maps.Keys(b.files)) }

// copyFrom copies a file. It gives the file the present time, unless keepsTime is set.
func (b *memoryBucket) copyFrom(from *memoryBucket, path string, keepsTime bool) {
	b.data[path] = from.data[path]
	b.files[path] = from.files[path]
	if !keepsTime {
		b.files[path] = File{from.files[path].Size, time.Now()}
	}
}

// dieAt makes all calls fail from the one with this number on. The result reports whether that has happened.
func (b *memoryBucket) dieAt(step int64) (hasDied func() bool) {
	var calls atomic.Int64
	b.before = func(string, string) error {
		if calls.Add(1) > step {
			return io.EOF
		}
		return nil
	}
	return func() bool { return calls.Load() > step }
}

// The schedule and the command delete after each file that arrives. The source has shared objects and a pin.
func TestBackupsThatAreCopiedInSurviveDeletions(t *testing.T) {
	t.Parallel()
	for seed := range uint64(16) {
		inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
			offsite, from := newRepository()
			source := newFakeCluster([]string{"shop", "lost"}[seed%2])
			mustCreate(t, offsite, source, "x", smallSizes)
			source.sequences[0]++
			mustCreate(t, offsite, source, "y", smallSizes)
			offsite.Pin(t.Context(), "x")

			s := newScheduler(b, &fakeNode{fakeCluster: c})
			paths := from.paths()
			rand.New(rand.NewPCG(seed, 0)).Shuffle(len(paths), func(i, j int) { paths[i], paths[j] = paths[j], paths[i] })
			for _, path := range paths {
				b.copyFrom(from, path, seed%4 < 2)
				_, errSchedule := nextScheduled(t, s)
				if _, err := r.Delete(t.Context()); err != nil || errSchedule != nil {
					t.Fatal(err, errSchedule)
				}
			}

			name, err := nextScheduled(t, s)
			newest, errOpen := r.Open(t.Context(), name)
			if err != nil || errOpen != nil {
				t.Fatal(err, errOpen)
			}

			paths = append(paths, MarkerPath, manifestPath(name))
			for _, o := range newest.Objects {
				paths = append(paths, o.path())
			}
			slices.Sort(paths)
			if want := slices.Compact(paths); !slices.Equal(b.paths(), want) {
				t.Errorf("seed %d: got %v, want %v", seed, b.paths(), want)
			}
			if err := errors.Join(check(t, r, "x"), check(t, r, "y")); err != nil {
				t.Errorf("seed %d: %v", seed, err)
			}
		})
	}
}

func TestArrivingBackupKeepsWhatItSharesWithPrunedOne(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		s := newScheduler(b, &fakeNode{fakeCluster: c})
		nextScheduled(t, s)
		offsite, from := newRepository()
		for _, path := range b.paths() {
			from.copyFrom(b, path, true)
		}

		c.sequences[0]++
		m := mustCreate(t, offsite, c, "x", defaultSizes)
		b.copyFrom(from, m.Objects[1].path(), false) // the URL has the first object already

		c.sequences = [8]uint64{2, 2, 2, 2, 2, 2, 2, 2}
		for range 3 {
			nextScheduled(t, s)
		}

		b.copyFrom(from, manifestPath("x"), false)
		if _, err := nextScheduled(t, s); err != nil {
			t.Fatalf("the next scheduled backup: %v", err)
		}
		if err := check(t, r, "x"); err != nil {
			t.Errorf("the backup that has arrived: %v", err)
		}
		if len(b.files) != 1+3+2 {
			t.Errorf("got the files %v, want the marker, x and the newest backup", b.paths())
		}
	})
}

func TestPruningSparesExpiredBackupWhileItArrives(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		offsite, from := newRepository()
		createScheduled(t, offsite, c, "x")
		b.copyFrom(from, manifestPath("x"), true)
		if _, err := nextScheduled(t, newScheduler(b, &fakeNode{fakeCluster: c})); !errors.Is(err, errIncomplete) {
			t.Errorf("got %v, want errIncomplete", err)
		}
		if _, err := r.Open(t.Context(), "x"); err != nil {
			t.Error(err)
		}
	})
}

func TestClaimOfDeletionSparesObjectsThatReturn(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		m := mustCreate(t, r, c, "x", defaultSizes)
		b.Put(t.Context(), backupsDir+"y-AAAAAAAAAA"+pendingSuffix, nil)
		if d, err := r.Delete(t.Context(), "x"); err != nil || !d.IsPostponed {
			t.Fatal(d, err)
		}
		wait.Sleep(t.Context(), time.Hour)
		b.copyFrom(b, m.Objects[0].path(), false)

		d, err := r.Delete(t.Context())
		noError(t, err)
		if d.Orphans != 1 {
			t.Errorf("got %d orphans, want 1", d.Orphans)
		}
		if want := []string{m.Objects[0].path()}; !slices.Equal(b.paths(), want) {
			t.Errorf("got the files %v, want %v", b.paths(), want)
		}
	})
}

// The node dies at each step of a backup and of its pruning.
func TestGarbageOfCrashGoesAway(t *testing.T) {
	t.Parallel()
	for step, hasDied := int64(0), true; hasDied; step++ {
		inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
			s := newScheduler(b, &fakeNode{fakeCluster: c})
			nextScheduled(t, s)
			c.sequences = [8]uint64{1, 1, 1, 1, 1, 1, 1, 1}
			died := b.dieAt(step)
			nextScheduled(t, s)
			hasDied = died()
			b.before = nil
			name, err := nextScheduled(t, newScheduler(b, &fakeNode{fakeCluster: c}))
			if err = errors.Join(err, check(t, r, name)); err != nil || len(b.files) != 1+2 {
				t.Errorf("step %d: got %v and %v, want the mark and one backup", step, err, b.paths())
			}
		})
	}
}

func TestScheduleLeavesWhatOthersHaveLeft(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		// A backup of another cluster is killed, and leaves its files behind.
		other := newFakeCluster("other")
		other.during = func() error {
			synctest.Wait()
			b.dieAt(0)
			return io.EOF
		}
		r.create(t.Context(), other, Options{Name: "killed"}, smallSizes)
		b.before = nil

		foreign := []string{"backups/a.claim", "backups/a.json.gz.partial", "backups/a.pending", "backups/a.pin", "objects/notes"}
		for _, path := range append(foreign, "objects/of-0.2.0-000000.blocks") {
			b.Put(t.Context(), path, []byte("x"))
		}
		kept := slices.DeleteFunc(b.paths(), transientFile.MatchString)

		s := newScheduler(b, &fakeNode{fakeCluster: c})
		var name string
		for i := range uint64(3) {
			c.sequences = [8]uint64(slices.Repeat([]uint64{i}, 8))
			name, _ = nextScheduled(t, s)
		}
		if got := slices.DeleteFunc(b.paths(), func(p string) bool { return p == MarkerPath || strings.Contains(p, name) }); !slices.Equal(got, kept) {
			t.Errorf("beside the newest backup, the schedule has left %v, want %v", got, kept)
		}

		d, err := r.Delete(t.Context())
		noError(t, err)
		if d.FreedBytes == 0 {
			t.Error("the deletion has freed no bytes, want those of the killed backup")
		}
		if d.Orphans != 1 {
			t.Errorf("got %d orphans, want 1", d.Orphans)
		}
		if d.KeptBytes != 1 {
			t.Errorf("the deletion has kept %d bytes, want 1", d.KeptBytes)
		}

		b.Delete(t.Context(), MarkerPath)
		if _, err := r.DeleteWithOrphans(t.Context(), name); err != nil || !slices.Equal(b.paths(), foreign) {
			t.Errorf("got %v and %v, want %v", err, b.paths(), foreign)
		}
	})
}

// Release 0.3.0 writes this claim. Never change it.
func TestClaimFormatIsFixed(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, _ Repository, b *memoryBucket, _ *fakeCluster) {
		const path, text = "backups/a-1.claim", `{"cluster_id":"c","name":"a","id":"a-1","objects":["b-2-000000"]}`
		b.Put(t.Context(), path, []byte(text))
		want := &claim{ClusterID: "c", Name: "a", ID: "a-1", Objects: []string{"b-2-000000"}}
		if got, err := readClaim(t.Context(), b, path, File{Size: int64(len(text))}); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v and %v, want %+v", got, err, want)
		}
	})
}

func TestDeletionFreesFullDisk(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		mustCreate(t, r, c, "a", smallSizes)
		b.before = func(verb, _ string) error { return map[string]error{"put": syscall.ENOSPC}[verb] }
		if _, err := r.Delete(t.Context(), "a"); err != nil || len(b.files) > 0 {
			t.Errorf("got %v and %v, want no file", err, b.paths())
		}
	})
}

func TestBackupStopsWritingWhenUnmounted(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		objects := 0
		b.before = func(verb, name string) error {
			if verb == "put" && isObject(name) {
				objects++
				clear(b.data)
				clear(b.files)
			}
			return nil
		}

		if _, err := r.create(t.Context(), c, Options{Name: "a"}, smallSizes); !errors.Is(err, errUnmounted) {
			t.Errorf("got %v, want errUnmounted", err)
		}
		if objects != 1 {
			t.Errorf("the backup has written %d objects, want 1", objects)
		}
		if len(b.files) > 0 {
			t.Errorf("the backup has left %v, want no file", b.paths())
		}
	})
}
