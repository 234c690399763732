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
