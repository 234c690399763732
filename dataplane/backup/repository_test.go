package backup

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// memoryBucket is a Bucket whose operations a test can intercept.
type memoryBucket struct {
	before func(verb, name string) error // before may be nil

	mu    sync.Mutex
	data  map[string][]byte
	files map[string]File
}

func newRepository() (Repository, *memoryBucket) {
	b := &memoryBucket{data: map[string][]byte{}, files: map[string]File{}}
	return Repository{Bucket: b}, b
}

func (b *memoryBucket) do(verb, name string, run func() error) error {
	if b.before != nil {
		if err := b.before(verb, name); err != nil {
			return err
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return run()
}

func (b *memoryBucket) Put(_ context.Context, name string, data []byte) error {
	return b.do("put", name, func() error {
		b.data[name] = bytes.Clone(data)
		b.files[name] = File{int64(len(data)), time.Now()}
		return nil
	})
}

func (b *memoryBucket) Get(_ context.Context, name string, offset, size int64) (part []byte, err error) {
	err = b.do("get", name, func() error {
		switch data, exists := b.data[name]; {
		case !exists:
			return fs.ErrNotExist
		case offset+size > int64(len(data)):
			return io.ErrUnexpectedEOF
		default:
			part = data[offset : offset+size]
			return nil
		}
	})
	return part, err
}

func (b *memoryBucket) List(_ context.Context, dir string) (files map[string]File, err error) {
	err = b.do("list", dir, func() error {
		files = maps.Clone(b.files)
		maps.DeleteFunc(files, func(name string, _ File) bool { return !strings.HasPrefix(name, dir) })
		return nil
	})
	return files, err
}

func (b *memoryBucket) Upload(ctx context.Context, name string, data io.ReaderAt, size int64) error {
	all, err := io.ReadAll(io.NewSectionReader(data, 0, size))
	if err != nil {
		return err
	}
	return b.Put(ctx, name, all)
}

func (b *memoryBucket) ListAfter(ctx context.Context, prefix, after string, limit int) (page []NamedFile, _ error) {
	files, err := b.List(ctx, prefix)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if name > after && len(page) < limit {
			page = append(page, NamedFile{name, files[name]})
		}
	}
	return page, err
}

func (b *memoryBucket) Delete(_ context.Context, name string) error {
	return b.do("delete", name, func() error {
		delete(b.data, name)
		delete(b.files, name)
		return nil
	})
}

// fakeCluster delivers random pieces. The pieces of a partition depend only on its sequence.
type fakeCluster struct {
	cluster   Cluster
	sequences [8]uint64
	copied    []partition.ID // the partitions that the last capture has copied
	during    func() error   // during is called in each capture; may be nil
}

func newFakeCluster(id string) *fakeCluster { return &fakeCluster{cluster: Cluster{ID: id}} }

var smallSizes = sizes{object: 4000, block: 700, buffered: 2000, manifest: maxManifestBytes}

func piecesOf(id partition.ID, sequence uint64, isEntries bool) (pieces [][]byte) {
	random := rand.NewChaCha8([32]byte{byte(id), byte(sequence), map[bool]byte{true: 1}[isEntries]})
	for range 6 {
		pieces = append(pieces, make([]byte, random.Uint64()%300))
		random.Read(pieces[len(pieces)-1])
	}
	return pieces
}

func (c *fakeCluster) Describe(context.Context) (Cluster, error) { return c.cluster, nil }

func (c *fakeCluster) Capture(_ context.Context, o capture.Options, write func(capture.Piece) error) (_ *capture.Result, err error) {
	result := &capture.Result{ClusterID: c.cluster.ID, Time: time.Now()}
	c.copied = nil
	for id, sequence := range c.sequences {
		at := capture.Point{Lineage: 7, Position: entry.Position{Sequence: sequence, Epoch: 2}, Hash: 1<<63 + sequence, Now: 9}
		result.Points = append(result.Points, at)
		if o.Previous == nil || o.Previous.Points[id] != at {
			c.copied = append(c.copied, partition.ID(id))
		}
	}

	for _, id := range c.copied { // each partition is first copied in vain
		err = errors.Join(err,
			write(capture.Piece{Partition: id, IsFirst: true, Data: []byte("void")}),
			write(capture.Piece{Partition: id, IsEntries: true, Data: make([]byte, 100*id)}))
	}
	for n := range 6 {
		for _, id := range c.copied {
			err = errors.Join(err, write(capture.Piece{Partition: id, IsFirst: n == 0, Data: piecesOf(id, c.sequences[id], false)[n]}),
				write(capture.Piece{Partition: id, IsEntries: true, Data: piecesOf(id, c.sequences[id], true)[n]}))
		}
	}

	if c.during != nil {
		err = errors.Join(err, c.during())
	}
	return result, err
}

func mustCreate(t *testing.T, r Repository, c *fakeCluster, name string, s sizes) *Manifest {
	t.Helper()
	time.Sleep(time.Second) //nolint:forbidigo // in virtual time: each backup has another time
	m, err := r.create(t.Context(), c, Options{Name: name}, s)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// check returns an error unless a backup has the pieces of its positions.
func check(t *testing.T, r Repository, name string) error {
	t.Helper()
	m, err := r.Open(t.Context(), name)
	if err != nil {
		return err
	}

	for id, p := range m.Partitions {
		for isEntries, blocks := range map[bool][]Block{false: p.Snapshot, true: p.Entries} {
			var got [][]byte
			for piece, err := range r.pieces(t.Context(), m, blocks) {
				if err != nil {
					return err
				}
				got = append(got, piece)
			}
			if !slices.EqualFunc(got, piecesOf(partition.ID(id), p.Sequence, isEntries), bytes.Equal) {
				return fmt.Errorf("backup %s has other pieces of partition %d", name, id)
			}
		}
	}
	return nil
}

func inBubble(t *testing.T, test func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r, b := newRepository()
		test(t, r, b, newFakeCluster("shop"))
	})
}

