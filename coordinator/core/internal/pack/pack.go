// Package pack encodes what the coordinators write and send: the entries of their Raft log, their
// snapshots and their messages. Packages coordinator/core/state and coordinator/core/protocol call it with
// their own Go types. A struct becomes a MessagePack array, so the order of its fields is the format.
// The decoder trusts no input. DESIGN.md describes the format, and how it may change.
package pack

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"sync"

	"github.com/hashicorp/go-msgpack/v2/codec"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// ErrUnknownKind means that an encoding contains a kind of value that this binary does not know.
var ErrUnknownKind = errors.New("unknown kind")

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

// nilKind is the kind of the nil interface. No value follows it in an encoding.
const nilKind = 0

// readKind reads the number of a kind (see Kinds). It returns nilKind after an error.
func (d *Decoder) readKind() uint8 {
	if d.err != nil {
		return nilKind
	}
	if len(d.rest) == 0 {
		d.err = errTruncated
		return nilKind
	}

	kind := d.rest[0]
	if kind > maxFixInt {
		d.err = fmt.Errorf("got byte %#x, want a kind", kind)
		return nilKind
	}
	d.rest = d.rest[1:]
	return kind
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

// Kinds numbers the struct types that implement an interface T. The index is the kind, at most 127, and
// the element is a zero value of the type. Kind 0 is the nil interface. Never reuse a kind for
// another type.
type Kinds[T any] []T

// RBACPolicyChanges are the kinds of changes of the RBAC policy. Log entries and messages contain them.
var RBACPolicyChanges = Kinds[access.Change]{
	1:  access.SetUser{},
	2:  access.DeleteUser{},
	3:  access.CreateToken{},
	4:  access.RevokeToken{},
	5:  access.SetRole{},
	6:  access.DeleteRole{},
	7:  access.RevokeCertificate{},
	8:  access.UnrevokeCertificate{},
	9:  access.SetIssuer{},
	10: access.DeleteIssuer{},
	11: access.RefreshKeys{},
}

// Append appends the kind of v to an encoding, followed by v. It panics if the type is not listed.
func (k Kinds[T]) Append(b []byte, v T) []byte {
	t := reflect.TypeOf(v)
	if t == nil {
		return append(b, nilKind)
	}

	for kind := range k {
		if reflect.TypeOf(k[kind]) == t {
			return Append(append(b, byte(kind)), v)
		}
	}
	panic(fmt.Sprintf("pack: %v is not in the kinds of %v", t, reflect.TypeFor[T]()))
}

// Read decodes a kind and its value. It returns nil for kind 0, and if the decoder has failed.
func (k Kinds[T]) Read(d *Decoder) T {
	var none T
	kind := int(d.readKind())
	if kind == nilKind {
		return none
	}
	if kind >= len(k) || any(k[kind]) == nil {
		d.err = fmt.Errorf("%w %d of %v", ErrUnknownKind, kind, reflect.TypeFor[T]())
		return none
	}

	into := reflect.New(reflect.TypeOf(k[kind]))
	d.Read(into.Interface())
	if d.err != nil {
		return none
	}
	return into.Elem().Interface().(T)
}
