package backup

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const siteHistory = history(0)

// site is a cluster of two nodes with a continuous backup, in virtual time. Its clients write one entry every 5 s, and
// its nodes remember the entries of the last minute.
type site struct {
	Repository
	t             *testing.T
	bucket        *memoryBucket
	nodes         [2]siteNode
	position      atomic.Uint64
	policyVersion atomic.Uint64
	forgotten     atomic.Uint64 // the nodes have restarted, and lack the entries up to this position
	epoch         atomic.Uint64 // the epoch of the points, once the cluster was closed
	isIdle        atomic.Bool
	hasBurst      atomic.Bool  // the next change file exceeds the spool
	rejectedVerbs atomic.Value // the verbs that the bucket rejects, as one string
	hasMarkers    atomic.Bool  // the nodes see a markedBucket

	mu   sync.Mutex
	m    partition.Map
	logs strings.Builder
}

// Write receives the logs of both nodes.
func (s *site) Write(line []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.logs.Write(line)
}

func (s *site) expectLoggedGaps(want int) {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if got := strings.Count(s.logs.String(), "continuous backup has a gap"); got != want {
		s.t.Errorf("got %d gaps in the logs, want %d:\n%s", got, want, &s.logs)
	}
}

type siteNode struct {
	*site
	id       partition.NodeID
	staleMap atomic.Pointer[partition.Map]
	keys     atomic.Pointer[Keys]
	recorder *Recorder
}

func onSite(t *testing.T, test func(*testing.T, *site)) { onSiteFrom(t, 0, test) }

// onSiteFrom begins at a time of day.
func onSiteFrom(t *testing.T, timeOfDay time.Duration, test func(*testing.T, *site)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		wait.Sleep(t.Context(), timeOfDay)
		s := &site{t: t}
		s.Repository, s.bucket = newRepository()
		noError(t, s.Init(t.Context()))
		s.rejectedVerbs.Store("")
		s.bucket.before = func(verb, _ string) error {
			if strings.Contains(s.rejectedVerbs.Load().(string), verb) {
				return syscall.ECONNREFUSED
			}
			return nil
		}

		s.m.ClusterID = "shop"
		s.m.Backups.Since = time.Now().UnixMilli()
		s.m.Settings.Backup = partition.BackupSchedule{URL: "/mnt", Every: 600, KeepLast: 2, ChangesEvery: 10}
		s.m.Partitions = []partition.Configuration{{Replicas: []partition.Replica{{Node: "n1"}, {Node: "n2"}}}}

		open := func(string) (Repository, error) {
			return Repository{Bucket: markedBucket{s.bucket, &s.hasMarkers}}, nil
		}
		log := slog.New(slog.NewTextHandler(s, nil))
		var running sync.WaitGroup
		for i, id := range []partition.NodeID{"n1", "n2"} {
			s.nodes[i] = siteNode{site: s, id: id}
			recorder := NewRecorder(open, &s.nodes[i], t.TempDir(), log, metrics.NewRegistry(nil))
			recorder.readKeys = func(string) (Keys, error) { return *cmp.Or(s.nodes[i].keys.Load(), new(Keys)), nil }
			s.nodes[i].recorder = recorder
			running.Go(func() { recorder.Run(t.Context()) })
			running.Go(func() { NewScheduler(open, &s.nodes[i], log, metrics.NewRegistry(nil)).Run(t.Context()) })
		}

		running.Go(func() {
			for wait.Sleep(t.Context(), 5*time.Second) {
				if !s.isIdle.Load() {
					s.position.Add(1)
				}
			}
		})
		t.Cleanup(running.Wait)

		s.pass(90 * time.Second)
		test(t, s)
	})
}

func (s *site) pass(d time.Duration) {
	wait.Sleep(s.t.Context(), d)
	synctest.Wait()
}

func (n *siteNode) Self() partition.NodeID { return n.id }
func (s *site) Now() time.Time             { return time.Now() }
func (s *site) SpareDiskBytes() int64      { return minSpoolBytes }
func (s *site) RBACPolicy() access.Policy  { return access.Policy{Version: s.policyVersion.Load()} }

func (s *site) Describe(context.Context) (Cluster, error) {
	return Cluster{ID: "shop", ClusterVersion: partition.ClusterVersion4, RBACPolicy: s.RBACPolicy()}, nil
}

