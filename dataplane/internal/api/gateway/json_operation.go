package gateway

import (
	"errors"
	"fmt"
	"maps"
	"math/bits"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// jsonKey is a key in a JSON request, which the client sends either as text or in base64.
type jsonKey struct {
	Key       *jsonText `json:"key,omitempty"`
	KeyBase64 []byte    `json:"key_base64,omitempty"`
}

// bytes returns the key, or an error if it is missing, too long, or sent in both formats.
func (k *jsonKey) bytes() (key []byte, err error) {
	key = k.KeyBase64
	if k.Key != nil {
		key = *k.Key
	}

	switch {
	case k.Key != nil && k.KeyBase64 != nil:
		return nil, errors.New("it has both key and key_base64; send one")
	case len(key) == 0:
		return nil, fmt.Errorf("it has no key; add one of 1 to %d bytes", request.MaxKeySize)
	case len(key) > request.MaxKeySize:
		return nil, fmt.Errorf("its key is too long; use 1 to %d bytes", request.MaxKeySize)
	}
	return key, nil
}

// jsonValue is a value in a JSON request, which the client sends either as text or in base64.
type jsonValue struct {
	Value       *jsonText `json:"value,omitempty"`
	ValueBase64 *[]byte   `json:"value_base64,omitempty"`
}

// bytes returns the value, which may be empty but not nil.
func (v *jsonValue) bytes() (value []byte, err error) {
	switch {
	case v.Value != nil && v.ValueBase64 != nil:
		return nil, errors.New("it has both value and value_base64; send one")
	case v.Value != nil:
		return *v.Value, nil
	case v.ValueBase64 != nil:
		return *v.ValueBase64, nil
	}
	return nil, errors.New("it has no value; add one, which may be empty")
}

// jsonOperation is an operation of a batch or a transaction. Its members mirror the names and formats of the
// headers and parameters in a request for a single key. A nil pointer means that the client has left the member out.
type jsonOperation struct {
	Op string `json:"op"`
	jsonKey
	jsonValue
	TTL             *string `json:"ttl,omitempty"`
	KeepTTL         *bool   `json:"keep_ttl,omitempty"`
	ContentType     *string `json:"content_type,omitempty"`
	ContentEncoding *string `json:"content_encoding,omitempty"`
	IfMatch         *string `json:"if_match,omitempty"`
	IfNoneMatch     *string `json:"if_none_match,omitempty"`
	Delta           *int64  `json:"delta,omitempty"`
}

// members is a set of the optional JSON members of an operation.
type members uint16

const (
	memberValue members = 1 << iota
	memberValueBase64
	memberTTL
	memberKeepTTL
	memberContentType
	memberContentEncoding
	memberIfMatch
	memberIfNoneMatch
	memberDelta

	valueMembers     = memberValue | memberValueBase64
	ttlMembers       = memberTTL | memberKeepTTL
	formatMembers    = memberContentType | memberContentEncoding
	conditionMembers = memberIfMatch | memberIfNoneMatch
)

// memberNames lists the names of the members in the order of their bits.
var memberNames = [...]string{
	"value", "value_base64",
	"ttl", "keep_ttl",
	"content_type", "content_encoding",
	"if_match", "if_none_match",
	"delta",
}

// presentMembers returns the optional members that the client has sent.
func (o *jsonOperation) presentMembers() (m members) {
	present := [len(memberNames)]bool{
		o.Value != nil, o.ValueBase64 != nil,
		o.TTL != nil, o.KeepTTL != nil,
		o.ContentType != nil, o.ContentEncoding != nil,
		o.IfMatch != nil, o.IfNoneMatch != nil,
		o.Delta != nil,
	}

	for i, isPresent := range present {
		if isPresent {
			m |= 1 << i
		}
	}
	return m
}

// checkMembers rejects an unknown operation, and members that do not apply to the operation. allowed maps each
// valid operation to the members that it accepts.
func (o *jsonOperation) checkMembers(allowed map[string]members) error {
	meaningful, ok := allowed[o.Op]
	if !ok {
		names := strings.Join(slices.Sorted(maps.Keys(allowed)), ", ")
		return fmt.Errorf("op %s is not valid here; use one of %s", quoteInput(o.Op), names)
	}

	if unexpected := o.presentMembers() &^ meaningful; unexpected != 0 {
		name := memberNames[bits.TrailingZeros16(uint16(unexpected))]
		return fmt.Errorf("%s has no meaning for %s; leave it out", name, o.Op)
	}
	return nil
}

// ttl validates the members "ttl" and "keep_ttl". It returns the TTL, or noTTL if the operation sets none.
func (o *jsonOperation) ttl() (time.Duration, error) {
	if o.KeepTTL != nil && (!*o.KeepTTL || o.TTL != nil) {
		return 0, errors.New("keep_ttl can only be true, in a put without ttl")
	}

	if o.TTL == nil {
		if o.Op == "touch" {
			return 0, errors.New("a touch needs a ttl, such as 30s or none")
		}
		return noTTL, nil
	}
	return parseTTL(*o.TTL)
}

// format validates and returns the content type and the content encoding of the value.
func (o *jsonOperation) format() (entry.Format, error) {
	text := func(s *string) string {
		if s == nil {
			return ""
		}
		return *s
	}
	return newFormat(text(o.ContentType), text(o.ContentEncoding))
}

// condition parses if_match and if_none_match, which use the same syntax as the headers.
func (o *jsonOperation) condition() (c replica.Condition, err error) {
	var ok bool
	if o.IfMatch != nil {
		if c.IfMatch, c.IfMatchAny, ok = parseETags([]string{*o.IfMatch}, compareStrong); !ok {
			return c, fmt.Errorf("if_match %s is not valid; use * or ETags in quotes", quoteInput(*o.IfMatch))
		}
	}
	if o.IfNoneMatch != nil {
		if c.IfNoneMatch, c.IfNoneMatchAny, ok = parseETags([]string{*o.IfNoneMatch}, compareWeak); !ok {
			return c, fmt.Errorf("if_none_match %s is not valid; use * or ETags in quotes", quoteInput(*o.IfNoneMatch))
		}
	}
	return c, nil
}
