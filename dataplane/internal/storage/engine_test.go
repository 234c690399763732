package storage

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

func TestReopen(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	f := open(t, o)
	first := f.Identity()
	if first.Incarnation.Number != 1 {
		t.Fatalf("new directory: incarnation number %d, want 1", first.Incarnation.Number)
	}
	if first.StoreID == 0 {
		t.Fatal("new directory: store ID 0, want a random one")
	}
	if first.ClusterID != "" {
		t.Fatalf("new directory: cluster ID %q, want none", first.ClusterID)
	}

	p := f.CreatePartition(5, lineage)
	f.sync(entry.Record{Partition: 5, Lineage: lineage, Adopted: 1})
	f.write(5, p, puts(1, 100, 50)...)
	if err := f.flush(5, false); err != nil {
		t.Fatal(err)
	}
	f.write(5, p, append(puts(101, 120, 50), remove(121, "key-000001"), put(122, "key-000002", "new"))...)
	f.sync(records(5, put(123, "key-000003", "not committed"))...)
	wantAbsent(t, p, "key-000001")
	wantValue(t, p, "key-000002", "new", 122)

	if err := f.BindCluster("c", partition.Settings{}); err != nil {
		t.Fatal(err)
	}
	f.close()

	f = open(t, o)
	again := f.Identity()
	if again.Incarnation.Number != 2 {
		t.Fatalf("after a restart: incarnation number %d, want 2", again.Incarnation.Number)
	}
	if again.StoreID != first.StoreID {
		t.Fatalf("after a restart: store ID %v, want %v", again.StoreID, first.StoreID)
	}
	if again.ClusterID != "c" {
		t.Fatalf("after a restart: cluster ID %q, want c", again.ClusterID)
	}

	r := f.recovered(5)
	if r.Lineage != lineage {
		t.Errorf("recovered lineage %d, want %d", r.Lineage, lineage)
	}
	if r.AdoptedEpoch != 1 {
		t.Errorf("recovered epoch %d, want 1", r.AdoptedEpoch)
	}
	if want := (entry.Position{Sequence: 100, Epoch: 1}); r.Applied != want {
		t.Errorf("recovered a file up to %v, want %v", r.Applied, want)
	}
	if want := sequences(puts(101, 123, 1)); !slices.Equal(sequences(r.Log), want) {
		t.Errorf("log %v, want %v", sequences(r.Log), want)
	}

	wantValue(t, r.State, "key-000002", string(puts(2, 2, 50)[0].Value), 2)
	r.State.Apply(r.Log)
	wantAbsent(t, r.State, "key-000001")
	wantValue(t, r.State, "key-000002", "new", 122)
	wantValue(t, r.State, "key-000003", "not committed", 123)
}

func TestEntryReplacesLaterEntries(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	f := open(t, o)
	f.CreatePartition(1, lineage)
	f.sync(records(1, puts(1, 9, 10)...)...)
	f.sync(records(1, inEpoch(2, put(7, "a", "x")), inEpoch(2, put(8, "b", "y")))...)
	f.close()

	f = open(t, o)
	r := f.recovered(1)
	if got := sequences(r.Log); !slices.Equal(got, []uint64{1, 2, 3, 4, 5, 6, 7, 8}) {
		t.Fatalf("log has sequences %v, want 1 to 8", got)
	}
	epochs := []partition.Epoch{r.Log[5].Epoch, r.Log[6].Epoch, r.Log[7].Epoch}
	if want := []partition.Epoch{1, 2, 2}; !slices.Equal(epochs, want) {
		t.Errorf("epochs of entries 6 to 8: %v, want %v", epochs, want)
	}
}

func TestAppendCallbacksInOrder(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	f.CreatePartition(1, lineage)

	var got []int
	finished := make(chan struct{})
	for i := range 200 {
		f.Append(records(1, puts(uint64(i)+1, uint64(i)+1, 10)...), func() {
			got = append(got, i)
			if i == 199 {
				close(finished)
			}
		})
	}

	<-finished
	if !slices.IsSorted(got) || len(got) != 200 {
		t.Errorf("%d callbacks in order %v, want 200 in order", len(got), got)
	}
	waittest.Eventually(t, "no append waits", func() bool { return f.WALStall() == 0 })
}

