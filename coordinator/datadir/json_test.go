package datadir

import (
	"bytes"
	"testing"
)

func FuzzDecodeJSON(f *testing.F) {
	f.Add([]byte(checksumField + "0\n}\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		var got struct{ Value []byte }
		_ = DecodeJSON(b, &got)

		b = b[:min(len(b), 64)]
		whole, err := EncodeJSON(struct{ Value []byte }{b})
		if err != nil {
			t.Fatal(err)
		}
		if err := DecodeJSON(whole, &got); err != nil || !bytes.Equal(got.Value, b) {
			t.Fatalf("got %q and error %v, want %q", got.Value, err, b)
		}

		for bit := range 8 * len(whole) {
			flipped := bytes.Clone(whole)
			flipped[bit/8] ^= 1 << (bit % 8)
			if DecodeJSON(flipped, &got) == nil || DecodeJSON(whole[:bit/8], &got) == nil {
				t.Fatalf("%q with a flip or a truncation at bit %d: got no error", whole, bit)
			}
		}
	})
}
