package entry

import (
	"errors"
	"fmt"
	"strconv"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
)

// ETag identifies one value of a key forever. All values that one transaction sets have the same ETag.
// String returns it as text.
type ETag struct {
	Lineage  uint32 // the partition's lineage
	Sequence uint64 // the entry that set the value
}

// Walk encodes or decodes the ETag, as a field of a message.
func (t *ETag) Walk(w *codec.Walker) {
	codec.Fixed32(w, &t.Lineage, "lineage")
	codec.Uint(w, &t.Sequence, "sequence")
}

// ErrBadETag is wrapped by the errors of ParseETag.
var ErrBadETag = errors.New(`not a Holdfast ETag such as "0badcafe-17"`)

// String returns the ETag as it appears in HTTP headers, with quotes: "0badcafe-17". The
// lineage has 8 hexadecimal digits, the sequence is decimal.
func (t ETag) String() string {
	const maxLength = len(`"ffffffff-18446744073709551615"`)
	return string(t.AppendTo(make([]byte, 0, maxLength)))
}

// AppendTo appends the result of String.
func (t ETag) AppendTo(b []byte) []byte {
	b = append(b, '"')
	for shift := 28; shift >= 0; shift -= 4 {
		b = append(b, "0123456789abcdef"[t.Lineage>>shift&0xf])
	}
	b = append(b, '-')
	b = strconv.AppendUint(b, t.Sequence, 10)
	return append(b, '"')
}

// ParseETag parses the result of String. Weak ETags and those of other servers are errors
// that wrap ErrBadETag.
func ParseETag(s string) (ETag, error) {
	bad := func() (ETag, error) { return ETag{}, fmt.Errorf("%w: %q", ErrBadETag, s) }
	if len(s) < len(`"00000000-0"`) {
		return bad()
	}
	const dash = len(`"00000000`)
	if s[0] != '"' || s[dash] != '-' || s[len(s)-1] != '"' {
		return bad()
	}

	lineage, err := strconv.ParseUint(s[1:dash], 16, 32)
	if err != nil {
		return bad()
	}
	sequence, err := strconv.ParseUint(s[dash+1:len(s)-1], 10, 64)
	if err != nil {
		return bad()
	}

	t := ETag{Lineage: uint32(lineage), Sequence: sequence}
	if t.String() != s { // s contains upper case letters, or leading zeros
		return bad()
	}
	return t, nil
}
