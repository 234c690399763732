package wire

import (
	"bytes"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
)

// IsListRequest reports whether a request asks for a page of keys.
func IsListRequest(b []byte) bool {
	return len(b) > 0 && (b[0] == listRequest || b[0] == extendedListRequest)
}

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
	isExtended := func() bool { return q.RequiredClusterVersion() >= partition.ClusterVersion6 }
	kind := [1]byte{listRequest}
	if isExtended() {
		kind[0] = extendedListRequest
	}
	codec.Array(w, kind[:], "kind")
	w.Check(IsListRequest(kind[:]), "kind")
	if kind[0] == extendedListRequest {
		walkListExtension(w, q)
		w.Check(isExtended(), "kind")
	}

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

// walkListExtension visits the fields that cluster version 6 has added to a query.
func walkListExtension(w *codec.Walker, q *listing.Query) {
	codec.OptionalBytes(w, &q.Before, "before")
	codec.Bool(w, &q.Reverse, "reverse")
	codec.Bool(w, &q.OmitsExpired, "omits expired")
	codec.Duration(w, &q.Age, "age")
	codec.Bool(w, &q.NamesOnly, "names only")
	codec.Bool(w, &q.IsProbe, "is probe")
	if !codec.Optional(w, &q.At, "cut") {
		return
	}

	for at := range codec.List(w, &q.At.Offsets, "offsets") {
		walkOffset(w, at)
		codec.Uint(w, &at.ExpiredUpTo, "expired up to")
	}
	if codec.Optional(w, &q.At.Exact, "exact keys") {
		q.At.Exact.Walk(w)
	}
	for id := range codec.List(w, &q.At.Committed, "committed") {
		id.Walk(w)
	}
}

func walkOffset(w *codec.Walker, at *listing.PartitionOffset) {
	codec.Uint(w, &at.Partition, "partition")
	codec.Fixed32(w, &at.Lineage, "lineage")
	codec.Uint(w, &at.Sequence, "sequence")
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

// The flags of a page. Only the reply to an extended request can be extended.
const (
	pageHasMore uint8 = 1 << iota
	pageIsExtended
)

// isExtendedPage reports whether a page uses a field that cluster version 6 has added.
func isExtendedPage(p *listing.Page) bool {
	hasTime := func(at listing.PartitionOffset) bool { return at.ExpiredUpTo != 0 }
	hasChanges := p.Changes.Written != nil || p.Changes.Locked != nil
	return hasChanges || len(p.Overdue) > 0 || slices.ContainsFunc(p.Offsets, hasTime)
}

func walkPage(w *codec.Walker, p *listing.Page, others *[]partition.ID) {
	walkPartitions(w, others)

	var flags uint8
	if p.More {
		flags |= pageHasMore
	}
	if isExtendedPage(p) {
		flags |= pageIsExtended
	}
	codec.Uint(w, &flags, "flags")
	w.Check(flags <= pageHasMore|pageIsExtended, "flags")
	if w.IsDecoding {
		p.More = flags&pageHasMore != 0
	}

	codec.Uint(w, &p.Count, "count")
	for item := range codec.List(w, &p.Items, "items") {
		walkItem(w, item)
	}
	for at := range codec.List(w, &p.Offsets, "offsets") {
		walkOffset(w, at)
	}

	if flags&pageIsExtended != 0 {
		for i := range p.Offsets {
			codec.Uint(w, &p.Offsets[i].ExpiredUpTo, "expired up to")
		}
		codec.OptionalBytes(w, &p.Changes.Written, "first written key")
		codec.OptionalBytes(w, &p.Changes.Locked, "first locked key")
		for key := range codec.List(w, &p.Overdue, "overdue keys") {
			codec.Bytes(w, key, "key")
		}
		w.Check(isExtendedPage(p), "flags")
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
