// Package pack encodes what the coordinators write and send: the entries of their Raft log, their
// snapshots and their messages. Packages coordinator/core/state and coordinator/core/protocol call it with
// their own Go types. A struct becomes a MessagePack array, so the order of its fields is the format.
// The decoder trusts no input. DESIGN.md describes the format, and how it may change.
package pack

import (
	"fmt"
	"math"
	"reflect"
	"sync"

	"github.com/hashicorp/go-msgpack/v2/codec"

	"github.com/holdfast-io/holdfast/partition"
)

// handle configures the MessagePack library. Its settings are part of the format.
var handle = func() *codec.MsgpackHandle {
	h := &codec.MsgpackHandle{}
	h.StructToArray = true
	h.Canonical = true                                  // the library sorts the keys of maps
	h.TypeInfos = codec.NewTypeInfos([]string{tagName}) // a JSON tag must not change the format
	h.MaxInitLen = math.MaxInt32                        // the scanner has checked all lengths
	return h
}()

// encoder is the library's encoder with its output.
type encoder struct {
	*codec.Encoder
	out []byte
}

// The pools save most of the time and memory that a small message takes.
var (
	encoders = sync.Pool{New: func() any { return &encoder{Encoder: codec.NewEncoderBytes(new([]byte), handle)} }}
	decoders = sync.Pool{New: func() any { return codec.NewDecoderBytes([]byte{}, handle) }}
)

// Begin returns the beginning of an encoding in the format of a cluster version.
func Begin(clusterVersion partition.ClusterVersion) []byte {
	return partition.AppendClusterVersion(nil, clusterVersion)
}

// Append appends a value to an encoding, without the fields of later cluster versions. Equal values have
// equal encodings, and an empty slice or map equals nil. Invalid UTF-8 in a string is replaced. Append panics
// if the type cannot be encoded.
func Append(b []byte, v any) []byte {
	l := layoutOf(reflect.TypeOf(v))
	e := encoders.Get().(*encoder)
	e.ResetBytes(&e.out)
	e.MustEncode(v)
	b = appendNormalized(b, e.out, l)
	encoders.Put(e)
	return b
}

// Decoder reads the values of one encoding, and keeps the first error. After an error it reads nothing.
// The values share no memory with the encoding.
type Decoder struct {
	rest []byte
	err  error
}

// NewDecoder returns a decoder for an encoding. If this binary does not know the encoding's cluster version, the
// decoder fails with a *partition.ClusterVersionError.
func NewDecoder(b []byte) *Decoder {
	d := &Decoder{}
	_, d.rest, d.err = partition.ReadClusterVersion(b)
	return d
}

// Read decodes the next value into a pointer to a zero struct. Fields that were added by a later release are
// ignored, and fields that an earlier release did not write remain zero.
func (d *Decoder) Read(into any) {
	if d.err == nil {
		d.err = d.read(into)
	}
}

// read checks that the next value is safe to decode, lets the library decode it, and validates the result.
func (d *Decoder) read(into any) error {
	v := reflect.ValueOf(into).Elem()
	l := layoutOf(v.Type())
	size, err := checkEncoding(d.rest, l)
	if err != nil {
		return fmt.Errorf("%v: %w", v.Type(), err)
	}

	library := decoders.Get().(*codec.Decoder)
	library.ResetBytes(d.rest[:size])
	if err := library.Decode(into); err != nil {
		return fmt.Errorf("%v: %w", v.Type(), err)
	}
	library.ResetBytes([]byte{}) // the pool must not keep the input in memory
	decoders.Put(library)

	d.rest = d.rest[size:]
	if err := l.checkValue(v); err != nil {
		return fmt.Errorf("%v: %w", v.Type(), err)
	}
	return nil
}

// Finish returns the first error. Bytes after the last value are an error too.
func (d *Decoder) Finish() error {
	if d.err == nil && len(d.rest) > 0 {
		return fmt.Errorf("%d bytes follow the last value", len(d.rest))
	}
	return d.err
}
