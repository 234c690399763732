package coordinator_test

import (
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
)

// failingStores are stores whose writes can be made to fail.
type failingStores struct {
	raft.LogStore
	raft.StableStore
	failLog, failTerm atomic.Bool
}

func (s *failingStores) StoreLogs(logs []*raft.Log) error {
	if s.failLog.Load() {
		return syscall.EIO
	}
	return s.LogStore.StoreLogs(logs)
}

func (s *failingStores) SetUint64(key []byte, value uint64) error {
	if s.failTerm.Load() {
		return syscall.EIO
	}
	return s.StableStore.SetUint64(key, value)
}

// A coordinator whose disk fails stops without a panic. The others continue, and it can join them again.
func TestCoordinatorStopsWhenDiskFails(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(s *failingStores){
		"log":  func(s *failingStores) { s.failLog.Store(true) },
		"term": func(s *failingStores) { s.failTerm.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				g := coordinatortest.New(t, 3)
				var disks sync.Map // *failingStores by coordinator
				g.Configure = func(c *coordinator.Config) {
					c.WrapRaftStores = func(s coordinator.RaftStores) coordinator.RaftStores {
						disk := &failingStores{LogStore: s.Log, StableStore: s.Stable}
						disks.Store(c.ID, disk)
						s.Log = disk
						s.Stable = disk
						return s
					}
				}
				g.Start()
				waitSameCluster(t, g)
				leader := g.Leader()

				disk, _ := disks.Load(leader.ID())
				fail(disk.(*failingStores))
				isolate(g, leader.ID()) // the next leader has a new term and a new entry
				next := g.Leader(leader.ID())
				g.Heal()
				<-leader.Done()
				if err := leader.Err(); !errors.Is(err, syscall.EIO) {
					t.Errorf("got error %v, want EIO", err)
				}

				g.Stop(leader.ID())
				g.Start(leader.ID())
				coordinatortest.Eventually(t, "the coordinator to follow", func() bool {
					return g.Coordinator(leader.ID()).Map().Version >= next.Map().Version
				})
			})
		})
	}
}

// Raft writes its term when it starts.
func TestCoordinatorDoesNotStartOnFailingDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Start()
		g.Leader()
		g.Stop(g.IDs...)

		g.Configure = func(c *coordinator.Config) {
			c.WrapRaftStores = func(s coordinator.RaftStores) coordinator.RaftStores {
				disk := &failingStores{LogStore: s.Log, StableStore: s.Stable}
				disk.failTerm.Store(true)
				s.Stable = disk
				return s
			}
		}
		if _, err := g.TryStart("c1"); !errors.Is(err, syscall.EIO) {
			t.Errorf("got error %v, want EIO", err)
		}
	})
}

func TestCoordinatorRestartsFromSnapshot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		var stores coordinator.RaftStores
		g.Configure = func(c *coordinator.Config) {
			c.SnapshotEntries = 2
			c.Timings.RaftSnapshotInterval = 5 * time.Millisecond
			c.WrapRaftStores = func(s coordinator.RaftStores) coordinator.RaftStores {
				stores = s
				return s
			}
		}

		g.Start()
		before := g.Leader().Map()
		coordinatortest.Eventually(t, "a snapshot", func() bool {
			list, err := stores.Snapshots.List()
			return err == nil && len(list) > 0
		})

		g.Stop(g.IDs...)
		g.Start()
		if after := g.Leader().Map(); after.ClusterID != before.ClusterID || after.Version < before.Version {
			t.Errorf("got version %d of cluster %s, want at least %d of %s", after.Version, after.ClusterID, before.Version, before.ClusterID)
		}
	})
}
