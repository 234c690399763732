package activity

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/partition"
)

const (
	// samplesPerLevel is the number of samples after which the sampler halves its rate. The first operations of a
	// step are therefore all counted, and the number of samples grows only with the logarithm of the traffic.
	samplesPerLevel = 512
	// bytesPerChance is the number of bytes that earn an operation one more chance of being sampled.
	bytesPerChance = 4 << 10
	// summarySize is how many keys a summary counts. Any key with more than 1/summarySize of the weight is included.
	summarySize = 128
	// minSamples is how many samples an estimate requires. A single sample out of many requests may be mere chance.
	minSamples = 3
)

// sampler finds the keys with the most requests and the most bytes in the Recorder's current step. A sample that is
// taken with probability p counts as 1/p operations, so that a change of the sampling rate does not bias the sums
// (Horvitz and Thompson, 1952).
type sampler struct {
	level atomic.Uint32 // one of 2^level operations is a sample

	mu                  sync.Mutex // guards the fields below, and is held to change level
	samples             int        // the number of samples in this step
	byRequests, byBytes summary
}

// keyCount accumulates the samples of a key since it entered a summary. Unlike the key's weight, it never includes
// the samples of an evicted key.
type keyCount struct {
	amount
	key         string
	partition   partition.ID
	reads       float64 // the estimated number of requests that were reads
	samples     int
	clients     clients
	isPipelined bool
}

func (c *keyCount) addSample(o *Operation, bytes, scale float64) {
	c.add(amount{requests: scale, bytes: scale * bytes})
	c.partition = o.Partition
	c.samples++
	c.clients.add(o.From)
	c.isPipelined = c.isPipelined || o.IsPipelined
	if o.IsRead {
		c.reads += scale
	}
}

// add adds a sample that stands for scale operations.
func (s *sampler) add(key string, o *Operation, bytes, scale float64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.byRequests.add(key, scale).addSample(o, bytes, scale)
	s.byBytes.add(key, scale*bytes).addSample(o, bytes, scale)

	s.samples++
	if s.samples%samplesPerLevel == 0 {
		s.level.Add(1)
	}
}

// peek returns the keys with the most requests, in order, and then the other keys with the most bytes.
func (s *sampler) peek() []keyCount {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.top()
}

// take is like peek, but also resets the sampler for the next step.
func (s *sampler) take() []keyCount {
	s.mu.Lock()
	defer s.mu.Unlock()

	top := s.top()
	s.samples = 0
	s.byRequests.reset()
	s.byBytes.reset()
	s.level.Store(0)
	return top
}

// top returns the result of peek. The caller holds mu.
func (s *sampler) top() []keyCount {
	top := s.byRequests.top(func(c *amount) float64 { return c.requests })
	for _, c := range s.byBytes.top(func(c *amount) float64 { return c.bytes }) {
		if i := slices.IndexFunc(top, func(other keyCount) bool { return other.key == c.key }); i < 0 {
			top = append(top, c)
		} else if c.samples > top[i].samples { // the key has been in this summary for longer
			top[i] = c
		}
	}
	return top
}

// summary counts the heaviest keys of a stream in bounded memory. It is Space-Saving with weights: Metwally, Agrawal
// and El Abbadi, "Efficient computation of frequent and top-k elements in data streams", 2005.
type summary struct {
	indices map[string]int // each key's index in counts and weights
	counts  []keyCount
	// weights decide which key is evicted. Each includes the weight of the key that it replaced. Scanning them is
	// faster than maintaining a heap, whose pointers drop out of the CPU cache between two samples.
	weights []float64
}

// add adds weight to a key, and returns the key's count, which is valid until the next call. In a full summary, a new
// key replaces the lightest one.
func (s *summary) add(key string, weight float64) *keyCount {
	i, isKnown := s.indices[key]
	if !isKnown {
		i = s.makeRoom()
		s.counts[i] = keyCount{key: strings.Clone(key)} // the key may be part of a large request
		s.indices[s.counts[i].key] = i
	}
	s.weights[i] += weight
	return &s.counts[i]
}

// makeRoom returns the index for a new key. In a full summary it evicts the lightest key, whose weight the new key
// inherits.
func (s *summary) makeRoom() (index int) {
	if s.indices == nil {
		s.indices = map[string]int{}
	}
	if len(s.counts) < summarySize {
		s.counts = append(s.counts, keyCount{})
		s.weights = append(s.weights, 0)
		return len(s.counts) - 1
	}

	least := s.weights[0]
	for i, w := range s.weights {
		if w < least {
			index = i
			least = w
		}
	}
	delete(s.indices, s.counts[index].key)
	return index
}

// reset removes all keys, and keeps the memory.
func (s *summary) reset() {
	clear(s.indices)
	s.counts = s.counts[:0]
	s.weights = s.weights[:0]
}

// top returns copies of the keptKeys largest counts, in order. It leaves out estimates from too few samples.
func (s *summary) top(size func(*amount) float64) (top []keyCount) {
	var counts []*keyCount
	for i := range s.counts {
		c := &s.counts[i]
		isExact := c.requests == float64(c.samples) // each sample stands for exactly one operation
		if isExact || c.samples >= minSamples {
			counts = append(counts, c)
		}
	}

	slices.SortFunc(counts, func(a, b *keyCount) int { return cmp.Compare(size(&b.amount), size(&a.amount)) })
	for _, c := range counts[:min(len(counts), keptKeys)] {
		top = append(top, *c)
	}
	return top
}

// clients detects whether several clients use a key, either from two hosts or alternately on two connections. A new
// port alone proves nothing, because a client may open a connection for each request.
type clients struct {
	last, previous string // the last two different addresses
	areSeveral     bool
}

func (c *clients) add(addr string) {
	if c.areSeveral || addr == c.last {
		return
	}
	if c.last != "" {
		alternates := addr == c.previous
		c.areSeveral = alternates || hostOf(addr) != hostOf(c.last)
	}
	c.previous = c.last
	c.last = addr
}

// hostOf returns an address without its port, or "" if the address has no port.
func hostOf(addr string) string { return addr[:max(0, strings.LastIndexByte(addr, ':'))] }
