package wire

import (
	"encoding/binary"

	"github.com/holdfast-io/holdfast/dataplane/codec"
	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/replica"
)

// minEntrySize is the smallest encoding of an entry, in bytes: kind, flags, position, logged time,
// lengths and checksum.
const minEntrySize = 7 + 4

// detachedValueSize is the length, in bytes, from which values are detached.
const detachedValueSize = replica.LargeValue

// DetachedValue is a large value that was left out of an encoding, so that it need not be
// copied. The sender inserts it at Offset. Value must not be changed.
type DetachedValue struct {
	Offset int
	Value  []byte
}

// AppendMessage appends the encoding of a message. A frame may have several messages, one
// after another. Beacon and Reply are encoded only in messages of their kinds.
func AppendMessage(dst []byte, m *replica.Message) []byte {
	return AppendMessageDetached(dst, nil, m)
}

// AppendMessageDetached is AppendMessage, but leaves out large values and appends them to
// detached.
func AppendMessageDetached(dst []byte, detached *[]DetachedValue, m *replica.Message) []byte {
	w := codec.Walker{Out: dst}
	walkMessage(&w, m)
	return appendEntries(w.Out, detached, m.Entries)
}

// DecodeMessage decodes the message at the start of b and returns the bytes after it. The
// message shares no memory with b. The keys and values of its entries share one allocation.
func DecodeMessage(b []byte) (m replica.Message, rest []byte, err error) {
	return DecodeMessageInPlace(b, 0)
}

// DecodeMessageInPlace is DecodeMessage for a frame that the caller gives away. b is the end
// of the frame, and frameSize is the length of the whole frame. Entries that take at least
// half of the frame are not copied: they keep its memory. Fewer entries are copied, so that
// a small entry does not keep a large frame.
func DecodeMessageInPlace(b []byte, frameSize int) (m replica.Message, rest []byte, err error) {
	var w codec.Walker
	w.Decode("message", ErrMalformed, b)
	walkMessage(&w, &m)
	m.Entries = decodeEntries(&w.Reader, frameSize)
	if w.Err() != nil {
		return replica.Message{}, nil, w.Err()
	}
	return m, w.Rest(), nil
}

// walkMessage visits all fields except the entries, which follow them.
func walkMessage(w *codec.Walker, m *replica.Message) {
	codec.Uint(w, &m.Kind, "kind")
	w.Check(m.Kind >= replica.Probe && int(m.Kind) < replica.KindCount, "kind")
	codec.Uint(w, &m.Partition, "partition")
	codec.Uint(w, &m.Epoch, "epoch")
	walkOptionalConfiguration(w, &m.Configuration)
	walkPosition(w, &m.Previous, "previous")
	walkPosition(w, &m.Last, "last")
	codec.Uint(w, &m.First, "first")
	codec.Uint(w, &m.Committed, "committed")
	codec.Bool(w, &m.Mismatch, "mismatch")
	codec.Uint(w, &m.Logged, "logged time")
	switch {
	case m.Kind == replica.HashReply:
		codec.Fixed64(w, &m.Hash, "hash")
	case m.Kind == replica.BeaconMessage && codec.Optional(w, &m.Beacon, "beacon"):
		walkBeacon(w, m.Beacon)
	case m.Kind == replica.BeaconReplyMessage && codec.Optional(w, &m.Reply, "beacon reply"):
		walkBeaconReply(w, m.Reply)
	}
}

func walkBeacon(w *codec.Walker, b *replica.Beacon) {
	codec.Uint(w, &b.ID, "beacon ID")
	codec.Duration(w, &b.Lease, "lease")
	codec.Uint(w, &b.LastReply, "last reply")
	for c := range codec.List(w, &b.Claims, "claims") {
		codec.Uint(w, &c.Partition, "partition")
		codec.Uint(w, &c.Epoch, "epoch")
		walkOptionalConfiguration(w, &c.Configuration)
		codec.Duration(w, &c.Grant, "grant")
	}
}

func walkBeaconReply(w *codec.Walker, a *replica.BeaconReply) {
	codec.Uint(w, &a.ID, "beacon ID")
	codec.Uint(w, &a.Backpressure, "backpressure")
	w.Check(a.Backpressure&^replica.AllBackpressure == 0, "backpressure")
	codec.Bool(w, &a.Starting, "starting")
	codec.Bool(w, &a.ShuttingDown, "shutting down")
	for r := range codec.List(w, &a.Refused, "refused claims") {
		codec.Uint(w, &r.Partition, "partition")
		walkOptionalConfiguration(w, &r.Configuration)
	}
}

// appendEntries appends the number of entries. If there are any, their total length and the entries follow.
// With the total length, a decoder can copy all of them at once.
func appendEntries(dst []byte, detached *[]DetachedValue, entries []*entry.Entry) []byte {
	if dst = binary.AppendUvarint(dst, uint64(len(entries))); len(entries) == 0 {
		return dst
	}
	start, detachedSize := len(dst), 0
	dst = append(dst, 0, 0, 0, 0)
	for _, e := range entries {
		if detached == nil || len(e.Value) < detachedValueSize {
			dst = e.AppendTo(dst)
			continue
		}
		a := DetachedValue{Value: e.Value}
		dst, a.Offset = e.AppendWithoutValue(dst)
		*detached = append(*detached, a)
		detachedSize += len(e.Value)
	}
	binary.LittleEndian.PutUint32(dst[start:], uint32(len(dst)-start-4+detachedSize))
	return dst
}

// decodeEntries makes three allocations for any number of entries, or two if they are not copied.
// ownedSize is the length of the frame if the caller gives the frame away, and otherwise 0.
func decodeEntries(r *codec.Reader, ownedSize int) []*entry.Entry {
	n := r.Count(minEntrySize, "entries")
	if n == 0 {
		return nil
	}
	b := r.Bytes(uint64(r.Uint32("entries")), "entries")
	if n > len(b)/minEntrySize {
		r.Fail("entries")
		return nil
	}
	if ownedSize == 0 || len(b) < ownedSize/2 {
		b = append(make([]byte, 0, len(b)), b...)
	}
	values, list := make([]entry.Entry, n), make([]*entry.Entry, n)
	for i := range values {
		var err error
		if values[i], b, err = entry.DecodeEntry(b); err != nil {
			r.FailBecause("entry", err)
			return nil
		}
		list[i] = &values[i]
	}
	if len(b) > 0 {
		r.Fail("entries")
		return nil
	}
	return list
}
