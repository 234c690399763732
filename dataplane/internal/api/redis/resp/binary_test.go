package resp

import (
	"bytes"
	"testing"
)

func FuzzDecode(f *testing.F) {
	all := Array(Null, NullArray, OK, Error("ERR x"), Int(-1), Bytes([]byte("b")), Verbatim("v"), Set(Boolean(true)), Map(Double("1.5"), BigNumber("7")))
	got, err := Decode(all.Encode(nil))
	for _, v := range []Version{2, 3} {
		if err != nil || !bytes.Equal(got.Append(nil, v), all.Append(nil, v)) {
			f.Errorf("got %q, %v, want %q", got.Append(nil, v), err, all.Append(nil, v))
		}
	}
	f.Add(all.Encode(nil))
	f.Add(bytes.Repeat([]byte{byte(kindArray), 1}, 2*maxDepth))
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := Decode(b); err == nil && !bytes.Equal(r.Encode(nil), b) {
			t.Errorf("got %x, want %x", r.Encode(nil), b)
		}
	})
}
