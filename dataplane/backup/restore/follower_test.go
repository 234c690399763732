package restore

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/bucket"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// modelSource writes the change files of one partition, and knows its keys at each point. One key is written by
// transactions, whose steps are spread over several files.
type modelSource struct {
	t       *testing.T
	dir     string
	random  *rand.Rand
	encoder *backup.ChangeEncoder

	point     capture.Point
	lock      *entry.Entry
	decisions entry.Decisions
	keys      map[string]string
	keysAt    map[uint64]map[string]string
	last      backup.ChangeFile
	chain     int           // the number of gaps
	fence     string        // the switch for which the source is closed
	ahead     time.Duration // how much later than the last point a backup is dated
}

func (s *modelSource) log(e *entry.Entry) {
	s.point.Position = entry.Position{Epoch: 1, Sequence: s.point.Position.Sequence + 1}
	e.ClusterVersion = partition.ClusterVersion4
	e.Place(s.point.Position, 1)
	piece := e.AppendTo(binary.LittleEndian.AppendUint64(nil, s.point.Hash))
	s.point.Hash = partitionfile.NextHash(s.point.Hash, e)
	must(s.t, s.encoder.Add(backup.Piece{Data: piece, IsEntries: true}))
}

func (s *modelSource) advanceTransaction(value string) {
	switch {
	case s.lock == nil:
		write := entry.Entry{Kind: entry.Put, Key: []byte("locked"), Value: []byte(value)}
		step := entry.Step{ID: entry.TransactionID{Origin: 1, Counter: s.point.Position.Sequence}}
		s.lock = entry.NewPrepare(step, entry.Lock{Keys: [][]byte{write.Key}, Then: []entry.Entry{write}})
		s.log(s.lock)
	case s.decisions == nil:
		s.decisions = entry.Decisions{0: {{ID: s.lock.Step().ID, Branch: entry.Then}}}
		s.keys["locked"] = string(s.lock.Lock().Then[0].Value)
	default:
		s.log(entry.NewFinish(entry.Step{ID: s.lock.Step().ID, Branch: entry.Then}, slices.Clone(s.lock.Lock().Then)))
		s.lock = nil
		s.decisions = nil
	}
}

func (s *modelSource) addFile(writes int) {
	var data bytes.Buffer
	s.encoder.Begin(&data, nil)
	for range writes {
		key, value := fmt.Sprint("k", s.random.IntN(4)), fmt.Sprint("v", s.point.Position.Sequence)
		if s.random.IntN(3) == 0 {
			delete(s.keys, key)
			s.log(&entry.Entry{Kind: entry.Delete, Key: []byte(key)})
		} else {
			s.keys[key] = value
			s.log(&entry.Entry{Kind: entry.Put, Key: []byte(key), Value: []byte(value)})
		}
		if s.random.IntN(3) == 0 {
			s.advanceTransaction(value)
		}
	}

	end := backup.Changes{ClusterVersion: partition.ClusterVersion4, Points: []capture.Point{s.point}, Decisions: s.decisions}
	end.Cursor = backup.Cursor{Chain: backup.ChainName("old", 1+s.chain), Time: time.Unix(max(0, s.last.Time.Unix()+1), 0)}
	end.From = s.last.Position
	end.Fence = s.fence
	end.Interval = time.Minute
	var err error
	s.last, err = s.encoder.Finish(end)
	must(s.t, err)
	must(s.t, os.MkdirAll(filepath.Dir(s.lastPath()), 0o700))
	must(s.t, os.WriteFile(s.lastPath(), data.Bytes(), 0o600))
	s.keysAt[s.last.Position] = maps.Clone(s.keys)
}

func (s *modelSource) lastPath() string { return filepath.Join(s.dir, s.last.Path()) }

// modelStandby is a cluster that loses and delays batches and reports. Like a real one, it rejects a late batch only if
// the restore has another ID by then.
type modelStandby struct {
	source *modelSource

	mu        sync.Mutex
	m         partition.Map
	keys      map[string]string
	late      []func()
	hasFaults bool
	crash     context.CancelFunc
}

func newModelStandby(t *testing.T, seed uint64) *modelStandby {
	t.Helper()
	encoder, err := backup.NewChangeEncoder()
	must(t, err)
	source := &modelSource{
		t: t, dir: t.TempDir(), random: rand.New(rand.NewPCG(seed, 0)), encoder: encoder,
		keys: map[string]string{}, keysAt: map[uint64]map[string]string{},
	}
	source.addFile(0)

	s := &modelStandby{source: source, keys: map[string]string{}}
	s.m = partition.Map{ClusterVersion: partition.ClusterVersion4, Partitions: make([]partition.Configuration, 4)}
	s.m.Restore = partition.Restore{ID: "first", Phase: partition.RestoreFollowing}
	s.m.Standby.Progress = partition.StandbyProgress{Point: pointOf(source.last.Cursor), Restart: pointOf(source.last.Cursor)}
	return s
}

