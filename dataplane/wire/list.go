package wire

import (
	"bytes"

	"github.com/holdfast-io/holdfast/dataplane/codec"
	"github.com/holdfast-io/holdfast/dataplane/listing"
	"github.com/holdfast-io/holdfast/partition"
)

// listRequest is the first byte of a request for a page. The first byte of an operation is its action.
const listRequest = 0x80

// IsListRequest reports whether a request is one for a page. Otherwise it is an operation.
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
	codec.Size(w, &q.Limit, "limit")
	codec.Size(w, &q.MaxBytes, "max bytes")
	w.Check(q.Limit > 0 && q.MaxBytes > 0, "limits")
	walkPartitions(w, partitions)
}

// AppendPage appends the encoding of a page, and of the partitions that it lacks.
func AppendPage(dst []byte, p *listing.Page, others []partition.ID) []byte {
	w := codec.Walker{Out: dst}
	walkPage(&w, p, &others)
	return w.Out
}

// DecodePage decodes a page that takes all of b. Its items keep the memory of b.
func DecodePage(b []byte) (p listing.Page, others []partition.ID, err error) {
	var w codec.Walker
	w.Decode("page", ErrMalformed, b)
	walkPage(&w, &p, &others)
	return p, others, w.End()
}

func walkPage(w *codec.Walker, p *listing.Page, others *[]partition.ID) {
	walkPartitions(w, others)
	codec.Bool(w, &p.More, "more")
	for i := range codec.List(w, &p.Items, "items") {
		walkItem(w, i)
	}
	for at := range codec.List(w, &p.Offsets, "offsets") {
		codec.Uint(w, &at.Partition, "partition")
		codec.Fixed32(w, &at.Lineage, "lineage")
		codec.Uint(w, &at.Sequence, "sequence")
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