func (n *siteNode) Map() *partition.Map {
	if stale := n.staleMap.Load(); stale != nil {
		return stale
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return new(n.m)
}

func (s *site) RecordBackup(_ context.Context, r partition.BackupReport) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch c := &s.m.Backups.Continuous; {
	case r.Window != nil:
		c.WindowFrom = r.Window.From
	case r.Changes == nil || r.Node != s.m.ChangesNode():
	case r.Changes.Failure != "":
		c.Failure = r.Changes.Failure
		c.Turn = s.m.NextBackupNode(r.Node)
	default:
		if c.Chain != r.Changes.Chain {
			c.WindowFrom = 0
		}
		c.Failure = ""
		c.Chain = r.Changes.Chain
		c.Newest = r.Changes.Newest
	}
	return true
}

func (s *site) Capture(ctx context.Context, _ capture.Options, write func(Piece) error) (*capture.Result, error) {
	wait.Sleep(ctx, 25*time.Second)
	result := &capture.Result{ClusterID: "shop", Time: time.Now(), Points: siteHistory.at(s.position.Load())}
	return result, write(Piece{IsFirst: true, Data: []byte("snapshot")})
}

func (s *site) Follow(ctx context.Context, o capture.Options, f capture.Follower) error {
	const rememberedEntries = 12
	from := s.position.Load()
	if o.Previous != nil {
		from = positionOf(o.Previous.Points)
	}

	if from < s.forgotten.Load() {
		return capture.ErrGap
	}

	for wait.Sleep(ctx, time.Second) {
		to := s.position.Load()
		if to-from > rememberedEntries {
			return capture.ErrGap
		}
		if !f.IsPointDue(int(to - from)) {
			continue
		}

		f.BeforeHold()
		pieces, points := siteHistory.between(from, to)
		if s.hasBurst.Swap(false) {
			pieces, _ = history(minSpoolBytes/2).between(0, 2)
		}
		for _, p := range pieces {
			if err := f.Write(p); err != nil {
				return err
			}
		}

		for i := range points {
			points[i].Position.Epoch = max(points[i].Position.Epoch, partition.Epoch(s.epoch.Load()))
		}
		if err := f.Point(&capture.Result{Time: time.Now(), Points: points}); err != nil {
			return err
		}
		from = to
	}
	return context.Cause(ctx)
}

// expect checks the numbers of backups and windows, and that the last window is intact, current and reported.
func (s *site) expect(backups, windows int) ([]Summary, Window) {
	s.t.Helper()
	ctx := s.t.Context()
	all, errList := s.List(ctx)
	got, err := s.Windows(ctx, all)
	noError(s.t, errList, err)
	if len(all) != backups || len(got) != windows {
		s.t.Fatalf("got the backups %+v and the windows %v, want %d and %d", all, got, backups, windows)
	}

	last := got[windows-1]
	base, _, err := s.PlanRestore(ctx, last.From, "")
	noError(s.t, err)
	if _, err := s.VerifyChanges(ctx, base); err != nil {
		s.t.Fatalf("at %v: verify the window %v: %v", time.Now(), last, err)
	}
	if lag := s.position.Load() - last.end.Position; lag > 2 {
		s.t.Fatalf("at %v: the window %v lags by %d entries, want at most 2", time.Now(), last, lag)
	}

	state := s.nodes[1].Map().Backups.Continuous
	if want := last.From.UnixMilli(); state.WindowFrom != want {
		s.t.Fatalf("at %v: the map reports a window from %d, want %d", time.Now(), state.WindowFrom, want)
	}
	if state.Failure != "" {
		s.t.Fatalf("at %v: the map reports the failure %q, want none", time.Now(), state.Failure)
	}
	return all, last
}

func (s *site) files() (all []ChangeFile) {
	for f, err := range s.changeFiles(s.t.Context(), changesDir, "") {
		noError(s.t, err)
		all = append(all, f)
	}
	return all
}

// markedBucket is a versioned bucket with millions of delete markers at the beginning of each chain.
type markedBucket struct {
	Bucket
	hasMarkers *atomic.Bool
}

const markerDelay = 3 * time.Minute