func (*modelStandby) Self() partition.NodeID                { return "n1" }
func (*modelStandby) WaitMap(context.Context, uint64) error { return nil }

func (*modelStandby) MajorityTime() (time.Time, bool) { return time.Now(), true }

func (s *modelStandby) Map() *partition.Map {
	s.mu.Lock()
	defer s.mu.Unlock()
	return new(s.m)
}

// deliver applies a message now, later or never, and checks the keys whenever the standby could be promoted.
func (s *modelStandby) deliver(apply func() error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.check()
	random := s.source.random
	if len(s.late) > 0 && random.IntN(4) == 0 {
		s.late[0]()
		s.late = s.late[1:]
		s.check()
	}
	if !s.hasFaults || random.IntN(5) > 0 {
		return apply()
	}

	s.late = append(s.late, func() { _ = apply() })
	if random.IntN(3) == 0 {
		s.crash()
	}
	return io.ErrUnexpectedEOF
}

func (s *modelStandby) check() {
	p := s.m.Standby.Progress
	if want := s.source.keysAt[p.Point.Position]; p.IsConsistent() && !maps.Equal(s.keys, want) {
		s.source.t.Errorf("at %+v: got %v, want %v", p.Point, s.keys, want)
	}
}

func (s *modelStandby) RecordStandby(_ context.Context, r partition.StandbyReport) error {
	return s.deliver(func() error {
		if r.Revision != s.m.Standby.Revision {
			return errors.New("the report is late")
		}
		s.m.Standby.Revision++
		s.m.Standby.Progress = r.Progress
		if r.RestoreID != "" {
			s.m.Restore.ID = r.RestoreID
		}
		return nil
	})
}

func (s *modelStandby) RoundTrip(r *http.Request) (*http.Response, error) {
	defer r.Body.Close()
	var batch struct {
		Operations []struct {
			Op, Key, Value string
			Bytes          []byte `json:"value_base64"`
			KeyBytes       []byte `json:"key_base64"`
		}
	}
	if err := json.NewDecoder(r.Body).Decode(&batch); err != nil {
		return nil, err
	}

	err := s.deliver(func() error {
		if !s.m.Admits(r.Header.Get(headerRestore)) {
			return errors.New("the batch is fenced")
		}
		for _, op := range batch.Operations {
			op.Key += string(op.KeyBytes)
			s.keys[op.Key] = op.Value + string(op.Bytes)
			if op.Op == "delete" {
				delete(s.keys, op.Key)
			}
		}
		return nil
	})

	result := `{"status":200}`
	if err != nil {
		result = `{"status":504,"code":"outcome-unknown"}`
	}
	body := `{"results":[` + strings.Join(slices.Repeat([]string{result}, len(batch.Operations)), ",") + `]}`
	header := http.Header{"Content-Type": {"application/json"}, "Holdfast-Node": {"n1"}}
	return &http.Response{
		StatusCode: http.StatusOK, Header: header, ContentLength: int64(len(body)),
		Body: io.NopCloser(strings.NewReader(body)),
	}, nil
}

func (s *modelStandby) newFollower() *follower {
	standby := &Standby{Node: s, Transport: s, TempDir: s.source.dir, BufferBytes: 400, Log: slog.New(slog.DiscardHandler)}
	return &follower{standby: standby, repository: s.source.repository(), sourceID: "old"}
}

func (s *modelStandby) step(f *follower) error {
	ctx, cancel := context.WithCancel(s.source.t.Context())
	defer cancel()
	s.crash = cancel
	return f.step(ctx, s.Map())
}

func TestStandbyEqualsItsPointDespiteLateBatches(t *testing.T) {
	t.Parallel()
	for seed := range uint64(6) {
		synctest.Test(t, func(t *testing.T) {
			s := newModelStandby(t, seed)
			s.hasFaults = true
			current := s.newFollower()
			other := s.newFollower()
			for range 50 {
				s.source.addFile(2)
				switch s.source.random.IntN(8) {
				case 0:
					current = s.newFollower()
				case 1:
					current, other = other, current
				}
				_ = s.step(current) // the next step must recover from any failure
			}

			s.hasFaults = false
			s.late = nil
			s.m.Standby.Promotion = partition.Promotion{Number: 1, IsRunning: true}
			if err := s.step(current); err != nil {
				t.Errorf("seed %d: the last step: %v", seed, err)
			}
			if !s.m.Standby.IsReady() {
				t.Errorf("seed %d: got %+v, want a ready standby", seed, s.m.Standby)
			}
			if !maps.Equal(s.keys, s.source.keys) {
				t.Errorf("seed %d: got the keys %v, want %v", seed, s.keys, s.source.keys)
			}
		})
	}
}

