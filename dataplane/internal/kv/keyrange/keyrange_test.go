package keyrange

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
)

var anyKey = rapid.SliceOfN(rapid.SampledFrom([]byte{0, 'a', 'b', 0xff}), 1, 3)

func TestRangeOfPrefixHasKeysWithPrefix(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		prefix := anyKey.Draw(t, "prefix")
		key := anyKey.Draw(t, "key")
		if got, want := OfPrefix(prefix).Contains(key), bytes.HasPrefix(key, prefix); got != want {
			t.Errorf("prefix %q contains %q: got %t, want %t", prefix, key, got, want)
		}
	})
}

func TestUnionHasKeysOfAnyRange(t *testing.T) {
	t.Parallel()
	anyRange := rapid.Custom(func(t *rapid.T) Range {
		end := rapid.OneOf(anyKey, rapid.Just[[]byte](nil)).Draw(t, "end")
		return Range{}.From(anyKey.Draw(t, "start")).Below(end)
	})

	rapid.Check(t, func(t *rapid.T) {
		ranges := rapid.SliceOfN(anyRange, 0, 5).Draw(t, "ranges")
		union := Union(ranges...)

		var encoder, decoder codec.Walker
		var decoded Set
		union.Walk(&encoder)
		decoder.Decode("set", errors.ErrUnsupported, encoder.Out)
		decoded.Walk(&decoder)
		if err := decoder.End(); err != nil {
			t.Fatalf("decode %q: %v", union, err)
		}

		for _, key := range rapid.SliceOfN(anyKey, 10, 10).Draw(t, "keys") {
			want := slices.ContainsFunc(ranges, func(r Range) bool { return r.Contains(key) })
			if got := decoded.Contains(key); got != want {
				t.Errorf("%q contains %q: got %t, want %t", decoded, key, got, want)
			}
		}
	})
}
