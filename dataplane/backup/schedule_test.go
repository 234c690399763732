package backup

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// fakeNode takes a minute for a capture.
type fakeNode struct {
	*fakeCluster
	isAssigned atomic.Bool
	captures   atomic.Int32 // captures counts the complete captures
	reports    atomic.Int32
	report     atomic.Value
	ahead      time.Duration // how far the cluster time is ahead of the local clock
	restored   atomic.Bool   // a restore has filled the cluster, whose partitions then have another lineage
}

func (n *fakeNode) Now() time.Time { return time.Now().Add(n.ahead) }

func (n *fakeNode) Self() partition.NodeID { return "n1" }

func (n *fakeNode) Map() *partition.Map {
	m := &partition.Map{Settings: partition.Settings{Backup: hourly(2)}}
	m.Backups = partition.Backups{Last: n.lastReport().Made, Failure: n.lastReport().Failure}
	if n.restored.Load() {
		m.Restore = partition.Restore{ID: "restore", Phase: partition.RestoreComplete}
	}
	if n.isAssigned.Load() {
		c := partition.Configuration{Lineage: n.lineage(), Replicas: []partition.Replica{{Node: n.Self()}}}
		m.Partitions = slices.Repeat([]partition.Configuration{c}, len(n.sequences))
	}
	return m
}

func (n *fakeNode) lineage() uint32 {
	if n.restored.Load() {
		return 8
	}
	return 7
}

// RecordBackup loses every other report.
func (n *fakeNode) RecordBackup(_ context.Context, r partition.BackupReport) bool {
	if n.reports.Add(1)%2 == 1 {
		return false
	}
	n.report.Store(r)
	return true
}

func (n *fakeNode) lastReport() partition.BackupReport {
	r, _ := n.report.Load().(partition.BackupReport)
	return r
}

func hourly(keep int) partition.BackupSchedule {
	return partition.BackupSchedule{URL: "/mnt", Every: 3600, KeepLast: keep}
}

// newScheduler initializes the bucket, and returns a scheduler for it.
func newScheduler(b Bucket, n *fakeNode) *Scheduler {
	r := Repository{Bucket: b}
	r.Init(context.Background())
	return NewScheduler(func(string) (Repository, error) { return r, nil }, n, slog.New(slog.DiscardHandler), metrics.NewRegistry(nil))
}

// makeOnly makes a backup, and keeps no other.
func (s *Scheduler) makeOnly(ctx context.Context, name string) error {
	_, err := s.makeAndPrune(ctx, job{BackupSchedule: hourly(1), name: name})
	return err
}

func (n *fakeNode) Capture(ctx context.Context, o capture.Options, write func(capture.Piece) error) (*capture.Result, error) {
	if !wait.Sleep(ctx, time.Minute) {
		return nil, ctx.Err()
	}
	n.captures.Add(1)

	if n.restored.Load() {
		o.Previous = nil
	}
	result, err := n.fakeCluster.Capture(ctx, o, write)
	if err != nil {
		return nil, err
	}
	for id := range result.Points {
		result.Points[id].Lineage = n.lineage()
	}
	return result, nil
}

func TestScheduleMakesEachBackupOnce(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) { // the time is 2000-01-01 00:00 UTC
		mustCreate(t, r, c, "by-hand", defaultSizes)
		if _, err := r.Create(t.Context(), newFakeCluster("lost"), Options{Name: "of-another-cluster", IsScheduled: true}); err != nil {
			t.Fatal(err)
		}

		var isFull atomic.Bool
		b.before = func(verb, _ string) error {
			if verb == "put" && isFull.Load() {
				return syscall.ENOSPC
			}
			return nil
		}

		start := func() *fakeNode {
			n := &fakeNode{fakeCluster: newFakeCluster("shop")}
			s := newScheduler(b, n)
			go s.Run(t.Context())
			return n
		}
		first := start()
		second := start()

		after := func(d time.Duration, captures int32, hours ...string) {
			t.Helper()
			wait.Sleep(t.Context(), d)
			want := []string{"by-hand", "of-another-cluster"}
			for _, hour := range hours {
				want = append(want, "2000-01-01T"+hour+"0000Z")
			}

			all, err := r.List(t.Context())
			if err != nil {
				t.Fatalf("at %v: %v", time.Now(), err)
			}
			if made := first.captures.Load() + second.captures.Load(); made != captures {
				t.Fatalf("at %v: %d captures, want %d", time.Now(), made, captures)
			}
			isUnwanted := func(s Summary) bool { return !slices.Contains(want, s.Name) }
			if len(all) != len(want) || slices.ContainsFunc(all, isUnwanted) {
				t.Fatalf("at %v: got the backups %+v, want %v", time.Now(), all, want)
			}
		}

		assign := func(n *fakeNode) { first.isAssigned.Store(n == first); second.isAssigned.Store(n == second) }
		assign(first)
		after(30*time.Second, 0)
		assign(second) // during the backup
		after(10*time.Minute, 1, "00")
		assign(first) // after the backup
		after(2*time.Hour, 3, "01", "02")

		assign(second)
		isFull.Store(true)
		after(2*time.Hour, 3, "01", "02")
		if !strings.Contains(second.lastReport().Failure, "no space") {
			t.Errorf("the failure is %q", second.lastReport().Failure)
		}

		isFull.Store(false)
		after(5*time.Minute, 4, "02", "04")
		if second.lastReport().Failure != "" {
			t.Errorf("the failure is still %q", second.lastReport().Failure)
		}
	})
}