func (b markedBucket) passMarkers(ctx context.Context, prefix, after string) error {
	if b.hasMarkers.Load() && strings.HasPrefix(prefix, changesDir) && after == "" {
		wait.Sleep(ctx, markerDelay)
		return ctx.Err()
	}
	return nil
}

func (b markedBucket) List(ctx context.Context, dir string) (map[string]File, error) {
	if err := b.passMarkers(ctx, dir, ""); err != nil {
		return nil, err
	}
	return b.Bucket.List(ctx, dir)
}

func (b markedBucket) ListAfter(ctx context.Context, prefix, after string, limit int) ([]NamedFile, error) {
	if err := b.passMarkers(ctx, prefix, after); err != nil {
		return nil, err
	}
	return b.Bucket.ListAfter(ctx, prefix, after, limit)
}

func TestSlowListingsDelayNoTakeover(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.hasMarkers.Store(true)
		s.changeMap(func(m *partition.Map) { m.Backups.Continuous.Turn = m.NextBackupNode(m.ChangesNode()) })
		for range 30 {
			s.pass(10 * time.Second)
			s.expect(1, 1)
		}
		s.expectLoggedGaps(0)
	})
}

// The map has no recent point, as after recover map.
func TestRecordingResumesDespiteSlowListings(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.hasMarkers.Store(true)
		s.changeMap(func(m *partition.Map) { m.Settings.Backup.ChangesEvery = 0 })
		s.pass(time.Minute)
		s.changeMap(func(m *partition.Map) {
			m.Settings.Backup.ChangesEvery = 10
			m.Backups.Continuous = partition.ContinuousBackup{}
		})

		s.pass(20 * markerDelay)
		files := s.files()
		if lag := s.position.Load() - files[len(files)-1].Position; lag > 2 {
			t.Errorf("the newest change file lags by %d entries, want at most 2", lag)
		}
		if state := s.nodes[0].Map().Backups.Continuous; state.Failure != "" || state.WindowFrom == 0 {
			t.Errorf("the map reports %+v, want a window and no failure", state)
		}
	})
}

func TestNewestChainIsFoundFromAnyPoint(t *testing.T) {
	t.Parallel()
	r, b := newRepository()
	at := func(chain string, second int) Cursor { return Cursor{Chain: chain, Time: time.Unix(int64(second), 0)} }
	want := ChainName("shop", 3)
	for _, chain := range []string{ChainName("shop", 1), ChainName("shop-0", 9), want, ChainName("shop-2", 9), ChainName("z", 9)} {
		for second := range 250 {
			noError(t, b.Put(t.Context(), ChangeFile{Cursor: at(chain, second)}.Path(), nil))
		}
	}

	for _, recent := range []Cursor{{}, at(ChainName("shop", 1), 0), at(want, 249), at(want, 999), at(ChainName("shop", 4), 0)} {
		if got, err := r.NewestChainSince(t.Context(), "shop", recent); err != nil || got != want {
			t.Errorf("since %v: got %q, %v; want %q", recent, got, err, want)
		}
	}
}

func TestSpoolBridgesOutageThatOutlastsHistory(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		for _, verbs := range []string{"put get list delete", "put"} {
			s.rejectedVerbs.Store(verbs)
			s.pass(3 * time.Minute)
			if failure := s.nodes[0].Map().Backups.Continuous.Failure; !strings.Contains(failure, "refused") {
				t.Errorf("the failure is %q", failure)
			}
			s.rejectedVerbs.Store("")
			s.pass(time.Minute)
			if _, w := s.expect(1, 1); w.Files < int(w.To.Sub(w.From)/(10*time.Second)) {
				t.Errorf("the window %v has only %d points", w, w.Files)
			}
		}
	})
}

func TestFullSpoolIsUploadedAndItsGapReported(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.rejectedVerbs.Store("put")
		s.pass(90 * time.Second)
		spooled := time.Now().Add(-10 * time.Second)
		s.hasBurst.Store(true)
		s.pass(90 * time.Second)
		lost := time.Now()

		s.rejectedVerbs.Store("")
		s.pass(3 * time.Minute)
		s.expect(2, 2)
		s.expectLoggedGaps(1)
		_, _, errSpooled := s.PlanRestore(t.Context(), spooled, "")
		_, _, errLost := s.PlanRestore(t.Context(), lost, "")
		if errSpooled != nil || !errors.Is(errLost, ErrOutsideWindow) {
			t.Errorf("got %v for a point in the spool, and %v for one in the gap", errSpooled, errLost)
		}
	})
}

