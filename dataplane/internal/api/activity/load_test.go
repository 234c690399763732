package activity

import (
	"fmt"
	"math"
	"reflect"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
)

func wantAbout(t *testing.T, what string, got, want, tolerance float64) {
	t.Helper()
	if math.Abs(got-want) > want*tolerance {
		t.Errorf("%s: got %v, want %v within %v %%", what, got, want, 100*tolerance)
	}
}

func TestFewRequestsAreCountedExactly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := startTestNode(t)
		for i := range 20 {
			Count(n.Recorder, "a", Operation{Partition: 1, Partitions: 4, IsRead: i < 15, ValueBytes: 9})
			pass(time.Second)
		}
		key := []byte{0xff}
		Count(n.Recorder, key, Operation{Partition: 3, Partitions: 4, ValueBytes: 999})
		key[0] = 'x' // the recorder has a copy

		want := []status.HotKey{
			{Key: "a", Partition: 1, Requests: 1, Traffic: 10, ReadShare: 0.75},
			{KeyBase64: []byte{0xff}, Partition: 3, Requests: 0.05, Traffic: 50},
		}
		hot := n.HotKeys()
		if !reflect.DeepEqual(hot.Keys, want) {
			t.Errorf("got keys %+v, want %+v", hot.Keys, want)
		}
		if hot.Requests != 1.05 {
			t.Errorf("got %v requests a second, want 1.05", hot.Requests)
		}
		if hot.Traffic != 60 {
			t.Errorf("got traffic %v, want 60", hot.Traffic)
		}
		if window := time.Duration(hot.Window); window != 20*time.Second {
			t.Errorf("got window %v, want 20s", window)
		}

		rates := []status.PartitionRate{{Partition: 1, Requests: 1, Traffic: 10}, {Partition: 3, Requests: 0.05, Traffic: 50}}
		if got := n.PartitionRates(1000); !reflect.DeepEqual(got, rates) {
			t.Errorf("got %+v, want %+v", got, rates)
		}

		pass(time.Minute)
		if len(n.HotKeys().Keys) != 1 {
			t.Errorf("after a minute: got %+v, want only the last key", n.HotKeys())
		}
		pass(status.TrafficStep)
		if len(n.HotKeys().Keys)+len(n.PartitionRates(1)) != 0 {
			t.Errorf("got %+v and %+v, want nothing", n.HotKeys(), n.PartitionRates(1))
		}
	})
}

// The tolerances are more than six standard deviations.
func TestHeavyKeysAreFoundAmongMany(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := startTestNode(t)
		pass(time.Second)

		for i := range 200_000 {
			key := "cold/" + strconv.Itoa(i)
			size := 100
			switch {
			case i%10_000 == 1:
				key = "large"
				size = 4 << 20
			case i%4 == 0:
				key = "busy"
			}
			Count(n.Recorder, key, Operation{Partitions: 1, ValueBytes: size})
		}

		n.sampler.mu.Lock()
		if got := n.sampler.samples; got > 5000 {
			t.Errorf("got %d samples, want at most 5,000", got)
		}
		if got := len(n.sampler.byRequests.indices); got != summarySize {
			t.Errorf("got %d keys by requests, want %d", got, summarySize)
		}
		if got := len(n.sampler.byBytes.counts); got != summarySize {
			t.Errorf("got %d keys by bytes, want %d", got, summarySize)
		}
		n.sampler.mu.Unlock()

		pass(9 * time.Second)
		got := n.HotKeys()
		if len(got.Keys) != 2 || got.Keys[0].Key != "busy" || got.Keys[1].Key != "large" {
			t.Fatalf("got %+v, want busy and large, and no key with one sample", got.Keys)
		}
		wantAbout(t, "all requests", got.Requests, 20_000, 0)
		wantAbout(t, "requests of busy", got.Keys[0].Requests, 5000, 0.4)
		wantAbout(t, "traffic of large", got.Keys[1].Traffic, 2*(4<<20+5), 0)

		if level := n.sampler.level.Load(); level != 0 {
			t.Errorf("got level %d in the next step, want 0", level)
		}
	})
}

