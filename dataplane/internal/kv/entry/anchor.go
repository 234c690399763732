package entry

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/partition"
)

// AnchorVersion is the first cluster version whose entries and files contain anchors.
const AnchorVersion = partition.ClusterVersion5

// Anchor ties a partition's logged time to the cluster time, so that a primary can skip the time in which no replica
// ran (rule Q6). A no-op entry replaces the partition's anchor. The zero value means that nothing is recorded.
type Anchor struct {
	// UnixMilli is the cluster time at the logged time At. It is zero if no majority of the servers had confirmed one.
	UnixMilli uint64
	At        LoggedTime

	// Skipped is how much logged time the latest outages have added, and ResumedAt is where the last of them ended.
	Skipped   LoggedTime
	ResumedAt LoggedTime
}

// HasClusterTime reports whether the anchor can tell how long an outage has lasted.
func (a Anchor) HasClusterTime() bool { return a.UnixMilli != 0 }

// LoggedAt returns the logged time that corresponds to a cluster time, but none before the anchor.
func (a Anchor) LoggedAt(unixMilli uint64) LoggedTime {
	return a.At + LoggedTime(max(unixMilli, a.UnixMilli)-a.UnixMilli)
}

// AfterSkip returns the anchor of a partition whose logged time has jumped forward.
func (a Anchor) AfterSkip(from, to LoggedTime) Anchor {
	a.Skipped = to - a.ResultTime(from)
	a.ResumedAt = to
	return a
}

// ResultTime returns the logged time by which the results of idempotency keys expire. It leaves out the latest outages,
// because their clients could not retry (rule Q2). Once the results from before an outage have expired anyway, it
// equals the logged time again, so that later results do not stay longer. It never decreases.
func (a Anchor) ResultTime(now LoggedTime) LoggedTime {
	if now >= a.ResumedAt+IdempotencyRetention {
		return now
	}
	return max(now, a.Skipped) - a.Skipped
}

// Walk encodes or decodes the anchor.
func (a *Anchor) Walk(w *codec.Walker) {
	codec.Uint(w, &a.UnixMilli, "cluster time")
	codec.Uint(w, &a.At, "logged time of the cluster time")
	codec.Uint(w, &a.Skipped, "skipped time")
	codec.Uint(w, &a.ResumedAt, "end of the skipped time")
}

// NewAnchorEntry returns a no-op entry that replaces its partition's anchor.
func NewAnchorEntry(a Anchor) *Entry {
	var w codec.Walker
	a.Walk(&w)
	return &Entry{Kind: Noop, Value: w.Out}
}

// Anchor returns the anchor that the entry sets, if it sets one.
func (e *Entry) Anchor() (a Anchor, ok bool) {
	if !e.hasAnchor() {
		return Anchor{}, false
	}
	a, err := decodeAnchor(e.Value)
	return a, err == nil // DecodeEntry has rejected a malformed one
}

func (e *Entry) hasAnchor() bool {
	return e.Kind == Noop && len(e.Value) > 0 && e.ClusterVersion >= AnchorVersion
}

func decodeAnchor(b []byte) (a Anchor, err error) {
	var w codec.Walker
	w.Decode("anchor", ErrCorrupt, b)
	a.Walk(&w)
	return a, w.End()
}