// The spool for which the recorders wait has died with its node. The assignment moves whenever a node fails or returns.
func TestWaitForLostSpoolEndsWhileTheTurnMoves(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.changeMap(func(m *partition.Map) { m.Backups.Continuous.Failure = "refused" })
		s.position.Add(20)
		reassign := func(count int) {
			for range count {
				s.changeMap(func(m *partition.Map) { m.Backups.Continuous.Turn = m.NextBackupNode(m.ChangesNode()) })
				s.pass(spoolGrace / 4)
			}
		}
		reassign(3)
		s.expectLoggedGaps(0)

		// No spool can be uploaded during another outage, so that time does not count.
		s.rejectedVerbs.Store("put")
		s.pass(spoolGrace)
		s.rejectedVerbs.Store("")
		reassign(3)
		s.expectLoggedGaps(0)

		reassign(4)
		s.expectLoggedGaps(1)
	})
}

func TestTwoRecordersKeepOneChain(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.nodes[0].staleMap.Store(s.nodes[0].Map())
		s.pass(5 * time.Second)
		s.RecordBackup(t.Context(), partition.BackupReport{Node: "n1", Changes: &partition.ChangesReport{Failure: "cut off"}})
		for _, want := range []int{12, 6} {
			s.pass(2 * time.Second)
			before := len(s.files())
			s.pass(time.Minute)
			s.expect(1, 1)
			if got := len(s.files()) - before; got != want {
				t.Errorf("got %d files in a minute, want %d", got, want)
			}
			s.nodes[0].staleMap.Store(nil)
		}
	})
}

func TestGapBeginsNewChainAndEarlyBase(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		inGap := time.Now()
		s.position.Add(20)
		s.pass(time.Minute)
		all, w := s.expect(2, 2)
		if !all[1].IsEarly {
			t.Errorf("got %+v after the gap, want an early base", all[1])
		}
		if w.Chain <= all[0].Chain {
			t.Errorf("the last window has the chain %q, want one after %q", w.Chain, all[0].Chain)
		}

		_, _, err := s.PlanRestore(t.Context(), inGap, "")
		if !errors.Is(err, ErrOutsideWindow) || !strings.Contains(err.Error(), w.String()) {
			t.Errorf("a restore to the gap: got %v, want ErrOutsideWindow with the window %v", err, w)
		}

		_, err = s.Delete(t.Context(), all[0].Name)
		if err != nil || s.files()[0].Chain == all[0].Chain {
			t.Errorf("the chain outlives its only base: %v", err)
		}
		s.expect(1, 1)
	})
}

func TestMissingFilesCauseEarlyBase(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		files := s.files()
		s.bucket.Delete(t.Context(), files[5].Path())
		_, _, err := s.PlanRestore(t.Context(), files[6].Time, "")
		if broken, ok := errors.AsType[*BrokenChainError](err); !ok || broken.LastGood != files[4].Cursor {
			t.Errorf("got %v, want the last good point %v", err, files[4].Time)
		}
		for at, want := range map[time.Time]ChangeFile{files[4].Time: files[4], files[4].Time.Add(-1): files[3]} {
			if _, plan, err := s.PlanRestore(t.Context(), at, ""); err != nil || plan[len(plan)-1] != want {
				t.Errorf("at %v: got %v, %v; want %v", at, plan, err, want)
			}
		}
		s.pass(2 * time.Minute)
		all, _ := s.expect(2, 2)
		s.expectLoggedGaps(1)

		// Release 0.3.0 deletes a base without regard for its chain.
		s.bucket.Delete(t.Context(), manifestPath(all[1].Name))
		s.pass(2 * time.Minute)
		s.expect(2, 2)
		s.expectLoggedGaps(2)

		// As the runbook promises, the broken window disappears with its base.
		_, err = s.Delete(t.Context(), all[0].Name)
		noError(t, err)
		s.expect(1, 1)
	})
}

