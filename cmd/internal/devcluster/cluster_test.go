package devcluster

import (
	"log/slog"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane"
)

func TestNodesShareMemoryLimit(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	for limit, want := range map[int64]int64{0: 256, 2048: 46, 256: 16} {
		c := dataplane.Config{Executors: 1, Logger: slog.New(slog.DiscardHandler)}.WithDefaults()
		shareMemory(&c, limit*mib, 3)
		if c.MemtableSize/mib != want {
			t.Errorf("%d MiB for three nodes: got a memtable of %d MiB, want %d", limit, c.MemtableSize/mib, want)
		}
	}
}

func TestDiskReserveIsSmallerOnSmallDisk(t *testing.T) {
	t.Parallel()
	for free, want := range map[int64]int64{100 << 30: 512 << 20, 2 << 30: 512 << 20, 400 << 20: 25 << 20} {
		if got := reserveOf(free); got != want {
			t.Errorf("%d bytes free: got a reserve of %d, want %d", free, got, want)
		}
	}
}

func TestLayoutIsStored(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "dev")
	made, err := LoadLayout(dir, 2, 20000)
	if err != nil {
		t.Fatal(err)
	}
	if len(made.Nodes) != 2 || len(made.Coordinators) != coordinatorCount {
		t.Errorf("got %d nodes and %d coordinators, want 2 and %d", len(made.Nodes), len(made.Coordinators), coordinatorCount)
	}
	if loaded, err := LoadLayout(dir, 5, 30000); err != nil || !reflect.DeepEqual(loaded, made) {
		t.Errorf("got %+v, %v, want the stored layout %+v", loaded, err, made)
	}
}

func TestLayoutNeedsFreePorts(t *testing.T) {
	t.Parallel()
	if _, err := LoadLayout(t.TempDir(), 1, 65535); err == nil {
		t.Error("got no error for two addresses on one port")
	}
}