func TestBackupHasAllPiecesInOrder(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, _ *memoryBucket, c *fakeCluster) {
		m := mustCreate(t, r, c, "a", smallSizes)
		read, err := r.Open(t.Context(), "a")
		noError(t, err, check(t, r, "a"))
		if !reflect.DeepEqual(read, m) {
			t.Errorf("read the manifest %+v, want %+v", read, m)
		}
		if len(m.Objects) < 3 {
			t.Errorf("the backup has %d objects, want at least 3", len(m.Objects))
		}

		if _, err := r.Create(t.Context(), c, Options{Name: "a"}); !errors.Is(err, ErrExists) {
			t.Errorf("the same name again: got %v, want ErrExists", err)
		}
		if _, err := r.Create(t.Context(), c, Options{Name: "../a"}); err == nil {
			t.Error("a path was accepted as a name")
		}
	})
}

func TestUnchangedPartitionsAreShared(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		wantCopied := func(name string, count int) *Manifest {
			t.Helper()
			m := mustCreate(t, r, c, name, defaultSizes)
			if err := check(t, r, name); err != nil || len(c.copied) != count {
				t.Fatalf("backup %s has copied %v (%v), want %d partitions", name, c.copied, err, count)
			}
			return m
		}

		wantCopied("a", 8)
		c.sequences[3]++
		if m := wantCopied("b", 1); m.NewBytes == 0 || m.NewBytes > m.Bytes/3 {
			t.Errorf("%d of %d bytes are new, want those of one partition", m.NewBytes, m.Bytes)
		}

		if d, err := r.Delete(t.Context(), "a"); err != nil || d.FreedBytes != 0 {
			t.Errorf("delete a: got %+v and %v, want no bytes freed", d, err)
		}
		if err := check(t, r, "b"); err != nil {
			t.Errorf("b after the deletion of a: %v", err)
		}

		c.sequences = [8]uint64{0, 5, 5, 5, 5, 5, 5, 5}
		wantCopied("c", 7)
		m := wantCopied("d", 1) // partition 0 alone would keep the first object
		b.Delete(t.Context(), m.Objects[0].path())
		wantCopied("e", 7)

		c.cluster.ID = "other"
		wantCopied("f", 8)

		b.Put(t.Context(), objectsDir+"not ours", nil)
		if _, err := r.Delete(t.Context(), "b", "unknown"); !errors.Is(err, ErrNotFound) {
			t.Errorf("delete of an unknown backup: %v", err)
		}
		if _, err := r.Delete(t.Context(), "b", "c", "d", "e", "f"); err != nil || len(b.files) != 1 {
			t.Errorf("after the deletion of all backups: %v, %v; want only the foreign file", b.files, err)
		}
	})
}