func TestLargeChangesCauseEarlyBase(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		path := s.files()[5].Path()
		s.bucket.do("put", path, func() error { s.bucket.files[path] = File{Size: minEarlyBaseBytes}; return nil })
		s.pass(5 * time.Minute)

		all, _ := s.List(t.Context())
		if len(all) != 2 {
			t.Fatalf("got the backups %+v, want 2", all)
		}
		if !all[1].IsEarly {
			t.Errorf("the second backup is %+v, want an early base", all[1])
		}
		if all[1].Chain != all[0].Chain {
			t.Errorf("the second backup has the chain %q, want %q", all[1].Chain, all[0].Chain)
		}
	})
}

func (s *site) changeMap(change func(*partition.Map)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.m.Partitions = slices.Clone(s.m.Partitions)
	change(&s.m)
}

// expectTrimmed checks that the change files begin with the window, which contains two base backups.
func (s *site) expectTrimmed(backups int) {
	s.t.Helper()
	all, w := s.expect(backups, 1)
	if len(s.files()) != w.Files+1 || !w.From.Equal(all[backups-2].Time) {
		s.t.Errorf("got %d files and the window %+v, want one more file than the last two bases need", len(s.files()), w)
	}
}

func TestOnlyBasesWithinKeepHoldChangeFiles(t *testing.T) {
	for name, keepOlder := range map[string]func(s *site, base string){
		"pin": func(s *site, base string) { noError(s.t, s.Pin(s.t.Context(), base)) },
		"day": func(s *site, _ string) { s.changeMap(func(m *partition.Map) { m.Settings.Backup.KeepDaily = 2 }) },
	} {
		t.Run(name, func(t *testing.T) {
			onSiteFrom(t, 24*time.Hour-10*time.Minute, func(t *testing.T, s *site) {
				first, _ := s.expect(1, 1)
				keepOlder(s, first[0].Name)
				s.pass(30 * time.Minute)
				s.expectTrimmed(3)

				all, _ := s.List(t.Context())
				if archived, err := s.Open(t.Context(), all[0].Name); err != nil || archived.Chain != "" {
					t.Errorf("got %+v and %v, want an ordinary backup", archived, err)
				}

				noError(t, s.Unpin(t.Context(), all[0].Name))
				s.changeMap(func(m *partition.Map) { m.Settings.Backup.KeepDaily = 0 })
				s.pass(10 * time.Minute)
				s.expectTrimmed(2)
				if files, _ := s.bucket.List(t.Context(), archivedPath(all[0].Name)); len(files) > 0 {
					t.Errorf("the marker %v outlives its backup", files)
				}
			})
		})
	}
}

func TestReaderHoldsChangeFiles(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		first, _ := s.expect(1, 1)
		noError(t, s.Pin(t.Context(), first[0].Name))
		end, err := s.BeginReading(t.Context(), first[0].Name)
		noError(t, err)
		s.pass(30 * time.Minute)
		if _, w := s.expect(3, 1); !w.From.Equal(first[0].Time) {
			t.Errorf("the window %v has lost the base that is being restored", w)
		}

		end(false)
		s.pass(10 * time.Minute)
		s.expectTrimmed(3)
	})
}

// The other nodes have restarted since the last point, so only the recorder has the entries that follow it.
func TestRecorderStoresAPointBeforeItsTurnEnds(t *testing.T) {
	for name, endAssignment := range map[string]func(*site){
		"it stops": func(s *site) {
			noError(s.t, s.nodes[0].recorder.Flush(s.t.Context()))
			s.nodes[0].staleMap.Store(&partition.Map{})
		},
		"its replicas move away": func(s *site) {
			drained := s.nodes[0].Map()
			drained.Backups.Continuous.Turn = "n2"
			s.nodes[0].staleMap.Store(drained)
			s.pass(2 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			onSite(t, func(t *testing.T, s *site) {
				s.changeMap(func(m *partition.Map) { m.Settings.Backup.ChangesEvery = 50 })
				s.pass(20 * time.Second)
				s.forgotten.Store(s.position.Load())
				noError(t, s.nodes[1].recorder.Flush(t.Context())) // it is not this node's task

				endAssignment(s)
				s.changeMap(func(m *partition.Map) {
					m.Backups.Continuous.Turn = "n2"
					m.Backups.Turn = "n2"
					m.Settings.Backup.ChangesEvery = 10
				})
				s.pass(time.Minute)
				s.expect(1, 1)
				s.expectLoggedGaps(0)
			})
		})
	}
}

