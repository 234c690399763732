package violation

import "testing"

func TestEachKindHasItsOwnCode(t *testing.T) {
	t.Parallel()
	for kind := Kind(1); kind <= Internal; kind <<= 1 {
		if got := Parse("seed 7: " + kind.String()); got != kind {
			t.Errorf("the code %v is parsed as %#x, want %#x", kind, uint32(got), uint32(kind))
		}
	}
}