// A whole backup is made between any two steps of a deletion, and a whole deletion between any two steps of a backup.
func TestDeletionKeepsWhatAnotherBackupNeeds(t *testing.T) {
	t.Parallel()
	for _, deletionIsOuter := range []bool{true, false} {
		for step, hasRun := 0, true; hasRun; step++ {
			inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
				mustCreate(t, r, c, "old", defaultSizes)
				c.sequences[0]++
				inner := func() { mustCreate(t, r, c, "new", defaultSizes) }
				outer := func() {
					if _, err := r.Delete(t.Context(), "old"); err != nil {
						t.Error(err)
					}
				}
				if !deletionIsOuter {
					inner, outer = outer, inner
				}

				var steps atomic.Int64 // reused blocks are read concurrently
				hasRun = false
				b.before = func(string, string) error {
					if steps.Add(1) == int64(step)+1 {
						inner()
						hasRun = true
					}
					return nil
				}

				outer()
				b.before = nil
				if hasRun && check(t, r, "new") != nil {
					t.Errorf("interrupted at step %d: %v", step, check(t, r, "new"))
				}
			})
		}
	}
}

func TestFailedBackupLeavesNothing(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(b *memoryBucket, c *fakeCluster){
		"full disk": func(b *memoryBucket, _ *fakeCluster) {
			b.before = func(verb, name string) error {
				if verb == "put" && strings.HasSuffix(name, "2"+objectSuffix) {
					return syscall.ENOSPC
				}
				return nil
			}
		},
		"no point in time": func(_ *memoryBucket, c *fakeCluster) { c.during = func() error { return io.EOF } },
		"restore begins": func(_ *memoryBucket, c *fakeCluster) {
			c.during = func() error { c.cluster.Restore.Phase = partition.RestoreWriting; return nil }
		},
		"restore begins and ends": func(_ *memoryBucket, c *fakeCluster) {
			c.during = func() error { c.cluster.Restore.Phase = partition.RestoreComplete; return nil }
		},
		"pending file lapses": func(b *memoryBucket, c *fakeCluster) {
			began := time.Now()
			b.before = func(verb, name string) error {
				if age := time.Since(began); verb == "put" && strings.HasSuffix(name, pendingSuffix) && age > 0 && age <= pendingTimeout {
					return io.EOF
				}
				return nil
			}
			c.during = func() error { wait.Sleep(context.Background(), 2*pendingTimeout); return nil }
		},
		"unknown cluster version": func(_ *memoryBucket, c *fakeCluster) { c.cluster.ClusterVersion = 200 },
		"lost objects": func(b *memoryBucket, c *fakeCluster) {
			c.during = func() error {
				synctest.Wait()
				maps.DeleteFunc(b.files, func(name string, _ File) bool { return strings.HasPrefix(name, objectsDir) })
				return nil
			}
		},
	} {
		inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
			fault(b, c)
			if _, err := r.create(t.Context(), c, Options{Name: "a"}, smallSizes); err == nil || len(b.files) > 0 {
				t.Errorf("%s: got %v and the files %v, want an error and no file", name, err, b.files)
			}
		})
	}
}

func TestOldBinaryNamesTheVersionOfTheCluster(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, _ *memoryBucket, c *fakeCluster) {
		c.cluster.ClusterVersion = 200
		c.during = partition.ClusterVersionMark{ClusterVersion: 200, Release: "9.0.0"}.Check // the rejection by a node
		if _, err := r.Create(t.Context(), c, Options{Name: "a"}); err == nil || !strings.Contains(err.Error(), "9.0.0") {
			t.Errorf("got %v, want the version", err)
		}
	})
}

func TestObjectsOfKilledBackupAreRemovedLater(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		c.during = func() error {
			time.Sleep(2 * pendingTimeout) //nolint:forbidigo // in virtual time
			if d, err := r.Delete(t.Context()); err != nil || !d.IsPostponed {
				t.Errorf("deletion during a slow backup: %+v, %v", d, err)
			}
			synctest.Wait()
			b.before = func(string, string) error { return io.EOF } // the process is dead
			return io.EOF
		}
		r.create(t.Context(), c, Options{Name: "a"}, smallSizes)

		b.before = nil
		b.Put(t.Context(), backupsDir+"123-a"+manifestSuffix+PartialSuffix, nil)
		time.Sleep(pendingTimeout) //nolint:forbidigo // in virtual time
		if d, err := r.Delete(t.Context()); err != nil || d.FreedBytes == 0 {
			t.Errorf("got %+v and %v, want some bytes freed", d, err)
		}
		if len(b.files) > 0 {
			t.Errorf("the deletion has left %v, want no file", b.files)
		}
	})
}