func (s *site) closeForSwitch() {
	s.isIdle.Store(true)
	s.epoch.Store(2 * partition.FenceEpochGap)
	s.changeMap(func(m *partition.Map) {
		m.Partitions[0].Epoch = partition.Epoch(s.epoch.Load())
		m.Closure = partition.Closure{Switch: partition.Switch{Standby: "new", Promotion: 1}, IsClosed: true, Epoch: m.Partitions[0].Epoch}
	})
}

func TestNoPointFollowsASwitch(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		beforeClosing := s.nodes[0].Map()
		s.closeForSwitch()
		s.pass(5 * time.Second)
		last, err := s.NewestChanges(t.Context(), "shop")
		if err != nil || last.Fence != "new/1" {
			t.Fatalf("got %+v and %v, want the point of the switch", last, err)
		}
		expectNothingLater := func(after string) {
			t.Helper()
			s.pass(time.Minute)
			all, err := s.List(t.Context())
			if err != nil || len(all) != 1 {
				t.Errorf("after %s: got the backups %+v and %v, want one", after, all, err)
			}
			if files := s.files(); files[len(files)-1] != last.ChangeFile {
				t.Errorf("after %s: the last change file is %+v, want %+v", after, files[len(files)-1], last.ChangeFile)
			}
		}

		s.pass(time.Hour)
		expectNothingLater("an hour")
		s.changeMap(func(m *partition.Map) { m.Backups.Continuous.Turn = "n2" })
		expectNothingLater("another node's assignment")

		_, _, err = s.PlanRestore(t.Context(), last.Time.Add(time.Second), "")
		if !errors.Is(err, ErrOutsideWindow) || !strings.Contains(err.Error(), "switch to cluster new") {
			t.Errorf("a time after the switch: got %v", err)
		}

		beforeClosing.Backups.Turn = "n2"
		s.nodes[0].staleMap.Store(beforeClosing)
		expectNothingLater("the return of a node that has missed the map")
		s.nodes[0].staleMap.Store(nil)

		s.changeMap(func(m *partition.Map) { m.Closure.IsClosed = false })
		s.pass(5 * time.Second)
		reopened, err := s.NewestChanges(t.Context(), "shop")
		noError(t, err)
		if reopened.Fence != "" {
			t.Errorf("after a cancellation: got the fence %q, want none", reopened.Fence)
		}
		if reopened.Chain != last.Chain {
			t.Errorf("after a cancellation: got the chain %q, want %q to continue", reopened.Chain, last.Chain)
		}
	})
}

func TestClosedClusterMakesTheBaseThatItsSwitchNeeds(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.position.Add(20)
		s.closeForSwitch()
		s.pass(time.Hour)

		all, err := s.List(t.Context())
		if err != nil || len(all) != 2 {
			t.Fatalf("got the backups %+v and %v, want 2", all, err)
		}
		if all[1].Chain <= all[0].Chain {
			t.Errorf("the second backup has the chain %q, want one after %q", all[1].Chain, all[0].Chain)
		}
	})
}

func TestTooRecentTimeSaysWhenToRetry(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		at := time.Now()
		_, _, err := s.PlanRestore(t.Context(), at, "")
		retryAt := at.Add(partition.LongestSilence(0))
		want := "retry after " + retryAt.UTC().Format(time.RFC3339)
		if !errors.Is(err, ErrOutsideWindow) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}

		s.isIdle.Store(true)
		s.pass(time.Until(retryAt))
		_, _, err = s.PlanRestore(t.Context(), at, "")
		noError(t, err)
	})
}

func TestEarlyBasesDoNotShortenWindow(t *testing.T) {
	t.Parallel()
	var all []Summary
	for name := range strings.FieldsSeq("R1 e1 R2 e2 e3 R3 e4") {
		all = append(all, Summary{Name: name, IsEarly: name[0] == 'e'})
	}
	got := Retention{Last: 2}.expired(all)
	if !slices.EqualFunc(got, []string{"R1", "e1", "e2"}, func(b Summary, name string) bool { return b.Name == name }) {
		t.Errorf("got %+v", got)
	}

	for i := 3; i < len(all); i++ {
		all[i].Chain = "after a gap"
	}
	if got = (Retention{Last: 2}).expired(all); len(got) != 2 {
		t.Errorf("got %+v, want e2 to stay, because it begins a window", got)
	}
}

