package status

import (
	"cmp"
	"math"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// Traffic is the response to GET /v1/traffic: the last hour of all nodes, with the oldest step first. Rates are per
// second, and latencies are in seconds. A value is nil if no known node was running at the time. A latency is also
// nil if there were no requests.
type Traffic struct {
	Time        []int64    `json:"time"` // the end of each step, in Unix seconds
	Reads       []*float64 `json:"reads"`
	Writes      []*float64 `json:"writes"`
	Overloaded  []*float64 `json:"overloaded"`
	Unavailable []*float64 `json:"unavailable"`
	Unknown     []*float64 `json:"unknown"`
	DiskFull    []*float64 `json:"disk_full"`
	Rejected    []*float64 `json:"rejected_connections"`
	ReadP50     []*float64 `json:"read_p50"`
	ReadP99     []*float64 `json:"read_p99"`
	WriteP50    []*float64 `json:"write_p50"`
	WriteP99    []*float64 `json:"write_p99"`
	// MissingNodes did not respond, so the newest steps lack the requests of their clients.
	MissingNodes []partition.NodeID `json:"missing_nodes"`
	// RemovedNodes were removed or replaced during the hour. Their steps are included only as far as the responding
	// server had gathered them by then.
	RemovedNodes []partition.NodeID `json:"removed_nodes,omitempty"`
}

const (
	// TrafficStep is the interval at which a node samples its counters.
	TrafficStep = 10 * time.Second
	// TrafficSteps is how many steps nodes and gatherers keep: one hour.
	TrafficSteps = 360
)

// NodeTraffic is a node's traffic in the last hour. The node numbers its steps from 0 by its monotonic clock and
// reports no time of day, so it does not matter if its wall clock is wrong or jumps.
type NodeTraffic struct {
	Run   string          `json:"run"`   // changes when the numbering restarts
	From  int64           `json:"from"`  // the steps before this number are omitted
	Next  int64           `json:"next"`  // the number of the step in progress
	Age   mapjson.Seconds `json:"age"`   // the time since that step began
	Steps []Step          `json:"steps"` // oldest first; steps without requests are omitted
}

// Step counts the requests that a node finished in one TrafficStep.
type Step struct {
	Number int64 `json:"number"`
	Counts
}

// Counts counts requests by their outcome. An operation of a batch counts as a request.
type Counts struct {
	Reads       int64 `json:"reads,omitempty"`
	Writes      int64 `json:"writes,omitempty"`
	Overloaded  int64 `json:"overloaded,omitempty"`  // status 429
	Unavailable int64 `json:"unavailable,omitempty"` // status 503
	Unknown     int64 `json:"unknown,omitempty"`     // status 504
	DiskFull    int64 `json:"disk_full,omitempty"`   // status 507
	// RejectedConnections counts the connections beyond the limit. They do not count as requests, because they
	// receive status 429 whatever they ask for.
	RejectedConnections int64 `json:"rejected_connections,omitempty"`

	ReadLatency  Buckets `json:"read_latency,omitzero"`
	WriteLatency Buckets `json:"write_latency,omitzero"`
}

// A histogram of latencies has LatencyBounds upper bounds, in seconds. Each is LatencyFactor times the one before.
const (
	LatencyBounds     = 16
	FirstLatencyBound = 50e-6
	LatencyFactor     = 2.5
)

// Buckets counts the requests in each bucket of a histogram. The last bucket has no upper bound.
type Buckets [LatencyBounds + 1]int64

// Add adds other counts with sign 1, or subtracts them with sign -1.
func (c *Counts) Add(other *Counts, sign int64) {
	c.Reads += sign * other.Reads
	c.Writes += sign * other.Writes
	c.Overloaded += sign * other.Overloaded
	c.Unavailable += sign * other.Unavailable
	c.Unknown += sign * other.Unknown
	c.DiskFull += sign * other.DiskFull
	c.RejectedConnections += sign * other.RejectedConnections
	for i := range c.ReadLatency {
		c.ReadLatency[i] += sign * other.ReadLatency[i]
		c.WriteLatency[i] += sign * other.WriteLatency[i]
	}
}

// Requests returns the sum of all outcomes.
func (c *Counts) Requests() int64 {
	return c.Reads + c.Writes + c.Overloaded + c.Unavailable + c.Unknown + c.DiskFull
}

// Load is the response to GET /v1/load. The lists are indexed by partition.
type Load struct {
	Keys     []*int64  `json:"keys"`     // an element is nil if no in-sync replica responded
	Bytes    []*int64  `json:"bytes"`    // the size of the keys and values
	Requests []float64 `json:"requests"` // the operations per second
	Traffic  []float64 `json:"traffic"`  // the bytes that these operations transfer per second
	// MissingNodes did not respond, so the requests of their clients are not counted.
	MissingNodes []partition.NodeID `json:"missing_nodes"`
}

// NodeLoad is a node's view of the load on partitions.
type NodeLoad struct {
	Replicas []ReplicaSize   `json:"replicas"`
	Rates    []PartitionRate `json:"rates"` // the requests of this node's clients in the last minute
}

// ReplicaSize is the number of keys in a replica, and the total size of its keys and values.
type ReplicaSize struct {
	Partition partition.ID `json:"partition"`
	Keys      int64        `json:"keys"`
	Bytes     int64        `json:"bytes"`
}

// PartitionRate counts the operations on a partition, and the bytes of their keys and values, per second.
type PartitionRate struct {
	Partition partition.ID `json:"partition"`
	Requests  float64      `json:"requests"`
	Traffic   float64      `json:"traffic"`
}

// HotKeys is the response to GET /v1/hot-keys, and a part of a node's Report. Rates are per second.
type HotKeys struct {
	Window   mapjson.Seconds `json:"window"`   // the rates are averages over this time
	Requests float64         `json:"requests"` // the operations on all keys
	Traffic  float64         `json:"traffic"`  // the bytes of their keys and values
	Keys     []HotKey        `json:"keys"`     // in descending order of requests
	// MissingNodes did not respond, so the requests of their clients are not counted.
	MissingNodes []partition.NodeID `json:"missing_nodes,omitzero"`
}

// HotKey holds the estimated rates of a key. Its name is empty if the caller may not list it.
type HotKey struct {
	Key       string       `json:"key,omitempty"`
	KeyBase64 []byte       `json:"key_base64,omitempty"` // the name if that is not UTF-8
	Partition partition.ID `json:"partition"`
	Requests  float64      `json:"requests"`
	Traffic   float64      `json:"traffic"`
	ReadShare float64      `json:"read_share"` // the fraction of the requests that are reads, from 0 to 1
}

// SetName sets the key's name. The empty name hides it.
func (k *HotKey) SetName(name string) {
	k.Key = name
	k.KeyBase64 = nil
	if !utf8.ValidString(name) {
		k.Key = ""
		k.KeyBase64 = []byte(name)
	}
}

// name returns the key's name, or "" if it is hidden. At most one of the two fields is set.
func (k *HotKey) name() string { return k.Key + string(k.KeyBase64) }

// HideNames removes the names of the keys that a caller may not list.
func (h *HotKeys) HideNames(mayList func(key string) bool) {
	for i := range h.Keys {
		if k := &h.Keys[i]; !mayList(k.name()) {
			k.SetName("")
		}
	}
}

// MergeKeys sums the rates of keys with the same non-empty name. It returns the union of the top limit keys by requests
// and the top limit keys by traffic, sorted by requests. The result is never nil.
func MergeKeys(keys []HotKey, limit int) []HotKey {
	top := topKeys(sumByName(keys), limit)
	slices.SortStableFunc(top, mostRequestsFirst)
	for i := range top {
		k := &top[i]
		k.Requests = Round(k.Requests)
		k.Traffic = Round(k.Traffic)
		k.ReadShare = Round(k.ReadShare)
	}
	return top
}

func mostRequestsFirst(a, b HotKey) int { return cmp.Compare(b.Requests, a.Requests) }
func mostTrafficFirst(a, b HotKey) int  { return cmp.Compare(b.Traffic, a.Traffic) }

// sumByName combines the entries for the same key. Those with hidden names stay separate, because they may be
// different keys.
func sumByName(keys []HotKey) []HotKey {
	merged := []HotKey{}
	indices := map[string]int{}
	for _, k := range keys {
		i, isKnown := indices[k.name()]
		if !isKnown || k.name() == "" {
			indices[k.name()] = len(merged)
			merged = append(merged, k)
			continue
		}

		if m := &merged[i]; m.Requests+k.Requests > 0 {
			m.ReadShare = (m.ReadShare*m.Requests + k.ReadShare*k.Requests) / (m.Requests + k.Requests)
			m.Requests += k.Requests
			m.Traffic += k.Traffic
		}
	}
	return merged
}

// topKeys returns the top limit keys by traffic, plus any others that are among the top limit keys by requests.
// It reuses the memory of keys.
func topKeys(keys []HotKey, limit int) []HotKey {
	slices.SortStableFunc(keys, mostTrafficFirst)
	if len(keys) <= limit {
		return keys
	}

	ranking := slices.SortedFunc(slices.Values(keys), mostRequestsFirst)
	minRequests := ranking[limit-1].Requests

	others := keys[limit:]
	slices.SortStableFunc(others, mostRequestsFirst)
	others = others[:min(len(others), limit)] // ties must not make the result grow without bound
	others = slices.DeleteFunc(others, func(k HotKey) bool { return k.Requests < minRequests })
	return append(keys[:limit], others...)
}

// Round rounds a rate or a share to three decimal places, which keeps the JSON short. The result is finite and not
// negative, whatever another server has reported.
func Round(rate float64) float64 {
	const maxRate = 1e15
	if math.IsNaN(rate) || rate <= 0 {
		return 0
	}
	return math.Round(min(rate, maxRate)*1000) / 1000
}