func TestWhenKeyIsHot(t *testing.T) {
	t.Parallel()
	inTurn := func(i int) string { return fmt.Sprint("10.0.0.1:", 4000+i%2) }
	type step struct {
		rate, others int // per second
		isHot        bool
	}

	for name, c := range map[string]struct {
		from  func(i int) string
		steps []step
	}{
		"two connections":             {inTurn, []step{{300, 0, true}, {0, 0, false}}},
		"two hosts":                   {func(i int) string { return fmt.Sprintf("10.0.0.%d:%d", i%2, i) }, []step{{300, 300, true}}},
		"one connection":              {func(int) string { return "10.0.0.1:4000" }, []step{{3000, 0, false}, {8000, 0, true}}},
		"a connection for each":       {func(i int) string { return fmt.Sprint("[::1]:", i) }, []step{{3000, 0, false}}},
		"few requests":                {inTurn, []step{{150, 0, false}}},
		"small share":                 {inTurn, []step{{300, 2000, false}}},
		"stays hot down to half rate": {inTurn, []step{{300, 0, true}, {150, 0, true}, {80, 0, false}, {150, 0, false}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				n := startTestNode(t)
				for _, s := range c.steps {
					for second := range 10 {
						for i := range s.rate {
							Count(n.Recorder, "hot", Operation{Partition: 2, Partitions: 4, From: c.from(second*s.rate + i)})
						}
						for i := range s.others {
							Count(n.Recorder, strconv.Itoa(i), Operation{Partitions: 4, From: c.from(i)})
						}
						pass(time.Second)
					}

					hot := n.HotPartition()
					if (hot != nil) != s.isHot || (s.isHot && hot.Partition != 2) {
						t.Fatalf("%+v: got %+v", s, hot)
					}
					if s.isHot {
						wantAbout(t, "rate", hot.Requests, float64(s.rate), 0.25)
						wantAbout(t, "share", hot.Share, float64(s.rate)/float64(s.rate+s.others), 0.25)
					}
				}
			})
		})
	}
}

func TestRatesOfLargeClusterAreSampled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const partitions = 16_384
		n := newTestNode()
		for id := range partition.ID(partitions) {
			Count(n.Recorder, "k", Operation{Partition: id, Partitions: partitions})
			Count(n.Recorder, "k", Operation{Partition: 7, Partitions: partitions})
		}

		if got := len(n.PartitionRates(16)); got != partitions {
			t.Errorf("16 nodes: got %d rates, want all", got)
		}

		rates := n.PartitionRates(250)
		others := 0.0
		for _, r := range rates {
			if r.Partition != 7 {
				others += r.Requests
			} else {
				wantAbout(t, "the large rate", r.Requests, partitions+1, 0)
			}
		}
		wantAbout(t, "sum of the small rates", others, partitions-1, 0.3)
		if len(rates) > maxClusterRates/250 {
			t.Errorf("250 nodes: got %d rates, want at most %d", len(rates), maxClusterRates/250)
		}
	})
}

func TestUnsampledOperationIsCheap(t *testing.T) { // AllocsPerRun does not allow t.Parallel
	n := newTestNode()
	n.config.Now = nil
	n.sampler.level.Store(62)
	n.sampler.mu.Lock()
	n.Recorder.mu.Lock()
	key := make([]byte, 100)
	if allocations := testing.AllocsPerRun(100, func() { Count(n.Recorder, key, Operation{Partitions: 4, From: "a:1"}) }); allocations != 0 {
		t.Errorf("got %v allocations, want 0", allocations)
	}
}

// BenchmarkCount gives the mean cost of an operation, samples included. All keys differ, which is the worst case.
func BenchmarkCount(b *testing.B) {
	keys := make([]string, 1<<16)
	for i := range keys {
		keys[i] = "user:" + strconv.Itoa(i)
	}
	for _, rate := range []int{100, 10_000, 100_000} {
		b.Run(fmt.Sprintf("rate=%d", rate), func(b *testing.B) {
			n := newTestNode()
			b.ReportAllocs()
			for i := 1; b.Loop(); i++ {
				Count(n.Recorder, keys[i%len(keys)], Operation{Partition: partition.ID(i % 256), Partitions: 256, ValueBytes: 100, From: "10.0.0.1:4000"})
				if i%(10*rate) == 0 {
					n.sampler.take()
				}
			}
		})
	}
}
