package coordinatortest

import (
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator"
)

// Disk injects faults into the disk of one coordinator. They affect what Raft writes (its log, term and
// vote), but not reads or the test's own files. A fault lasts until Repair, even if the coordinator
// restarts. The zero value is a healthy disk.
type Disk struct {
	mu struct {
		sync.Mutex
		delay   time.Duration
		fails   bool
		stalled chan struct{} // nil unless writes wait; Repair closes the channel
	}
}

// Disk returns the disk of a coordinator.
func (g *Group) Disk(id string) *Disk {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.disks[id] == nil {
		g.disks[id] = &Disk{}
	}
	return g.disks[id]
}

// Stall makes all writes wait until Repair. After a second, a leader then gives up leadership.
func (d *Disk) Stall() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.stalled == nil {
		d.mu.stalled = make(chan struct{})
	}
}

// SlowDown makes each write take at least that long. An election needs several writes on each
// coordinator, so with delays above 100 ms on a majority it takes a few seconds.
func (d *Disk) SlowDown(delay time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.delay = delay
}

// Fail makes all writes return an I/O error, so the coordinator stops at its next write. To restart it,
// call Repair, Group.Stop and Group.Start.
func (d *Disk) Fail() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.fails = true
}

// Repair ends all faults of the disk, and lets stalled writes continue.
func (d *Disk) Repair() {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.mu.stalled != nil {
		close(d.mu.stalled)
	}
	d.mu.delay = 0
	d.mu.fails = false
	d.mu.stalled = nil
}

// beforeWrite delays a write, or returns its error.
func (d *Disk) beforeWrite() error {
	d.mu.Lock()
	delay := d.mu.delay
	stalled := d.mu.stalled
	d.mu.Unlock()

	if delay > 0 {
		<-time.After(delay)
	}
	if stalled != nil {
		<-stalled
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.fails {
		return syscall.EIO
	}
	return nil
}

// Wrap returns Raft's stores with the faults of the disk. Group calls it. For a coordinator that the
// test starts itself, use it as coordinator.Config.WrapRaftStores.
//
// Experimental: this may change in any release.
func (d *Disk) Wrap(s coordinator.RaftStores) coordinator.RaftStores {
	faulty := &faultyStores{LogStore: s.Log, StableStore: s.Stable, disk: d}
	s.Log = faulty
	s.Stable = faulty
	return s
}

// faultyStores are Raft stores on a Disk.
type faultyStores struct {
	raft.LogStore
	raft.StableStore
	disk *Disk
}

func (s *faultyStores) StoreLog(log *raft.Log) error { return s.StoreLogs([]*raft.Log{log}) }

func (s *faultyStores) StoreLogs(logs []*raft.Log) error {
	if err := s.disk.beforeWrite(); err != nil {
		return err
	}
	return s.LogStore.StoreLogs(logs)
}

func (s *faultyStores) DeleteRange(first, last uint64) error {
	if err := s.disk.beforeWrite(); err != nil {
		return err
	}
	return s.LogStore.DeleteRange(first, last)
}

func (s *faultyStores) Set(key, value []byte) error {
	if err := s.disk.beforeWrite(); err != nil {
		return err
	}
	return s.StableStore.Set(key, value)
}

func (s *faultyStores) SetUint64(key []byte, value uint64) error {
	if err := s.disk.beforeWrite(); err != nil {
		return err
	}
	return s.StableStore.SetUint64(key, value)
}
