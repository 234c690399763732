package status

import (
	"cmp"
	"math"
	"slices"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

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

func (k *HotKey) name() string { return k.Key + string(k.KeyBase64) }

// HideNames removes the names of the keys that a caller may not list.
func (h *HotKeys) HideNames(mayList func(key string) bool) {
	for i := range h.Keys {
		if k := &h.Keys[i]; !mayList(k.name()) {
			k.SetName("")
		}
	}
}

// shownKeys is how many keys /v1/hot-keys selects by requests. It selects the same number by traffic.
const shownKeys = 20

// mergeHotKeys sums the hot keys of all nodes. The result still contains all names.
func mergeHotKeys(parts *gatheredParts) *HotKeys {
	out := &HotKeys{MissingNodes: parts.Missing}
	for _, r := range parts.Reports {
		if h := r.HotKeys; h != nil {
			out.Window = max(out.Window, h.Window)
			out.Requests = Round(out.Requests + h.Requests)
			out.Traffic = Round(out.Traffic + h.Traffic)
			out.Keys = append(out.Keys, h.Keys...)
		}
	}

	out.Keys = MergeKeys(out.Keys, shownKeys)
	return out
}

// MergeKeys sums the rates of keys with the same non-empty name. It returns the union of the top limit keys by requests
// and the top limit keys by traffic, sorted by requests. The result is never nil.
func MergeKeys(keys []HotKey, limit int) []HotKey {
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

	// Keep the top keys by traffic, plus any others that are among the top keys by requests.
	slices.SortStableFunc(merged, func(a, b HotKey) int { return cmp.Compare(b.Traffic, a.Traffic) })
	byRequests := func(a, b HotKey) int { return cmp.Compare(b.Requests, a.Requests) }
	if len(merged) > limit {
		slices.SortStableFunc(merged[limit:], byRequests)
		candidates := merged[:min(len(merged), 2*limit)]
		least := slices.SortedFunc(slices.Values(candidates), byRequests)[limit-1].Requests
		others := slices.DeleteFunc(candidates[limit:], func(k HotKey) bool { return k.Requests < least })
		merged = append(merged[:limit], others...)
	}

	slices.SortStableFunc(merged, byRequests)
	for i := range merged {
		k := &merged[i]
		k.Requests = Round(k.Requests)
		k.Traffic = Round(k.Traffic)
		k.ReadShare = Round(k.ReadShare)
	}
	return merged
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
