package storage

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/partition"
)

// gatedPartition is a replica whose flushes stop before each commit, after their other pages are written.
type gatedPartition struct {
	*Partition
	acked     uint64
	isWaiting atomic.Bool
	gate      chan struct{}
}

// gatedEngine runs in a synctest bubble.
type gatedEngine struct {
	*fixture
	partitions []*gatedPartition
	valueSize  int
	openGates  func()
}

// openGated opens an engine with partitions that have a file and one entry.
func openGated(t *testing.T, o Options, partitions, valueSize int) *gatedEngine {
	o.ScrubRate = -1
	g := &gatedEngine{fixture: open(t, o), valueSize: valueSize}
	g.openGates = sync.OnceFunc(func() {
		for _, p := range g.partitions {
			close(p.gate)
		}
	})
	t.Cleanup(g.openGates)

	for id := range partition.ID(partitions) {
		p := &gatedPartition{Partition: g.CreatePartition(id, lineage), gate: make(chan struct{})}
		g.partitions = append(g.partitions, p)
		g.add(p, 1)
		if err := g.flush(id, true); err != nil {
			t.Fatal(err)
		}

		db := newFaultyDB(boltOf(p.file))
		write := *db.writeAt
		*db.writeAt = func(b []byte, offset int64) (int, error) {
			if isMeta := offset < 2*int64(pageSize); isMeta {
				p.isWaiting.Store(true)
				<-p.gate
				p.isWaiting.Store(false)
			}
			return write(b, offset)
		}
	}
	return g
}

func (g *gatedEngine) add(p *gatedPartition, entries uint64) {
	g.write(p.id, p.Partition, puts(p.acked+1, p.acked+entries, g.valueSize)...)
	p.acked += entries
}

// waiting lets the flusher work, and returns the partitions whose flushes then wait at their gates.
func (g *gatedEngine) waiting() []*gatedPartition {
	synctest.Sleep(2 * idleFlushTick) // virtual time
	return slices.DeleteFunc(slices.Clone(g.partitions), func(p *gatedPartition) bool { return !p.isWaiting.Load() })
}

// wantAcked opens a copy of the directory, as a node with one worker. The copy must have all acknowledged entries.
func (g *gatedEngine) wantAcked(dir, when string) {
	o := smallOptions(dir)
	o.ScrubRate = -1
	o.flushWorkers = 1
	f := open(g.t, o)
	defer f.close()
	for _, p := range g.partitions {
		r := f.recovered(p.id)
		r.State.Apply(r.Log)
		if at, _ := r.State.Applied(); at.Sequence != p.acked {
			g.t.Fatalf("%s: %s has entries up to %d, want %d", when, p.id, at.Sequence, p.acked)
		}
		for _, e := range puts(1, p.acked, g.valueSize) {
			wantValue(g.t, r.State, string(e.Key), string(e.Value), e.Sequence)
		}
	}
}

// Flushes of several steps commit in a random order, and one is overtaken by many others. The WAL is truncated
// meanwhile. The power fails after each commit.
func TestPowerLossDuringConcurrentFlushes(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	synctest.Test(t, func(t *testing.T) {
		loss := newPowerLoss(t)
		o := loss.options()
		o.MemtableSize = 32 << 10
		o.segmentBytes = 4 << 10
		o.flushStepBytes = 16 << 10
		g := openGated(t, o, 6, 1000)
		check := g.wantAcked
		loss.check.Store(&check)

		for _, p := range g.partitions {
			g.add(p, 20)
		}
		running := g.waiting()
		if len(running) != o.flushWorkers {
			t.Fatalf("%d flushes run, want %d", len(running), o.flushWorkers)
		}

		slow := running[0]
		for commit := range 30 {
			g.add(g.partitions[random.IntN(len(g.partitions))], 4)
			others := slices.DeleteFunc(g.waiting(), func(p *gatedPartition) bool { return p == slow })
			if len(others) > 0 {
				others[random.IntN(len(others))].gate <- struct{}{}
			}
			g.waiting()
			loss.losePower(fmt.Sprintf("after commit %d", commit))
		}

		first := g.wal.FirstIndex()
		for g.wal.FirstIndex() == first {
			g.add(slow, 4) // the pressure must last
			for _, p := range g.waiting() {
				p.gate <- struct{}{}
			}
			g.waiting()
			loss.losePower("while the slow flush continues")
		}
	})
}

func TestConcurrentFlushesFollowPressure(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		pressure float64
		want     int
	}{
		"low pressure":    {0.55, 1},
		"medium pressure": {0.8, 3},
		"high pressure":   {1.2, 4},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				o := smallOptions(t.TempDir())
				o.MemtableSize = 256 << 10
				o.flushStepBytes = 16 << 10
				g := openGated(t, o, 6, 100)
				entries := test.pressure * float64(o.MemtableSize) / float64(unflushedCost(puts(1, 1, 100)[0]))

				for _, p := range g.partitions {
					g.add(p, uint64(entries)/6+1)
				}
				if got := len(g.waiting()); got != test.want {
					t.Errorf("%d flushes run, want %d", got, test.want)
				}
			})
		})
	}
}

// The WAL is far too long, and the only partition that needs it is being flushed. Copies would only add to it.
func TestEntriesOfRunningFlushAreNotRewritten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := smallOptions(t.TempDir())
		o.WALRetention = 64 << 10
		o.segmentBytes = 4 << 10
		g := openGated(t, o, 1, 1000)
		g.add(g.partitions[0], 10)

		for range 10 { // these records fill the WAL, and need not be kept
			g.writer.append(appendRequest{internal: &record{kind: idleRecord}, newSegment: true})
			for range 4 {
				g.writer.append(appendRequest{fillsBlock: true})
			}
			g.sync()
		}

		before := g.wal.LastIndex()
		if got := len(g.waiting()); got != 1 || g.wal.LastIndex() != before {
			t.Errorf("%d flushes run and the WAL has %d more batches, want 1 and 0", got, g.wal.LastIndex()-before)
		}
	})
}

func TestFlushWorkersFollowCPUsAndMemory(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ cpus, mib, want int }{{1, 32, 1}, {3, 32, 1}, {4, 32, 2}, {16, 32, 8}, {64, 32, 8}, {16, 8, 2}, {16, 1, 1}} {
		if got := defaultFlushWorkers(test.cpus, int64(test.mib)<<20); got != test.want {
			t.Errorf("%+v: got %d workers", test, got)
		}
	}
}