func TestIdentity(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	f := open(t, o)
	for _, d := range []time.Duration{time.Second, 3 * time.Second, 2 * time.Second} {
		if err := f.PersistPromise(d); err != nil {
			t.Fatal(err)
		}
	}

	if err := errors.Join(f.BindCluster("one", partition.Settings{}), f.BindCluster("one", partition.Settings{})); err != nil {
		t.Fatal(err)
	}
	if err := f.BindCluster("two", partition.Settings{}); !errors.Is(err, ErrWrongCluster) {
		t.Errorf("bind to another cluster: %v, want ErrWrongCluster", err)
	}

	f.close()
	other := o
	other.NodeID = "n2"
	if _, err := Open(other); !errors.Is(err, ErrWrongNode) {
		t.Errorf("open as another node: %v, want ErrWrongNode", err)
	}

	f = open(t, o)
	id := f.Identity()
	if id.HeldPromise != 3*time.Second {
		t.Errorf("held promise %v, want 3s", id.HeldPromise)
	}
	if id.ClusterID != "one" {
		t.Errorf("cluster ID %q, want one", id.ClusterID)
	}
	if id.Incarnation.Number != 2 {
		t.Errorf("incarnation number %d, want 2", id.Incarnation.Number)
	}
}

func TestOpenLockedDirectory(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	f := open(t, o)
	_, err := Open(o)
	if !errors.Is(err, ErrLocked) || !strings.Contains(err.Error(), o.Dir) {
		t.Fatalf("second open: %v, want ErrLocked with the directory", err)
	}
	f.close()
	open(t, o)
}

func TestOptionsErrors(t *testing.T) {
	t.Parallel()
	_, err := Open(Options{MemtableSize: -1, DiskResume: 5})
	for _, want := range []string{"data directory", "node ID", "memtable size", "disk resume"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want it to name the %s", err, want)
		}
	}
}

func TestDrop(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	f := open(t, o)
	a := f.CreatePartition(1, lineage)
	f.write(1, a, puts(1, 10, 10)...)
	b := f.CreatePartition(2, lineage)
	f.write(2, b, puts(1, 10, 10)...)

	if err := errors.Join(f.flush(1, false), f.Drop(1), f.Drop(3)); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(partitionPath(f.partitionsDir(), 1)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("stat of a dropped replica's file: %v, want ErrNotExist", err)
	}
	if f.MemtableBytes() != b.mutable.bytes {
		t.Errorf("%d memtable bytes, want %d", f.MemtableBytes(), b.mutable.bytes)
	}

	again := f.CreatePartition(1, lineage)
	f.write(1, again, puts(1, 3, 10)...)
	f.close()

	f = open(t, o)
	if got := sequences(f.recovered(1).Log); len(got) != 3 {
		t.Errorf("log of the new replica has sequences %v, want 3 entries", got)
	}
	if got := sequences(f.recovered(2).Log); len(got) != 10 {
		t.Errorf("log of the other replica has sequences %v, want 10 entries", got)
	}
	if len(f.LostReplicas()) > 0 {
		t.Errorf("lost replicas %v, want none", f.LostReplicas())
	}
}

func TestLineageFollowsAdoption(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	f := open(t, o)
	p := f.CreatePartition(1, lineage)
	f.write(1, p, puts(1, 3, 10)...)
	f.sync(entry.Record{Partition: 1, Lineage: 99, Adopted: 4},
		entry.Record{Partition: 1, Lineage: 99, Entry: inEpoch(4, put(4, "a", "new lineage"))},
		entry.Record{Partition: 1, Lineage: lineage, Entry: inEpoch(3, put(4, "a", "late, of the old lineage"))})
	f.close()

	f = open(t, o)
	r := f.recovered(1)
	if r.Lineage != 99 {
		t.Errorf("recovered lineage %d, want 99", r.Lineage)
	}
	if r.AdoptedEpoch != 4 {
		t.Errorf("recovered epoch %d, want 4", r.AdoptedEpoch)
	}
	if len(r.Log) != 4 {
		t.Fatalf("log has sequences %v, want 4 entries", sequences(r.Log))
	}
	if got, want := string(r.Log[3].Value), "new lineage"; got != want {
		t.Errorf("entry 4 has value %q, want %q", got, want)
	}
}

// TestLateDropKeepsNewerReplica finishes a drop after the partition was created again and
// flushed. The new file must stay.
func TestLateDropKeepsNewerReplica(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	f.write(1, f.CreatePartition(1, lineage), puts(1, 5, 10)...)
	if err := f.flush(1, true); err != nil {
		t.Fatal(err)
	}

	finish := f.BeginDrop(1)
	f.write(1, f.CreatePartition(1, lineage), puts(1, 3, 20)...)
	if err := f.flush(1, true); err != nil {
		t.Fatal(err)
	}
	if err := finish(); err != nil {
		t.Fatal(err)
	}

	f.close()
	f = open(t, smallOptions(f.dir))
	r := f.recovered(1)
	r.State.Apply(r.Log)
	if at, _ := r.State.Applied(); at.Sequence != 3 {
		t.Errorf("the newer replica has entries up to %d, want 3", at.Sequence)
	}
	for _, e := range puts(1, 3, 20) {
		wantValue(t, r.State, string(e.Key), string(e.Value), e.Sequence)
	}
}

