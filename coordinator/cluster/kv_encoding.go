package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"

	"github.com/hashicorp/go-msgpack/v2/codec"

	"github.com/holdfast-io/holdfast/partition"
)

// An encoding is a format of the messages between servers. A server reads both, and replies in that of the request.
type encoding uint8

const (
	// namedFields is a MessagePack map. It is sent below cluster version 6, and lacks the fields that came with that.
	namedFields encoding = iota
	// compact is compactMark, followed by all fields in the order of the message's walk method. A number or a boolean
	// is a varint, and a string or a list begins with its length.
	compact
)

// compactMark is a byte that MessagePack never uses.
const compactMark = 0xc1

var errMalformed = errors.New("the message is malformed")

var msgpack codec.MsgpackHandle

// message is a *kvRequest or a *kvReply.
type message interface {
	walk(*walker)
	sizeHint() int // about the size of the compact encoding
}

func encodingOf(b []byte) encoding {
	if len(b) > 0 && b[0] == compactMark {
		return compact
	}
	return namedFields
}

func (e encoding) encode(m message) (b []byte) {
	if e == namedFields {
		codec.NewEncoderBytes(&b, &msgpack).MustEncode(m)
		return b
	}

	w := walker{b: append(make([]byte, 0, m.sizeHint()), compactMark)}
	m.walk(&w)
	return w.b
}

// decode fills an empty message, which does not refer to b afterwards.
func decode(b []byte, m message) error {
	if encodingOf(b) == namedFields {
		return codec.NewDecoderBytes(bytes.Clone(b), &msgpack).Decode(m)
	}

	w := walker{b: b[1:], isDecoding: true}
	m.walk(&w)
	if w.hasFailed || len(w.b) > 0 {
		return errMalformed
	}
	return nil
}

func (r *kvRequest) sizeHint() int {
	return 48 + len(r.Receiver) + len(r.Route) + len(r.Change.Key) + len(r.Change.Value) + int(recordBytes(r.Changes))
}

func (r *kvReply) sizeHint() int {
	return 32 + len(r.Change.Key) + len(r.Change.Value) + int(recordBytes(r.Page.Records))
}

func (r *kvRequest) walk(w *walker) {
	walkNumber(w, &r.Kind)
	w.text(&r.Receiver)
	w.text(&r.Route)
	walkNumber(w, &r.Partition)
	w.origin(&r.Origin)
	walkNumber(w, &r.Sequence)
	w.change(&r.Change)
	w.text(&r.From)
	walkNumber(w, &r.Lock)
	walkOptional(w, &r.Expected, (*walker).change)
	walkList(w, &r.Changes, maxRoundCalls, (*walker).change)
	walkNumber(w, &r.Settled)
	w.flag(&r.NeedsRound)
	w.text(&r.Prefix)
	walkOptional(w, &r.Terms, (*walker).terms)
}

func (r *kvReply) walk(w *walker) {
	walkNumber(w, &r.Code)
	w.text(&r.Error)
	w.change(&r.Change)
	w.origin(&r.Page.Origin)
	walkList(w, &r.Page.Records, maxPageKeys, (*walker).change)
	w.text(&r.Page.Next)
	walkNumber(w, &r.Lock)
	w.flag(&r.IsUnchanged)
	walkNumber(w, &r.Settled)
	walkList(w, &r.Promised, partition.MaxPartitions, walkNumber)
}

// walker visits the fields of a message, and either appends them to b or consumes them from b. Because one function
// describes both directions, they cannot disagree. An encoding walker only reads the message.
type walker struct {
	b          []byte
	isDecoding bool
	hasFailed  bool
}

func (w *walker) fail() {
	w.hasFailed = true
	w.b = nil
}

func walkNumber[T ~uint8 | ~uint16 | ~uint32 | ~uint64](w *walker, v *T) {
	if !w.isDecoding {
		w.b = binary.AppendUvarint(w.b, uint64(*v))
		return
	}

	number, size := binary.Uvarint(w.b)
	if size <= 0 || uint64(T(number)) != number {
		w.fail()
		return
	}
	*v = T(number)
	w.b = w.b[size:]
}

// length walks a length. A decoded one exceeds neither the limit nor the rest of the message.
func (w *walker) length(n, limit int) int {
	length := uint64(n)
	walkNumber(w, &length)
	if w.isDecoding && length > uint64(min(limit, len(w.b))) {
		w.fail()
		return 0
	}
	return int(length)
}

func (w *walker) flag(v *bool) {
	var bit uint8
	if *v {
		bit = 1
	}
	walkNumber(w, &bit)
	if w.isDecoding {
		*v = bit != 0
	}
}

func (w *walker) bytes(v *[]byte) {
	n := w.length(len(*v), len(w.b))
	if !w.isDecoding {
		w.b = append(w.b, *v...)
	} else { // a Storage may keep the value, which must not keep the rest of the message in memory
		*v = bytes.Clone(w.b[:n])
		w.b = w.b[n:]
	}
}

func (w *walker) text(v *string) {
	n := w.length(len(*v), len(w.b))
	if !w.isDecoding {
		w.b = append(w.b, *v...)
	} else {
		*v = string(w.b[:n])
		w.b = w.b[n:]
	}
}

func walkList[T any](w *walker, list *[]T, limit int, walkElement func(*walker, *T)) {
	if n := w.length(len(*list), limit); w.isDecoding && n > 0 {
		*list = make([]T, n)
	}
	for i := range *list {
		walkElement(w, &(*list)[i])
	}
}

func walkOptional[T any](w *walker, v **T, walkValue func(*walker, *T)) {
	isSet := *v != nil
	w.flag(&isSet)
	if !isSet {
		return
	}
	if w.isDecoding {
		*v = new(T)
	}
	walkValue(w, *v)
}

func (w *walker) origin(o *origin) {
	walkNumber(w, &o.Epoch)
	walkNumber(w, &o.Lineage)
}

func (w *walker) change(c *Change) {
	w.text(&c.Key)
	w.bytes(&c.Value)
	w.flag(&c.Deleted)
}

func (w *walker) terms(t *leaseTerms) {
	w.text((*string)(&t.Node))
	w.text(&t.Holder)
	walkList(w, &t.Epochs, partition.MaxPartitions, walkNumber)
	w.flag(&t.Renews)
}