func TestStandbyStopsAtLastGoodPoint(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(string) error{
		"missing":   os.Remove,
		"truncated": func(path string) error { return os.Truncate(path, 20) },
	} {
		s := newModelStandby(t, 1)
		s.m.Standby.Promotion = partition.Promotion{Number: 1, IsRunning: true}
		s.source.addFile(5)
		good := s.source.last
		s.source.addFile(5)
		must(t, damage(s.source.lastPath()))
		s.source.addFile(5)

		f := s.newFollower()
		must(t, s.step(f))
		err := s.step(f)
		broken, isBroken := errors.AsType[*backup.BrokenChainError](err)
		if !isBroken {
			t.Fatalf("%s: got %v, want a BrokenChainError", name, err)
		}
		if broken.LastGood.Position != good.Position {
			t.Errorf("%s: the last good position is %d, want %d", name, broken.LastGood.Position, good.Position)
		}

		p := s.m.Standby.Progress
		if want := pointOf(good.Cursor); p.Point != want {
			t.Errorf("%s: got the point %v, want %v", name, p.Point, want)
		}
		if !p.IsConsistent() || s.m.Standby.IsReady() {
			t.Errorf("%s: got %+v, want a standby that only --allow-data-loss can promote", name, p)
		}
	}
}

func TestReadyStandbyReportsTheSourceBeyondAGap(t *testing.T) {
	t.Parallel()
	for fence, want := range map[string]string{"": "", "other/1": "other/1", "new/1": ""} {
		s := newModelStandby(t, 1)
		applied := s.m.Standby.Progress.Point
		s.m.ClusterID = "new"
		s.m.Standby.Promotion = partition.Promotion{Number: 1, IsRunning: true}
		s.source.chain++
		s.source.fence = fence
		s.source.addFile(0)

		must(t, s.step(s.newFollower()))
		if !s.m.Standby.IsReady() {
			t.Errorf("source fence %q: got %+v, want a ready standby", fence, s.m.Standby)
		}

		p := s.m.Standby.Progress
		if p.Point != applied {
			t.Errorf("source fence %q: got the point %v, want %v", fence, p.Point, applied)
		}
		if newest := s.source.last.Time.UnixMilli(); p.Newest != newest {
			t.Errorf("source fence %q: got the newest time %d, want %d", fence, p.Newest, newest)
		}
		if p.Fence != want {
			t.Errorf("source fence %q: got the fence %q, want %q", fence, p.Fence, want)
		}
	}
}

func TestBaseTakesThePlaceOfTheLastPointThatItIncludes(t *testing.T) {
	t.Parallel()
	for laterWrites, want := range []string{"new/1", ""} {
		s := newModelStandby(t, 1)
		s.m.ClusterID = "new"
		base := s.source.addBackup("base", true)
		s.source.fence = "new/1"
		s.source.addFile(laterWrites)

		f := s.newFollower()
		f.cluster = s.Map()
		f.progress.Point = pointOf(base.Cursor())
		if err := f.noteNewestFile(t.Context()); err != nil {
			t.Fatalf("with %d later writes: %v", laterWrites, err)
		}
		if f.progress.Fence != want {
			t.Errorf("with %d later writes: got the fence %q, want %q", laterWrites, f.progress.Fence, want)
		}
		if f.progress.Interval != 60 {
			t.Errorf("with %d later writes: got the interval %d, want 60", laterWrites, f.progress.Interval)
		}
	}
}

// Describe and Capture make the source's base backups. They have no keys, because the tests write none before them.
func (*modelSource) Describe(context.Context) (backup.Cluster, error) {
	return backup.Cluster{ID: "old", ClusterVersion: partition.ClusterVersion4}, nil
}

func (s *modelSource) Capture(context.Context, capture.Options, func(capture.Piece) error) (*capture.Result, error) {
	return &capture.Result{ClusterID: "old", Time: s.last.Time.Add(s.ahead), Points: []capture.Point{s.point}}, nil
}

func (s *modelSource) repository() backup.Repository {
	files, err := bucket.Open(s.dir)
	must(s.t, err)
	return backup.Repository{Bucket: files}
}

func (s *modelSource) addBackup(name string, isBase bool) backup.Summary {
	m, err := s.repository().Create(s.t.Context(), s, backup.Options{Name: name, IsBase: isBase})
	must(s.t, err)
	return m.Summary
}