// TestIdentityAfterClose checks that the longest promise and the end of the WAL are in
// store.json.
func TestIdentityAfterClose(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	for _, d := range []time.Duration{2 * time.Second, 5 * time.Second, time.Second} {
		if err := f.PersistPromise(d); err != nil {
			t.Fatal(err)
		}
	}
	f.write(1, f.CreatePartition(1, lineage), puts(1, 5, 10)...)
	f.close()

	id, _, err := readIdentity(f.dir, "n1")
	if err != nil {
		t.Fatal(err)
	}
	if s := id.get(); s.HeldPromise != 5*time.Second || s.WALEnd != f.wal.LastIndex() {
		t.Errorf("identity %+v, want promise 5s and WAL end %d", s, f.wal.LastIndex())
	}
}

// TestBitFlipsInStoreFile flips every bit of store.json. The file must be rejected each time.
func TestBitFlipsInStoreFile(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	f.close()
	path := filepath.Join(f.dir, storeFile)
	whole := readFile(t, path)

	for at := range whole {
		for bit := range 8 {
			writeByte(t, path, at, whole[at]^1<<bit)
			if _, _, err := readIdentity(f.dir, "n1"); err == nil || !strings.Contains(err.Error(), f.dir) {
				t.Fatalf("flip of bit %d in byte %d (%q): %v, want an error with the path", bit, at, whole[at], err)
			}
		}
		writeByte(t, path, at, whole[at])
	}
}

// TestFailedWALWriteStopsEngine lets a WAL write fail. The engine must report that once and
// acknowledge nothing more. Reads still work.
func TestFailedWALWriteStopsEngine(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	var isBroken atomic.Bool
	files := faultfiles.New()
	files.At = func(string) error {
		if isBroken.Load() {
			return syscall.EIO
		}
		return nil
	}
	o.WALFiles = files
	failed := make(chan error, 10)
	o.OnFailure = func(err error) { failed <- err }
	e, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}

	p := e.CreatePartition(1, lineage)
	synced := make(chan struct{})
	e.Append(records(1, puts(1, 1, 1)...), func() { close(synced) })
	<-synced
	p.Apply(puts(1, 1, 1))

	isBroken.Store(true)
	for n := uint64(2); n < 5; n++ {
		e.Append(records(1, puts(n, n, 1)...), func() { t.Error("acknowledged after a failure") })
	}
	if err := <-failed; err == nil {
		t.Error("OnFailure called without an error")
	}

	if err := e.flush(1, false); err == nil {
		t.Error("a flush creates a file after the WAL failed")
	}
	wantValue(t, p, "key-000001", "1", 1)
	if err := e.flush(1, false); err != nil {
		t.Errorf("flush after a failed one: %v", err)
	}
	wantValue(t, p, "key-000001", "1", 1)

	if err := errors.Join(e.Drop(1)); !errors.Is(err, ErrClosed) {
		t.Errorf("drop after a failed WAL write: %v, want ErrClosed", err)
	}
	if err := e.Close(); err != nil {
		t.Errorf("close: %v", err)
	}
	if len(failed) > 0 {
		t.Errorf("OnFailure called again with %v", <-failed)
	}
	wantValue(t, p, "key-000001", "1", 1)
}

func TestMetrics(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	registry := prometheus.NewRegistry()
	o.Registerer = registry
	f := open(t, o)
	f.write(1, f.CreatePartition(1, lineage), puts(1, 3, 10)...)

	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]float64{}
	for _, m := range families {
		found[m.GetName()] = m.GetMetric()[0].GetGauge().GetValue() + m.GetMetric()[0].GetCounter().GetValue()
	}
	for _, name := range []string{
		"holdfast_storage_wal_commits_total", "holdfast_storage_wal_bytes",
		"holdfast_storage_memtable_bytes", "holdfast_storage_wal_written_bytes_total",
	} {
		if found[name] <= 0 {
			t.Errorf("%s is %v, want more than 0", name, found[name])
		}
	}

	f.close()
	open(t, o) // this engine registers the same metrics
}
