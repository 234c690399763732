package codec

import (
	"encoding/binary"
	"errors"
	"strings"
	"testing"
)

var errMalformed = errors.New("malformed")

func TestReaderReadsAllFieldTypes(t *testing.T) {
	t.Parallel()
	b := []byte{7}
	b = binary.LittleEndian.AppendUint32(b, 1<<31)
	b = binary.LittleEndian.AppendUint64(b, 1<<63)
	b = binary.AppendUvarint(b, 300)
	b = AppendString(b, "key")
	b = binary.AppendUvarint(b, 2)
	b = append(b, 1, 2)

	r := NewReader("test", errMalformed, b)
	for _, field := range []struct {
		name      string
		got, want any
	}{
		{"Byte", r.Byte("byte"), byte(7)},
		{"Uint32", r.Uint32("uint32"), uint32(1 << 31)},
		{"Uint64", r.Uint64("uint64"), uint64(1 << 63)},
		{"Uvarint", r.Uvarint("uvarint"), uint64(300)},
		{"String", r.String("string"), "key"},
		{"Count", r.Count(1, "count"), 2},
		{"Bytes", string(r.Bytes(2, "bytes")), "\x01\x02"},
	} {
		if field.got != field.want {
			t.Errorf("%s = %v, want %v", field.name, field.got, field.want)
		}
	}

	if err := r.End(); err != nil {
		t.Errorf("End: %v", err)
	}
}

func TestMalformedFieldStopsReader(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		b    []byte
		read func(r *Reader)
	}{
		"no byte":            {nil, func(r *Reader) { r.Byte("x") }},
		"short uint32":       {make([]byte, 3), func(r *Reader) { r.Uint32("x") }},
		"short uint64":       {make([]byte, 7), func(r *Reader) { r.Uint64("x") }},
		"truncated varint":   {[]byte{0x80}, func(r *Reader) { r.Uvarint("x") }},
		"overlong varint":    {[]byte{0x81, 0}, func(r *Reader) { r.Uvarint("x") }},
		"varint of 65 bits":  {[]byte("\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"), func(r *Reader) { r.Uvarint("x") }},
		"too few bytes":      {[]byte{1}, func(r *Reader) { r.Bytes(2, "x") }},
		"truncated string":   {[]byte{3, 'a'}, func(r *Reader) { r.String("x") }},
		"impossible count":   {[]byte{3, 0, 0}, func(r *Reader) { r.Count(1, "x") }},
		"error with a cause": {[]byte{1}, func(r *Reader) { r.FailBecause("x", errors.New("cause")) }},
	} {
		r := NewReader("test", errMalformed, test.b)
		test.read(&r)
		err := r.Err()
		if !errors.Is(err, errMalformed) || !strings.Contains(err.Error(), "bad x") {
			t.Errorf("%s: got error %v, want one that names field x", name, err)
		}

		later := r.Byte("later")
		end := r.End()
		if later != 0 || end != err {
			t.Errorf("%s: after the error, Byte = %d and End = %v, want 0 and the same error", name, later, end)
		}
	}
}

func TestEndRejectsRemainingBytes(t *testing.T) {
	t.Parallel()
	r := NewReader("test", errMalformed, []byte{1})
	if err := r.End(); !errors.Is(err, errMalformed) {
		t.Errorf("End with one byte left: got %v, want %v", err, errMalformed)
	}
}
