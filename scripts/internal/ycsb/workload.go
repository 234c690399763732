package ycsb

import (
	"context"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// distribution says how popular each key is.
type distribution int

const (
	uniform distribution = iota
	zipfian
	latest // Zipfian, with the newest key as the most popular one
)

func (d distribution) String() string { return [...]string{"uniform", "Zipfian", "latest"}[d] }

// Workload is a mix of two operations.
type Workload struct {
	Name         string
	description  string
	distribution distribution
	writes       float64 // the share of operations that call write
	read, write  operation
	rate         float64 // operations to start each second; 0: as many as possible
}

// String returns the name with the distribution.
func (w Workload) String() string { return w.Name + ", " + w.distribution.String() }

type operation func(c *client, ctx context.Context) error

// The workload TTL inserts keys at a steady rate. They live long enough to leave the memtables and the cache.
const (
	churnRate = 300
	churnTTL  = 20 * time.Second
)

var (
	workloadA = Workload{Name: "A", description: "50 % reads, 50 % updates", writes: 0.5, read: (*client).get, write: (*client).update}
	workloadB = Workload{Name: "B", description: "95 % reads, 5 % updates", writes: 0.05, read: (*client).get, write: (*client).update}
	workloadC = Workload{Name: "C", description: "only reads", read: (*client).get}
	workloadD = Workload{Name: "D", description: "95 % reads, 5 % inserts", writes: 0.05, read: (*client).get, write: (*client).insert}
	workloadE = Workload{Name: "E", description: "95 % lists, 5 % inserts", writes: 0.05, read: (*client).list, write: (*client).insert}
	workloadF = Workload{Name: "F", description: "50 % read-modify-writes", writes: 0.5, read: (*client).get, write: (*client).modify}
	updates   = Workload{Name: "U", description: "only updates", writes: 1, write: (*client).update}
	churn     = Workload{Name: "TTL", description: "steady inserts that expire", writes: 1, write: (*client).insertWithTTL, rate: churnRate}
	probe     = Workload{read: (*client).getCached, rate: 100}
)

// Workloads are all workloads in the order of a run. Neighbours need the same pages in the cache. TTL is
// last, because its keys continue to expire.
var Workloads = slices.Concat(
	with(zipfian, workloadA, workloadF, workloadB, workloadC), with(latest, workloadD), with(zipfian, workloadE),
	with(uniform, workloadC, workloadB, workloadA, workloadF, updates, workloadE, churn),
)

func with(d distribution, workloads ...Workload) []Workload {
	for i := range workloads {
		workloads[i].distribution = d
	}
	return workloads
}

// zipfianRank draws a rank below n, with YCSB's exponent. It inverts the continuous distribution, because rand.Zipf
// needs an exponent above 1.
func zipfianRank(n int) int {
	const power = 1 - 0.99
	low, high := math.Pow(0.5, power), math.Pow(float64(n)+0.5, power)
	return min(n-1, int(math.Pow(low+rand.Float64()*(high-low), 1/power)-0.5))
}

// keySpace knows the keys that exist. All clients share it.
type keySpace struct {
	prepared int // the number of keys in the data set

	mu        sync.Mutex
	attempts  int         // the number of inserts that have started
	inserted  []string    // the keys of acknowledged inserts without a TTL, oldest first
	deadlines []time.Time // the times at which acknowledged inserts expire
}

// choose draws a key that exists. The Zipfian distribution prefers the last keys of the data set, as latest does.
func (k *keySpace) choose(d distribution) string {
	if d == uniform {
		return Key(rand.IntN(k.prepared))
	}
	rank := zipfianRank(k.prepared)
	if d == latest {
		k.mu.Lock()
		defer k.mu.Unlock()
		if rank < len(k.inserted) {
			return k.inserted[len(k.inserted)-1-rank]
		}
		rank -= len(k.inserted)
	}
	return Key(k.prepared - 1 - rank)
}

func (k *keySpace) newKey() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.attempts++
	return Key(k.prepared + k.attempts)
}

// unexpired counts the keys whose TTL ends after a time.
func (k *keySpace) unexpired(at time.Time) (count int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, deadline := range k.deadlines {
		if deadline.After(at) {
			count++
		}
	}
	return count
}

// client runs a workload on one HTTP connection.
type client struct {
	workload Workload
	keys     *keySpace
	store    bench.HoldfastStore
}

// call is a load.Call.
func (c *client) call(ctx context.Context, _ int) error {
	if rand.Float64() < c.workload.writes {
		return c.workload.write(c, ctx)
	}
	return c.workload.read(c, ctx)
}

func (c *client) anyKey() string { return c.keys.choose(c.workload.distribution) }

// getKey fails if the key has no value.
func (c *client) getKey(key string) error {
	_, err := c.store.Conn.Do(&load.Request{Method: http.MethodGet, Path: "/v1/kv/" + key})
	return err
}

func (c *client) get(context.Context) error { return c.getKey(c.anyKey()) }

func (c *client) getCached(context.Context) error { return c.getKey(Key(0)) }

func (c *client) update(ctx context.Context) error { return c.store.Put(ctx, c.anyKey(), newValue()) }

// modify writes without a condition, as YCSB does.
func (c *client) modify(ctx context.Context) error {
	key := c.anyKey()
	if err := c.getKey(key); err != nil {
		return err
	}
	return c.store.Put(ctx, key, newValue())
}

func (c *client) list(ctx context.Context) error {
	_, err := c.store.Page(ctx, keyPrefix, c.anyKey(), 1+rand.IntN(100))
	return err
}

func (c *client) insert(ctx context.Context) error {
	key := c.keys.newKey()
	if err := c.store.Put(ctx, key, newValue()); err != nil {
		return err
	}
	c.keys.mu.Lock()
	defer c.keys.mu.Unlock()
	c.keys.inserted = append(c.keys.inserted, key)
	return nil
}

func (c *client) insertWithTTL(context.Context) error {
	deadline := time.Now().Add(churnTTL)
	path := "/v1/kv/" + c.keys.newKey() + "?ttl=" + churnTTL.String()
	if _, err := c.store.Conn.Do(&load.Request{Method: http.MethodPut, Path: path, Body: newValue()}); err != nil {
		return err
	}
	c.keys.mu.Lock()
	defer c.keys.mu.Unlock()
	c.keys.deadlines = append(c.keys.deadlines, deadline)
	return nil
}