func gzipped(text string) []byte {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	w.Write([]byte(text))
	w.Close()
	return out.Bytes()
}

func TestDamageIsNoticed(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(b *memoryBucket, object string){
		"flipped bit":      func(b *memoryBucket, object string) { b.data[object][50] ^= 1 },
		"short object":     func(b *memoryBucket, object string) { b.data[object] = b.data[object][:50] },
		"missing object":   func(b *memoryBucket, object string) { delete(b.data, object) },
		"damaged manifest": func(b *memoryBucket, _ string) { b.data[manifestPath("a")][50] ^= 1 },
	} {
		inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
			damage(b, mustCreate(t, r, c, "a", defaultSizes).Objects[0].path())
			if err := check(t, r, "a"); !errors.Is(err, ErrCorrupt) {
				t.Errorf("%s: got %v, want ErrCorrupt", name, err)
			}
			if d, err := r.Delete(t.Context(), "a"); err != nil || (d.Orphans > 0) != (name == "damaged manifest") {
				t.Errorf("%s: got %+v and %v, want orphans only without a manifest", name, d, err)
			}
			if _, err := r.DeleteWithOrphans(t.Context()); err != nil || len(b.files) > 0 {
				t.Errorf("%s: the deletion left %v: %v", name, b.files, err)
			}
		})
	}
}

func TestBackupOfLaterClusterVersionIsLeftAlone(t *testing.T) {
	t.Parallel()
	r, b := newRepository()
	b.Put(t.Context(), manifestPath("a"), gzipped(`{"cluster_version":200,"release":"9.1.0","objects":"in another format"}`))
	b.Put(t.Context(), Object{Name: "a"}.path(), nil)
	if _, err := r.Open(t.Context(), "a"); err == nil || !strings.Contains(err.Error(), "9.1.0") {
		t.Errorf("got %v, want the version that the backup needs", err)
	}
	if _, err := r.Delete(t.Context()); err == nil || len(b.files) != 2 {
		t.Errorf("got %v and the files %v, want an error and both files", err, b.files)
	}
}

// A cluster that was rolled back to the old release keeps its URL, where backups of the later cluster version remain.
func TestPruningContinuesBesideLaterClusterVersion(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		b.Put(t.Context(), manifestPath("later"),
			gzipped(`{"cluster_version":200,"release":"9.1.0","id":"x","objects":[{"name":"x","more":1}],"partitions":"in another format"}`))
		b.Put(t.Context(), Object{Name: "x"}.path(), nil)
		mustCreate(t, r, c, "a", smallSizes)
		if all, err := r.List(t.Context()); err != nil || len(all) != 2 {
			t.Errorf("got the list %v and %v, want both backups", all, err)
		}
		if _, err := r.Delete(t.Context(), "a"); err != nil || len(b.files) != 2 {
			t.Errorf("got %v and the files %v, want the two files of the later backup", err, b.files)
		}
		if _, err := r.Open(t.Context(), "later"); err == nil || !strings.Contains(err.Error(), "9.1.0") {
			t.Errorf("got %v, want the version that the backup needs", err)
		}
	})
}

func TestBackupOfWithdrawnClusterVersionIsRejectedAndKept(t *testing.T) {
	t.Parallel()
	r, b := newRepository()
	const manifest = `{"level":0,"release":"0.1.0","id":"x","objects":[{"name":"x"}],"partitions":[{}]}`
	b.Put(t.Context(), manifestPath("old"), gzipped(manifest))
	b.Put(t.Context(), Object{Name: "x"}.path(), nil)

	if _, err := r.Open(t.Context(), "old"); !isUnknownVersion(err) || errors.Is(err, ErrCorrupt) {
		t.Errorf("got %v, want a ClusterVersionError, and not ErrCorrupt", err)
	}

	if _, err := r.Delete(t.Context()); err != nil || len(b.files) != 2 {
		t.Errorf("got %v and the files %v, want both files", err, b.files)
	}
}

func FuzzBlock(f *testing.F) {
	f.Add([]byte("\x28\xb5\x2f\xfd\x20\x02\x11\x00\x00\x01a"))
	f.Fuzz(func(t *testing.T, block []byte) { decodeBlock(block) })
}