// countingBucket counts the listings, and the reads of manifests.
type countingBucket struct {
	backup.Bucket
	lists, manifests atomic.Int64
	fromOldest       atomic.Int64 // the listings of change files that would pass the delete markers of a versioned bucket
}

func (b *countingBucket) count(prefix, after string) {
	b.lists.Add(1)
	if strings.HasPrefix(prefix, "changes/") && after == "" {
		b.fromOldest.Add(1)
	}
}

func (b *countingBucket) List(ctx context.Context, dir string) (map[string]backup.File, error) {
	b.count(dir, "")
	return b.Bucket.List(ctx, dir)
}

func (b *countingBucket) ListAfter(ctx context.Context, dir, after string, limit int) ([]backup.NamedFile, error) {
	b.count(dir, after)
	return b.Bucket.ListAfter(ctx, dir, after, limit)
}

func (b *countingBucket) Get(ctx context.Context, name string, offset, size int64) ([]byte, error) {
	if strings.HasSuffix(name, ".json.gz") {
		b.manifests.Add(1)
	}
	return b.Bucket.Get(ctx, name, offset, size)
}

// waitingStandby is a modelStandby whose map changes only through its own reports, which may be failures.
type waitingStandby struct{ *modelStandby }

func (waitingStandby) WaitMap(ctx context.Context, _ uint64) error {
	<-ctx.Done()
	return ctx.Err()
}

func (s waitingStandby) RecordStandby(ctx context.Context, r partition.StandbyReport) error {
	s.m.Standby.Failure = r.Failure
	if r.Failure != "" {
		return nil
	}
	return s.modelStandby.RecordStandby(ctx, r)
}

// The guide to standbys derives its monthly requests from these rates.
func TestWaitingStandbySendsFewRequests(t *testing.T) {
	t.Parallel()
	const backups = 5
	for name, test := range map[string]struct{ gaps, listsPerMinute, manifests int64 }{
		"idle source": {0, 18, 0},
		"gap":         {1, 24, backups},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newModelStandby(t, 1)
			s.m.Partitions[0].Replicas = []partition.Replica{{Node: s.Self()}}
			s.m.Standby.Source = partition.StandbySource{ClusterID: "old", URL: "/mnt"}
			s.m.Standby.Progress.Interval = 1
			must(t, s.source.repository().Init(t.Context()))

			for i := range backups {
				s.source.addBackup(fmt.Sprint("base-", i), true)
			}
			if test.gaps > 0 {
				s.source.chain++
				s.source.addFile(0)
			}

			counted := &countingBucket{Bucket: s.source.repository().Bucket}
			standby := s.newFollower().standby
			standby.Node = waitingStandby{s}
			standby.Open = backup.NewOpener(func(string) (backup.Repository, error) { return backup.Repository{Bucket: counted}, nil }, 0)
			go standby.Run(t.Context())

			wait.Sleep(t.Context(), time.Minute+time.Millisecond)
			counted.lists.Store(0)
			counted.fromOldest.Store(0)
			wait.Sleep(t.Context(), 10*time.Minute)
			lists := counted.lists.Load() / 10
			manifests := counted.manifests.Load()
			if lists > test.listsPerMinute || manifests != test.manifests {
				t.Errorf("%s: got %d listings a minute and %d reads of manifests, want %+v", name, lists, manifests, test)
			}
			if got := counted.fromOldest.Load(); got > 0 {
				t.Errorf("%s: %d listings began at the oldest change file, want none", name, got)
			}
		})
	}
}

func TestEmptyMountIsNotTheEndOfTheChain(t *testing.T) {
	t.Parallel()
	s := newModelStandby(t, 1)
	s.m.Standby.Promotion = partition.Promotion{Number: 1, IsRunning: true}
	must(t, os.RemoveAll(filepath.Join(s.source.dir, "changes")))
	if err := s.step(s.newFollower()); err == nil || s.m.Standby.IsReady() {
		t.Errorf("got %v and %+v", err, s.m.Standby)
	}
}

func TestRestartPointPrecedesTheLocksOfABaseBackup(t *testing.T) {
	t.Parallel()
	base := backup.Cursor{Position: 7}
	reader := newChainReader(backup.Repository{}, base, nil)
	for id := range partition.ID(50) {
		reader.trackLock(id, entry.NewPrepare(entry.Step{}, entry.Lock{}))
		reader.at.Time = reader.at.Time.Add(time.Second) // a file without entries
	}
	if got := reader.restartPoint(); got != base {
		t.Errorf("got %v, want %v", got, base)
	}
}