func TestScheduleFreesTheSpaceOfFailedBackups(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		var isFull atomic.Bool // from the first manifest on, until an object is deleted
		var manifests atomic.Int32
		b.before = func(verb, name string) error {
			if verb == "delete" && strings.HasPrefix(name, objectsDir) {
				isFull.Store(false)
			} else if verb == "put" && strings.HasSuffix(name, manifestSuffix) && manifests.Add(1) == 1 {
				isFull.Store(true)
			}
			if verb == "put" && isFull.Load() {
				return syscall.ENOSPC
			}
			return nil
		}

		n := &fakeNode{fakeCluster: c}
		n.isAssigned.Store(true)
		s := newScheduler(b, n)
		go s.Run(t.Context())
		wait.Sleep(t.Context(), 10*time.Minute)
		if err := check(t, r, "2000-01-01T000000Z"); err != nil || manifests.Load() != 2 {
			t.Errorf("got %v after %d manifests, want the backup with the second; the failure is %q", err, manifests.Load(), n.lastReport().Failure)
		}
	})
}

func TestScheduleReportsRemainsThatItCannotRemove(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, _ Repository, b *memoryBucket, c *fakeCluster) {
		b.before = func(verb, name string) error {
			if verb == "put" && strings.HasSuffix(name, manifestSuffix) {
				return syscall.ENOSPC
			} else if verb == "delete" && strings.HasPrefix(name, objectsDir) {
				return syscall.EACCES
			}
			return nil
		}

		n := &fakeNode{fakeCluster: c}
		n.isAssigned.Store(true)
		s := newScheduler(b, n)
		go s.Run(t.Context())
		wait.Sleep(t.Context(), 10*time.Minute)
		if got := n.lastReport().Failure; !strings.Contains(got, "no space") || !strings.Contains(got, "permission denied") {
			t.Errorf("the failure is %q, want the full disk and the failed deletion", got)
		}
	})
}

func TestScheduleLosesNoBackupInSilence(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		mustCreate(t, r, newFakeCluster("lost"), "before", defaultSizes)
		s := newScheduler(b, &fakeNode{fakeCluster: c})
		mustCreate(t, r, newFakeCluster("running"), "after", defaultSizes)
		if before, after := s.makeOnly(t.Context(), "before"), s.makeOnly(t.Context(), "after"); before != nil || after == nil {
			t.Errorf("a name is taken by a lost cluster: %v; by a running one: %v; want only the second to fail", before, after)
		}

		m := mustCreate(t, r, c, "future", defaultSizes)
		m.IsScheduled = true
		m.Time = m.Time.Add(maxClockSkew)
		data, _ := m.encode(maxManifestBytes)
		b.Put(t.Context(), manifestPath(m.Name), data)
		if err := s.makeOnly(t.Context(), "now"); err != nil || check(t, r, "now") != nil {
			t.Errorf("after a backup with a wrong clock: %v, %v", err, check(t, r, "now"))
		}
	})
}

func TestScheduleDoesNotCountBackupOfEarlierData(t *testing.T) {
	t.Parallel()
	const scheduled = "2000-01-01T000000Z" // a bubble begins at that time
	for name, owner := range map[string]string{"of the replaced cluster": "lost", "from before the restore": "shop"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, _ *fakeCluster) {
				createScheduled(t, r, newFakeCluster(owner), scheduled)
				n := &fakeNode{fakeCluster: newFakeCluster("shop")}
				n.isAssigned.Store(true)

				// The cluster's own backup counts until the restore, which is too brief for the scheduler to see it run.
				n.restored.Store(owner != "shop")
				go newScheduler(b, n).Run(t.Context())
				wait.Sleep(t.Context(), 5*time.Minute)
				n.restored.Store(true)
				wait.Sleep(t.Context(), 5*time.Minute)

				report := n.lastReport()
				if report.Made.Name <= scheduled || report.Failure != "" {
					t.Fatalf("got %+v, want a backup under a later name", report)
				}
				if _, err := r.Open(t.Context(), report.Made.Name); err != nil {
					t.Errorf("the reported backup: %v", err)
				}

				// The assignment leaves the node and returns, as in a rolling restart.
				n.isAssigned.Store(false)
				wait.Sleep(t.Context(), time.Minute)
				n.isAssigned.Store(true)
				wait.Sleep(t.Context(), 5*time.Minute)
				if got := n.captures.Load(); got != 1 {
					t.Errorf("got %d backups in the interval, want 1", got)
				}

				wait.Sleep(t.Context(), time.Hour)
				if got, want := n.lastReport().Made.Name, "2000-01-01T010000Z"; got != want {
					t.Errorf("the next backup is %s, want %s", got, want)
				}
			})
		})
	}
}

