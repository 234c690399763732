package retained

import (
	"encoding/hex"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// Release 0.4.0 writes this segment. Never change it.
func TestSegmentFormatIsFixed(t *testing.T) {
	t.Parallel()
	const name = "2.3.4-5.30.log"
	const content = "01000000000000000203040602000005060001016b7679ca55d2049505af"

	e := &entry.Entry{Kind: entry.Put, Key: []byte("k"), Value: []byte("v")}
	e.Position = entry.Position{Sequence: 5, Epoch: 6}
	run := entry.Run{Previous: entry.Position{Sequence: 4, Epoch: 6}, Entries: []*entry.Entry{e}}
	s := segment{partition: 2, generation: 3, after: 4, last: 5}
	encoded := s.encode(nil, 1, run)
	s.size = int64(len(encoded))

	if s.name() != name || hex.EncodeToString(encoded) != content {
		t.Errorf("got %s with %x, want %s with %s", s.name(), encoded, name, content)
	}
	if _, err := s.decode(encoded, 1); err != nil {
		t.Error(err)
	}
}
