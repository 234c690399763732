package activity

import (
	"math/bits"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

const (
	// A key is hot if it receives hotRate operations per second during a step of the Recorder, and hotShare of all
	// operations. It stays hot down to half of both, so that a key near the thresholds does not keep causing events.
	hotRate  = 200
	hotShare = 0.25
	// loneHotRate replaces hotRate for a key used by a single connection that is not known to pipeline its requests.
	// Over HTTP, a node cannot detect pipelining.
	loneHotRate = 5000
	// keptKeys is the number of top keys in a step or a report, once by requests and once by bytes.
	keptKeys = 32
	// maxClusterRates roughly limits the total number of partition rates in the reports of all nodes.
	maxClusterRates = 1 << 18
)

// Operation is a read or a write of one key.
type Operation struct {
	Partition   partition.ID
	Partitions  int // the number of partitions in the cluster
	IsRead      bool
	ValueBytes  int    // the size of the value in the request or the response
	From        string // the client's address, with its port
	IsPipelined bool   // the client has sent the operation together with others
}

// amount is a number of operations, together with the bytes of their keys and values.
type amount struct{ requests, bytes float64 }

func (a *amount) add(other amount) {
	a.requests += other.requests
	a.bytes += other.bytes
}

// shareOf returns the mean of the amount's share of all requests and its share of all bytes.
func (a *amount) shareOf(total amount) float64 {
	return (a.requests/max(1, total.requests) + a.bytes/max(1, total.bytes)) / 2
}

// partitionCounter counts the operations of one partition in the step in progress.
type partitionCounter struct{ requests, bytes atomic.Int64 }

// Count counts an operation for its partition, and may take it as a sample of its key. Count does not keep the key.
// Unless the operation is a sample, Count takes no lock, allocates nothing and reads no clock: see BenchmarkCount.
func Count[Key string | []byte](r *Recorder, key Key, o Operation) {
	counters := r.partitions.Load()
	for counters == nil || int(o.Partition) >= len(*counters) {
		// If another goroutine replaces the counters first, the swap fails, and that goroutine's counters are used.
		fresh := make([]partitionCounter, max(o.Partitions, int(o.Partition)+1))
		r.partitions.CompareAndSwap(counters, &fresh)
		counters = r.partitions.Load()
	}

	bytes := len(key) + o.ValueBytes
	c := &(*counters)[o.Partition]
	c.requests.Add(1)
	c.bytes.Add(int64(bytes))

	// Sample with a probability of chances/interval. Large values are favoured, because a few of them can account
	// for most of the traffic.
	chances := uint64(1 + bytes/bytesPerChance)
	interval := uint64(1) << r.sampler.level.Load()
	draw := rand.Uint64() >> bits.LeadingZeros64(interval-1) // uniform in [0, interval), which is a power of two
	if draw < chances {
		scale := float64(interval) / float64(min(chances, interval)) // the sample stands for this many operations
		r.sampler.add(string(key), &o, float64(bytes), scale)
	}
}

// takePartitions returns the amounts of the step in progress and resets them, or nil if there are none.
func (r *Recorder) takePartitions() (taken []amount) {
	counters := r.partitions.Load()
	if counters == nil {
		return nil
	}

	for i := range *counters {
		if c := &(*counters)[i]; c.requests.Load() > 0 {
			if taken == nil {
				taken = make([]amount, len(*counters))
			}
			taken[i] = amount{float64(c.requests.Swap(0)), float64(c.bytes.Swap(0))}
		}
	}
	return taken
}

// recentPartitions returns the amount of each partition in the last minute. The caller holds mu.
func (r *Recorder) recentPartitions() []amount {
	counters := r.partitions.Load()
	if counters == nil {
		return nil
	}

	all := make([]amount, len(*counters))
	for i := range all {
		c := &(*counters)[i]
		all[i] = amount{requests: float64(c.requests.Load()), bytes: float64(c.bytes.Load())}
	}

	for _, step := range r.recent {
		for i, a := range step.partitions {
			all[i].add(a)
		}
	}
	return all
}

func sum(amounts []amount) (total amount) {
	for _, a := range amounts {
		total.add(a)
	}
	return total
}

// PartitionRates returns the rates of the partitions that had operations in the last minute. nodes is the size
// of the cluster.
//
// The clients of each node may use all partitions, so the reports of a large cluster would have millions of rates.
// Beyond its share of maxClusterRates, a node reports the large rates, and a sample of the small ones with about
// the same sum (threshold sampling: Duffield, Lund and Thorup, "Learn more, sample less", 2005).
func (r *Recorder) PartitionRates(nodes int) []status.PartitionRate {
	r.mu.Lock()
	now := r.advance()
	window := r.window(now).Seconds()
	all := r.recentPartitions()
	r.mu.Unlock()

	total := sum(all)
	limit := maxClusterRates / max(1, nodes)
	rates := []status.PartitionRate{}
	for id, load := range all {
		// The shares add up to 1, so at most limit partitions are reported on average. Dividing a rate by its
		// probability makes up for the partitions that are left out.
		probability := 1.0
		if len(all) > limit {
			probability = min(1, float64(limit)*load.shareOf(total))
		}
		if load.requests > 0 && rand.Float64() < probability {
			rates = append(rates, status.PartitionRate{
				Partition: partition.ID(id),
				Requests:  status.Round(load.requests / probability / window),
				Traffic:   status.Round(load.bytes / probability / window),
			})
		}
	}
	return rates
}

// HotKeys returns the keys with the most requests and the most bytes in the last minute, with their names.
func (r *Recorder) HotKeys() *status.HotKeys {
	r.mu.Lock()
	now := r.advance()
	window := r.window(now)
	total := sum(r.recentPartitions())
	counts := r.sampler.peek()
	for _, step := range r.recent {
		counts = append(counts, step.keys...)
	}
	r.mu.Unlock()

	seconds := window.Seconds()
	out := &status.HotKeys{
		Window:   mapjson.Seconds(window),
		Requests: status.Round(total.requests / seconds),
		Traffic:  status.Round(total.bytes / seconds),
	}
	for _, c := range counts {
		key := status.HotKey{
			Partition: c.partition,
			Requests:  c.requests / seconds,
			Traffic:   c.bytes / seconds,
			ReadShare: c.reads / c.requests,
		}
		key.SetName(c.key)
		out.Keys = append(out.Keys, key)
	}
	out.Keys = status.MergeKeys(out.Keys, keptKeys)
	return out
}

// HotPartition describes the key that was hot in the last finished step, or returns nil. The caller must not change
// the result.
func (r *Recorder) HotPartition() *status.HotPartition { return r.hot.Load() }

// findHot describes the partition of a step's hot key, or returns nil if no key is hot. before is the result for the
// previous step. A single client that waits for each response cannot overload a node, so its key must reach
// loneHotRate.
func findHot(step *recentStep, took time.Duration, before *status.HotPartition) *status.HotPartition {
	// The keys are sorted by their requests, so the first candidate is the busiest.
	i := slices.IndexFunc(step.keys, func(c keyCount) bool {
		return c.clients.areSeveral || c.isPipelined || c.requests >= loneHotRate*took.Seconds()
	})
	if i < 0 {
		return nil
	}

	key := &step.keys[i]
	hysteresis := 1.0
	if before != nil && before.Partition == key.partition {
		hysteresis = 0.5 // see hotRate
	}

	rate := key.requests / took.Seconds()
	share := key.requests / max(key.requests, sum(step.partitions).requests) // the estimate may exceed the exact total
	if rate < hysteresis*hotRate || share < hysteresis*hotShare {
		return nil
	}
	return &status.HotPartition{Partition: key.partition, Requests: status.Round(rate), Share: status.Round(share)}
}