func TestBackupsOfFastClockDisplaceNoOthers(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		for _, name := range []string{"future-1", "future-2"} {
			m := mustCreate(t, r, c, name, defaultSizes)
			m.IsScheduled = true
			m.Time = m.Time.AddDate(1, 0, 0)
			data, _ := m.encode(maxManifestBytes)
			b.Put(t.Context(), manifestPath(name), data)
		}
		createScheduled(t, r, c, "expired", "kept")

		made, err := newScheduler(b, &fakeNode{fakeCluster: c}).makeAndPrune(t.Context(), job{BackupSchedule: hourly(2), name: "now"})
		if made.Name != "now" || !errors.Is(err, ErrFuture) {
			t.Errorf("got %+v and %v, want a backup and ErrFuture", made, err)
		}

		all, err := r.List(t.Context())
		if err != nil || len(all) != 4 {
			t.Fatalf("got %+v and %v, want all 4 backups but the expired one", all, err)
		}
		if all[0].Name != "kept" {
			t.Errorf("the oldest backup is %q, want kept", all[0].Name)
		}
	})
}

func TestScheduleFollowsClusterTime(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) { // the time is 2000-01-01 00:00 UTC
		const ahead = 72 * time.Hour
		earlier := mustCreate(t, r, c, "earlier", defaultSizes)
		earlier.IsScheduled = true
		earlier.Time = earlier.Time.Add(ahead - time.Hour)
		data, _ := earlier.encode(maxManifestBytes)
		b.Put(t.Context(), manifestPath(earlier.Name), data)

		n := &fakeNode{fakeCluster: c, ahead: ahead}
		n.isAssigned.Store(true)
		go newScheduler(b, n).Run(t.Context())
		wait.Sleep(t.Context(), 2*time.Minute)
		if got := n.lastReport(); got.Made.Name != "2000-01-04T000000Z" || got.Failure != "" {
			t.Errorf("got %+v, want a backup that the cluster time names, and none that seems to be in the future", got)
		}
	})
}

func TestPruningContinuesBesideUnreadableBackup(t *testing.T) {
	t.Parallel()
	for _, isDamaged := range []bool{true, false} {
		inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
			s := newScheduler(b, &fakeNode{fakeCluster: c})
			next := func() (name string, err error) {
				wait.Sleep(t.Context(), time.Hour)
				name = NameOf(time.Now())
				return name, s.makeOnly(t.Context(), name)
			}

			next()
			c.sequences[0]++
			bad, _ := next() // it also names the object of the first backup

			toggle := func() {
				if isDamaged {
					b.data[manifestPath(bad)][0] ^= 1
				} else if b.before != nil {
					b.before = nil
				} else {
					b.before = func(verb, name string) error {
						return map[bool]error{true: syscall.EIO}[verb == "get" && name == manifestPath(bad)]
					}
				}
			}

			toggle()
			for path, file := range b.files { // a copy of the directory has given the objects later times
				if strings.HasPrefix(path, objectsDir) {
					b.files[path] = File{file.Size, time.Now().Add(time.Minute)}
				}
			}

			for i := range uint64(3) {
				c.sequences = [8]uint64(slices.Repeat([]uint64{i + 2}, 8))
				name, err := next()
				if err == nil || (!strings.Contains(err.Error(), "holdfast backup delete URL "+bad) && isDamaged) {
					t.Errorf("got %v, want an error, which for damage names the way out", err)
				}
				if err := check(t, r, name); err != nil || len(b.files) != 1+3+2 {
					t.Errorf("got %v and %v, want the files of %s and %s", err, slices.Sorted(maps.Keys(b.files)), bad, name)
				}
			}

			toggle()
			if check(t, r, bad) != nil {
				t.Errorf("when the manifest is back: %v", check(t, r, bad))
			}
			if _, err := next(); err != nil || len(b.files) != 1+2 {
				t.Errorf("got %v and %v, want one backup", err, b.files)
			}
		})
	}
}

func TestScheduleNeedsItsMount(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, _ Repository, b *memoryBucket, c *fakeCluster) {
		s := newScheduler(b, &fakeNode{fakeCluster: c})
		c.during = func() error { return b.Delete(t.Context(), MarkerPath) }
		made, err := s.makeAndPrune(t.Context(), job{BackupSchedule: hourly(1), name: "a"})
		if !errors.Is(err, ErrNotInitialized) || made.Name != "" {
			t.Errorf("unmounted during the backup: got %+v, %v", made, err)
		}
		clear(b.files)
		if err := s.makeOnly(t.Context(), "b"); !errors.Is(err, ErrNotInitialized) || len(b.files) > 0 {
			t.Errorf("empty mount point: got %v and the files %v", err, b.files)
		}
	})
}
