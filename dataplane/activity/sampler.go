package activity

import (
	"cmp"
	"container/heap"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/partition"
)

const (
	// samplesPerLevel is the number of samples after which the sampler halves its chance. So the first operations of a
	// step are all counted, and the number of samples grows with the logarithm of the traffic.
	samplesPerLevel = 1024
	// bytesPerChance is the size for which an operation gets another chance to be a sample.
	bytesPerChance = 4 << 10
	// summarySize is how many keys a summary counts. It has every key with more than 1/summarySize of the weight.
	summarySize = 256
)

// sampler finds the keys with the most requests and the most bytes in the step in progress. A sample stands for the
// inverse of its chance, so that a change of the chance does not bias the sums (Horvitz and Thompson, 1952).
type sampler struct {
	level atomic.Uint32 // one of 2^level operations is a sample

	mu                  sync.Mutex
	samples             int
	byRequests, byBytes summary
}

// keyCount has the samples of a key since it entered a summary. So the count never includes another key's samples.
type keyCount struct {
	amount
	key       string
	partition partition.ID
	reads     float64
	samples   int
	clients   clients

	weight float64 // decides which key leaves; it includes the weight of the key that this one has replaced
	index  int     // is the position in the heap
}

// add adds a sample that stands for scale operations.
func (s *sampler) add(key string, o *Operation, bytes, scale float64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range [2]*keyCount{s.byRequests.add(key, scale), s.byBytes.add(key, scale*bytes)} {
		c.add(amount{scale, scale * bytes})
		c.partition = o.Partition
		c.samples++
		c.clients.add(o.From)
		if o.IsRead {
			c.reads += scale
		}
	}
	if s.samples++; s.samples%samplesPerLevel == 0 {
		s.level.Add(1)
	}
}

// peek returns the keys with the most requests, in order, and then the other keys with the most bytes.
func (s *sampler) peek() []keyCount {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.top()
}

// take is peek, and begins the next step.
func (s *sampler) take() []keyCount {
	s.mu.Lock()
	defer s.mu.Unlock()
	top := s.top()
	s.samples, s.byRequests, s.byBytes = 0, summary{}, summary{}
	s.level.Store(0)
	return top
}

// top returns the result of peek. The caller holds mu.
func (s *sampler) top() []keyCount {
	top := s.byRequests.top(func(c *keyCount) float64 { return c.requests })
	for _, c := range s.byBytes.top(func(c *keyCount) float64 { return c.bytes }) {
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
	byKey    map[string]*keyCount
	lightest keyHeap
}

// add adds weight to a key, and returns the key's count. In a full summary, a new key replaces the lightest one.
func (s *summary) add(key string, weight float64) *keyCount {
	c := s.byKey[key]
	if c == nil {
		if s.byKey == nil {
			s.byKey = map[string]*keyCount{}
		}
		if len(s.lightest) < summarySize {
			c = &keyCount{}
			heap.Push(&s.lightest, c)
		} else {
			c = s.lightest[0]
			delete(s.byKey, c.key)
		}
		*c = keyCount{key: strings.Clone(key), weight: c.weight, index: c.index} // the key may be part of a large request
		s.byKey[c.key] = c
	}
	c.weight += weight
	heap.Fix(&s.lightest, c.index)
	return c
}

// top returns copies of the keptKeys largest counts, in order. It leaves out estimates from too few samples.
func (s *summary) top(size func(*keyCount) float64) (top []keyCount) {
	for _, c := range slices.SortedFunc(slices.Values(s.lightest), func(a, b *keyCount) int { return cmp.Compare(size(b), size(a)) }) {
		if isExact := c.requests == float64(c.samples); len(top) < keptKeys && (isExact || c.samples >= minSamples) {
			top = append(top, *c)
		}
	}
	return top
}

// keyHeap implements heap.Interface, with the lightest key first.
type keyHeap []*keyCount

func (h keyHeap) Len() int           { return len(h) }
func (h keyHeap) Less(i, j int) bool { return h[i].weight < h[j].weight }

func (h keyHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *keyHeap) Push(c any) {
	c.(*keyCount).index = len(*h)
	*h = append(*h, c.(*keyCount))
}

func (h *keyHeap) Pop() any { panic("activity: a key leaves a summary only when another replaces it") }

// clients notices whether several clients use a key: from two hosts, or on two connections in turn. A
// new port alone proves nothing, because a client may open a connection for each request.
type clients struct {
	last, before string // are the last two different addresses
	areSeveral   bool
}

func (c *clients) add(addr string) {
	if c.areSeveral || addr == c.last {
		return
	}
	c.areSeveral = c.last != "" && (addr == c.before || hostOf(addr) != hostOf(c.last))
	c.last, c.before = addr, c.last
}

func hostOf(addr string) string { return addr[:max(0, strings.LastIndexByte(addr, ':'))] }
