package watch

import "testing"

// The checker in scripts/internal/partitionlog parses cursors by itself. Its test has the same literals.
func TestCursorFormat(t *testing.T) {
	t.Parallel()
	for want, sequences := range map[string][]uint64{"ATyhImhlkW0BBwCsAoCAgICAIA": {7, 0, 300, 1 << 40}, "AfoCCkJvRJyuCQ": {9}} {
		var offsets Offsets
		for _, sequence := range sequences {
			offsets.List = append(offsets.List, Offset{Lineage: 5, Sequence: sequence})
		}
		if got := offsets.Cursor(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