func TestIdleClusterStoresFewFilesAndItsPolicyChanges(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		newestPolicy := func() *access.Policy {
			c, err := s.OpenChanges(t.Context(), s.files()[len(s.files())-1])
			noError(t, err)
			return c.RBACPolicy
		}
		s.isIdle.Store(true)
		s.pass(10 * time.Second)
		before := len(s.files())
		s.pass(4 * partition.IdleChangesInterval)
		if got := len(s.files()) - before; got != 4 || newestPolicy() != nil {
			t.Errorf("got %d files with the policy %v, want 4 without", got, newestPolicy())
		}

		s.policyVersion.Store(5)
		s.pass(10 * time.Second)
		if got := newestPolicy(); got == nil || got.Version != 5 {
			t.Errorf("got the policy %v, want version 5", got)
		}
	})
}

func TestSpoolLeavesDiskToData(t *testing.T) {
	t.Parallel()
	for spare, limit := range map[int64]int64{-1: minSpoolBytes, 1 << 30: 1 << 30, 1 << 40: maxSpoolBytes} {
		s := newSpool(t.TempDir(), func() int64 { return spare })
		s.bytes.Store(limit - 1)
		if _, err := s.Write([]byte{1}); err != nil {
			t.Errorf("with %d spare bytes: the last byte that fits: %v", spare, err)
		}
		if _, err := s.Write([]byte{1}); err != errSpoolFull {
			t.Errorf("with %d spare bytes: a byte beyond the limit: got %v, want errSpoolFull", spare, err)
		}
		if s.isCrowdingOutData() {
			t.Errorf("with %d spare bytes: isCrowdingOutData is true, want false", spare)
		}

		spare = 0
		if s.isCrowdingOutData() != (limit > minSpoolBytes) {
			t.Errorf("a spool of %d bytes misjudges a disk without spare space", limit)
		}
		noError(t, s.discard())
	}
}

func TestTimesOfChainRise(t *testing.T) {
	t.Parallel()
	if got, err := nextPointTime(second(100), second(99)); err != nil || !got.After(second(100)) {
		t.Errorf("after a small step back: got %v, %v", got, err)
	}
	if _, err := nextPointTime(second(100), second(0)); !errors.Is(err, capture.ErrGap) {
		t.Errorf("after a large step back: got %v, want ErrGap", err)
	}
}

func TestNodeWithReplacedKeyPassesTurn(t *testing.T) {
	onSite(t, func(_ *testing.T, s *site) {
		s.nodes[0].keys.Store(&changeKeys)
		s.pass(time.Minute)
		s.expect(1, 1)
	})
}

func TestUnreadableBaseDoesNotHideNewerChain(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.position.Add(20)
		s.pass(time.Minute)
		all, _ := s.expect(2, 2)
		s.bucket.Put(t.Context(), manifestPath(all[1].Name), []byte("damaged"))
		if m, err := s.NewestBase(t.Context(), "shop"); !errors.Is(err, ErrCorrupt) {
			t.Errorf("got %v, %v; want ErrCorrupt", m, err)
		}
	})
}

func TestBaseNeedsChainOfItsHistory(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		all, _ := s.expect(1, 1)
		base, err := s.Open(t.Context(), all[0].Name)
		noError(t, err)
		other := &Manifest{Summary: Summary{ClusterID: "shop"}, Partitions: slices.Clone(base.Partitions)}
		other.Partitions[1].Lineage++
		if err := s.joinChain(t.Context(), other, Cursor{}); err != nil || other.Chain != "" {
			t.Errorf("a backup of another lineage has joined %q, %v", other.Chain, err)
		}

		for _, f := range s.files() {
			s.bucket.Delete(t.Context(), f.Path())
		}
		if _, err := s.VerifyChanges(t.Context(), base); !errors.Is(err, ErrCorrupt) {
			t.Errorf("without any change file: got %v, want ErrCorrupt", err)
		}
		if next := nextChain(s.nodes[0].Map(), ""); next <= base.Chain {
			t.Errorf("chain %s follows %s", next, base.Chain)
		}
	})
}
