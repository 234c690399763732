package wire

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/partition"
)

// The first byte of a request identifies its kind. For an operation, that byte is its replica.Action, so the other
// kinds use values that no action has.
const (
	// listRequest is the first byte of a request for a page of keys.
	listRequest = 0x80
	// pollRequest is the first byte of a request for the changes of partitions.
	pollRequest = 0x81
	// CaptureRequest is the first byte of a backup request. Package capture encodes the rest.
	CaptureRequest = 0x82
	// ScriptRequest is the first byte of a request to the cache of Redis scripts. Package redis encodes the rest.
	ScriptRequest = 0x83
	// PolicyRequest is the first byte of a request for a node's RBAC policy. It requires cluster version 5.
	PolicyRequest = 0x84
	// extendedListRequest is the first byte of a request for a page with the fields of cluster version 6.
	extendedListRequest = 0x85
)

// hasTrailingField reports whether another optional field follows. Later cluster versions added these fields, and an
// encoder writes one only if it is set.
func hasTrailingField(w *codec.Walker, isSet bool) bool {
	hasMoreInput := w.IsDecoding && w.Err() == nil && len(w.Rest()) > 0
	return isSet || hasMoreInput
}

// IsPoll reports whether a request asks for the changes of partitions.
func IsPoll(b []byte) bool { return len(b) > 0 && b[0] == pollRequest }

// AppendPoll appends the encoding of a poll.
func AppendPoll(dst []byte, p *watch.Poll) []byte {
	w := codec.Walker{Out: dst}
	walkPoll(&w, p)
	return w.Out
}

// DecodePoll decodes a poll that takes all of b.
func DecodePoll(b []byte) (*watch.Poll, error) {
	var w codec.Walker
	w.Decode("poll", ErrMalformed, b)
	p := new(watch.Poll)
	walkPoll(&w, p)
	return p, w.End()
}

func walkPoll(w *codec.Walker, p *watch.Poll) {
	walkRequestKind(w, pollRequest)
	codec.Duration(w, &p.Wait, "wait")
	for f := range codec.List(w, &p.Partitions, "partitions") {
		codec.Uint(w, &f.Partition, "partition")
		if codec.Bool(w, &f.IsKnown, "is known") {
			codec.Fixed32(w, &f.At.Lineage, "lineage")
			codec.Uint(w, &f.At.Sequence, "sequence")
		}
	}

	if !hasTrailingField(w, p.Kind != watch.All) {
		return
	}
	codec.Uint(w, &p.Kind, "poll kind")
	switch p.Kind {
	case watch.Follow:
		codec.Uint(w, &p.After.Generation, "generation")
		codec.Size(w, &p.After.Count, "known targets")
		for d := range codec.List(w, &p.Added, "targets") {
			walkDigest(w, d)
		}
	case watch.Replay, watch.Skip:
		walkDigest(w, &p.Target)
	default:
		w.Check(p.Kind == watch.Hurry || p.Kind == watch.Locks, "poll kind")
	}
}

func walkDigest(w *codec.Walker, d *watch.Digest) {
	codec.Uint(w, &d.Length, "target length")
	codec.Fixed32(w, &d.Hash, "target hash")
	codec.Bool(w, &d.IsKey, "is key")
}

// AppendPollResult appends the encoding of a poll's result.
func AppendPollResult(dst []byte, r *watch.PollResult) []byte {
	w := codec.Walker{Out: dst}
	walkPollResult(&w, r)
	return w.Out
}

// DecodePollResult decodes a poll's result that takes all of b. The result shares no memory with b.
func DecodePollResult(b []byte) (*watch.PollResult, error) {
	var w codec.Walker
	w.Decode("poll result", ErrMalformed, b)
	r := new(watch.PollResult)
	walkPollResult(&w, r)
	return r, w.End()
}

func walkPollResult(w *codec.Walker, r *watch.PollResult) {
	walkPartitions(w, &r.Others)
	for b := range codec.List(w, &r.Batches, "batches") {
		codec.Uint(w, &b.Partition, "partition")
		codec.Fixed32(w, &b.Lineage, "lineage")
		codec.Uint(w, &b.Last, "last")
		codec.Bool(w, &b.IsMissing, "is missing")
		codec.Bool(w, &b.IsServing, "is serving")
		if w.IsDecoding {
			b.Entries = decodeEntries(&w.Reader, notOwned)
		} else {
			w.Out = appendEntries(w.Out, nil, b.Entries)
		}
	}

	hasSkipped := func(b watch.Batch) bool { return b.Skipped > 0 }
	if hasTrailingField(w, slices.ContainsFunc(r.Batches, hasSkipped)) {
		for i := range r.Batches {
			codec.Uint(w, &r.Batches[i].Skipped, "skipped")
			codec.Size(w, &r.Batches[i].Cost, "cost")
		}
		w.Check(slices.ContainsFunc(r.Batches, hasSkipped), "skipped")
	}
}

// IsCapture reports whether a request belongs to a backup.
func IsCapture(b []byte) bool { return len(b) > 0 && b[0] == CaptureRequest }

// IsScriptRequest reports whether a request is for the cache of Redis scripts.
func IsScriptRequest(b []byte) bool { return len(b) > 0 && b[0] == ScriptRequest }

// IsPolicyRequest reports whether a request is for a node's RBAC policy.
func IsPolicyRequest(b []byte) bool { return len(b) > 0 && b[0] == PolicyRequest }

func walkPartitions(w *codec.Walker, list *[]partition.ID) {
	for id := range codec.List(w, list, "partitions") {
		codec.Uint(w, id, "partition")
	}
}

// walkRequestKind visits the first byte of a request that is not an operation.
func walkRequestKind(w *codec.Walker, want byte) {
	kind := [1]byte{want}
	codec.Array(w, kind[:], "kind")
	w.Check(kind[0] == want, "kind")
}
