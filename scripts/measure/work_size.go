package main

import (
	"bytes"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// workSize is the size of a cluster and of its data. Its methods bring such a cluster into a steady state.
type workSize struct{ keys, valueSize, partitions int }

// workNodes is the number of nodes in such a cluster. Each has a replica of every partition.
const workNodes = 3

// numberedPrefix makes bench.KeyName return the keys of workSize.requests: the digit comes before the zeros.
const numberedPrefix = bench.SpreadPrefix + "1"

// requests returns a second of random PUTs.
func (w workSize) requests(c *cluster.Cluster, connections int) load.Config {
	return load.Config{
		Targets: c.HTTPAddresses(), Connections: connections, Duration: time.Second,
		Keys: w.keys, KeyPrefix: bench.SpreadPrefix, FirstKey: 1e9, ValueSize: w.valueSize,
	}
}

func (w workSize) value() []byte { return bytes.Repeat([]byte("v"), w.valueSize) }

// fill writes each key once, in the way that costs the nodes least. It takes a million consecutive keys at a
// time, and sends a transaction for each hash slot. So a node logs few entries, and each flush appends to its file.
func (w workSize) fill(ctx context.Context, c *cluster.Cluster) error {
	const window = 1_000_000
	var groups [][]string
	value := w.value()
	calls, closeAll := bench.Calls(c.HTTPAddresses(), bench.NewHoldfastStore, min(32, max(1, 32<<20/w.valueSize)), func(s bench.Store) load.Call {
		return withRetries(func(ctx context.Context, number int) error {
			keys := groups[number]
			if len(keys) == 1 { // the largest value does not fit into a transaction
				return s.Put(ctx, keys[0], value)
			}
			return s.(*bench.HoldfastStore).PutTogether(keys, value)
		})
	})
	defer closeAll()
	for first := 0; first < w.keys; first += window {
		slots := make([][]string, partition.Slots)
		for n := first; n < min(first+window, w.keys); n++ {
			key := bench.KeyName(numberedPrefix, n)
			slot := partition.SlotOf([]byte(key))
			slots[slot] = append(slots[slot], key)
		}
		groups = nil
		for _, keys := range slots {
			groups = slices.AppendSeq(groups, slices.Chunk(keys, min(128, max(1, 1<<20/w.valueSize))))
		}
		if _, err := load.Repeat(ctx, load.Pace{Count: len(groups)}, calls); err != nil {
			return err
		}
	}
	return nil
}

// repeatForCycle calls write until the nodes have flushed as often as there are replicas with keys, or for
// the longest time.
func (w workSize) repeatForCycle(ctx context.Context, c *cluster.Cluster, longest time.Duration, write func() error) error {
	const flushes = "holdfast_storage_flushes_total"
	before, err := bench.SumMetric(ctx, c, flushes)
	for now, start := before, time.Now(); err == nil && time.Since(start) < longest && int(now-before) < workNodes*min(w.partitions, w.keys); {
		if err = write(); err == nil {
			now, err = bench.SumMetric(ctx, c, flushes)
		}
	}
	return err
}

// writeCycle writes batches of random keys for a cycle, and returns the batches a second.
func (w workSize) writeCycle(ctx context.Context, c *cluster.Cluster, connections int, longest time.Duration) (rate float64, err error) {
	calls, closeAll := bench.Calls(c.HTTPAddresses(), bench.NewHoldfastStore, connections,
		func(s bench.Store) load.Call { return withRetries(w.randomBatch(s)) })
	defer closeAll()
	var batches int64
	start := time.Now()
	err = w.repeatForCycle(ctx, c, longest, func() error {
		round, err := load.Repeat(ctx, load.Pace{Duration: time.Second}, calls)
		batches += round.Operations()
		return err
	})
	return float64(batches) / time.Since(start).Seconds(), err
}

// batchSize returns the number of PUTs in a batch of random keys.
func (w workSize) batchSize() int { return min(200, w.keys, max(1, 256<<10/w.valueSize)) }

// randomBatch returns a call that writes a batch. A batch must not have a key twice, so each of its keys
// comes from another part of the range.
func (w workSize) randomBatch(s bench.Store) load.Call {
	value := w.value()
	keys := make([]string, w.batchSize())
	part := w.keys / len(keys)
	return func(ctx context.Context, _ int) error {
		for i := range keys {
			keys[i] = bench.KeyName(numberedPrefix, i*part+rand.IntN(part))
		}
		return s.PutAll(ctx, keys, value)
	}
}

// withRetries retries a call that fails, for up to a minute: nodes reject writes while they are behind.
func withRetries(call load.Call) load.Call {
	return func(ctx context.Context, number int) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		return wait.Until(ctx, "the keys are written", func(ctx context.Context) error { return call(ctx, number) })
	}
}
