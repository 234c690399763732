package resp

import (
	"encoding/binary"
	"errors"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
)

// maxDepth limits the nesting of a decoded reply.
const maxDepth = 64

// ErrMalformed means that bytes are not the result of Encode.
var ErrMalformed = errors.New("malformed reply")

// Encode appends the binary form in which a reply is passed to another Holdfast process. Unlike either version of
// RESP, this form preserves every type.
func (r *Reply) Encode(out []byte) []byte {
	out = append(out, byte(r.kind))
	switch r.kind {
	case kindNull, kindNullArray: // these have no content
	case kindInteger, kindBoolean:
		out = binary.AppendUvarint(out, uint64(r.integer))
	case kindArray, kindPairs, kindSet, kindMap:
		out = binary.AppendUvarint(out, uint64(r.itemCount()))
		out = append(out, r.bytes...) // a Packer has encoded its items already
		for i := range r.Items {
			out = r.Items[i].Encode(out)
		}
	default: // all other kinds are strings
		out = binary.AppendUvarint(out, uint64(len(r.text)+len(r.bytes)))
		out = append(append(out, r.text...), r.bytes...)
	}
	return out
}

// Decode returns the reply that Encode has written. The reply does not keep b.
func Decode(b []byte) (Reply, error) {
	in := codec.NewReader("reply", ErrMalformed, b)
	r := decode(&in, 0)
	return r, in.End()
}

func decode(in *codec.Reader, depth int) Reply {
	r := Reply{kind: kind(in.Byte("type"))}
	if depth > maxDepth {
		in.Fail("depth")
	}

	switch r.kind {
	case kindNull, kindNullArray: // these have no content
	case kindInteger, kindBoolean:
		r.integer = int64(in.Uvarint("integer"))
	case kindArray, kindPairs, kindSet, kindMap:
		const minItemBytes = 1
		count := in.Count(minItemBytes, "items")
		if (r.kind == kindMap || r.kind == kindPairs) && count%2 != 0 {
			in.Fail("pairs")
		}
		const maxPreallocated = 16 // a corrupt count must not cause a large allocation
		r.Items = make([]Reply, 0, min(count, maxPreallocated))
		for len(r.Items) < count && in.Err() == nil {
			r.Items = append(r.Items, decode(in, depth+1))
		}
	case kindStatus, kindError, kindUnsupported, kindBulk, kindVerbatim, kindDouble, kindBigNumber:
		r.text = in.String("text")
	default:
		in.Fail("type")
	}
	return r
}
