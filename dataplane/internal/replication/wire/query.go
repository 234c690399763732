package wire

import (
	"bytes"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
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
)

// IsListRequest reports whether a request asks for a page of keys.
func IsListRequest(b []byte) bool { return len(b) > 0 && b[0] == listRequest }

// AppendListRequest appends the encoding of a query for some partitions.
func AppendListRequest(dst []byte, q *listing.Query, partitions []partition.ID) []byte {
	w := codec.Walker{Out: dst}
	walkListRequest(&w, q, &partitions)
	return w.Out
}

// DecodeListRequest decodes a request for a page. The query shares no memory with b.
func DecodeListRequest(b []byte) (q *listing.Query, partitions []partition.ID, err error) {
	var w codec.Walker
	w.Decode("list request", ErrMalformed, bytes.Clone(b))
	q = new(listing.Query)
	walkListRequest(&w, q, &partitions)
	return q, partitions, w.End()
}

func walkListRequest(w *codec.Walker, q *listing.Query, partitions *[]partition.ID) {
	walkRequestKind(w, listRequest)
	codec.OptionalBytes(w, &q.Prefix, "prefix")
	codec.OptionalBytes(w, &q.Delimiter, "delimiter")
	codec.OptionalBytes(w, &q.After, "after")

	codec.Bool(w, &q.IsKey, "is key")
	codec.Bool(w, &q.Values, "values")
	codec.Bool(w, &q.Stale, "stale")
	codec.Bool(w, &q.Offsets, "offsets")
	codec.Bool(w, &q.Count, "count")

	codec.Size(w, &q.Limit, "limit")
	codec.Size(w, &q.MaxBytes, "max bytes")
	w.Check(q.Limit > 0 && q.MaxBytes > 0, "limits")
	walkPartitions(w, partitions)

	// These flags are written only if they are set, so a false one is malformed.
	if hasTrailingField(w, q.ByDatabase) {
		w.Check(codec.Bool(w, &q.ByDatabase, "by database"), "by database")
		if hasTrailingField(w, q.Expiring) {
			w.Check(codec.Bool(w, &q.Expiring, "expiring"), "expiring")
		}
	}
}

// hasTrailingField reports whether another optional field follows. Later cluster versions added these fields, and an
// encoder writes one only if it is set.
func hasTrailingField(w *codec.Walker, isSet bool) bool {
	hasMoreInput := w.IsDecoding && w.Err() == nil && len(w.Rest()) > 0
	return isSet || hasMoreInput
}

// AppendPage appends the encoding of a page, and of the partitions that the page lacks.
func AppendPage(dst []byte, p *listing.Page, others []partition.ID) []byte {
	w := codec.Walker{Out: dst}
	walkPage(&w, p, &others)
	return w.Out
}

// DecodePage decodes a page that takes all of b. The page's items point into b.
func DecodePage(b []byte) (p listing.Page, others []partition.ID, err error) {
	var w codec.Walker
	w.Decode("page", ErrMalformed, b)
	walkPage(&w, &p, &others)
	return p, others, w.End()
}

func walkPage(w *codec.Walker, p *listing.Page, others *[]partition.ID) {
	walkPartitions(w, others)
	codec.Bool(w, &p.More, "more")
	codec.Uint(w, &p.Count, "count")

	for item := range codec.List(w, &p.Items, "items") {
		walkItem(w, item)
	}
	for at := range codec.List(w, &p.Offsets, "offsets") {
		codec.Uint(w, &at.Partition, "partition")
		codec.Fixed32(w, &at.Lineage, "lineage")
		codec.Uint(w, &at.Sequence, "sequence")
	}

	if hasTrailingField(w, p.Databases != nil) {
		walkSizes(w, &p.Databases)
		if hasTrailingField(w, p.Expiring != nil) {
			walkSizes(w, &p.Expiring)
		}
	}
}

func walkSizes(w *codec.Walker, sizes **database.Sizes) {
	if w.IsDecoding {
		*sizes = new(database.Sizes)
	}
	for n := range *sizes {
		codec.Int(w, &(*sizes)[n], "keys of a database")
	}
}

func walkItem(w *codec.Walker, i *listing.Item) {
	codec.Bytes(w, &i.Name, "name")
	if codec.Bool(w, &i.IsPrefix, "is prefix") {
		return
	}

	i.ETag.Walk(w)
	codec.Size(w, &i.Size, "size")
	if codec.Bool(w, &i.HasTTL, "has ttl") {
		codec.Duration(w, &i.ExpiresIn, "expires in")
	}
	i.Format.Walk(w)
	codec.Bool(w, &i.IsOmitted, "is omitted")
	codec.OptionalBytes(w, &i.Value, "value")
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
		w.Check(p.Kind == watch.Hurry, "poll kind")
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
