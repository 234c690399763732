package gateway

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// appendItem writes the same bytes as encoding/json.
func TestAppendItem(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		part := rapid.SampledFrom([]string{"a", "plain text", `"`, `\`, "<&>", "\n", "\x00", "\x1f", "\x7f", "\x80", "\xff", "é", "\u2028", "\u2029", "\u2027", "日本語", "😀"})
		text := rapid.Custom(func(t *rapid.T) []byte { return []byte(strings.Join(rapid.SliceOfN(part, 1, 12).Draw(t, "parts"), "")) })
		i := &listing.Item{
			Name: text.Draw(t, "key"), Size: rapid.IntRange(0, 1<<40).Draw(t, "size"),
			ETag:   entry.ETag{Lineage: rapid.Uint32().Draw(t, "lineage"), Sequence: rapid.Uint64().Draw(t, "sequence")},
			Format: rapid.SampledFrom([]entry.Format{"", "text/plain", "text/plain\ngzip", "\ngzip", `x/y; z="<é>"`}).Draw(t, "format"),
			HasTTL: rapid.Bool().Draw(t, "TTL"), ExpiresIn: time.Duration(rapid.Int64Range(0, 1<<40).Draw(t, "ms")) * time.Millisecond,
		}
		if rapid.Bool().Draw(t, "with value") {
			i.Value = append([]byte{}, text.Draw(t, "value")...)
		}
		if rapid.Bool().Draw(t, "empty value") {
			i.Value = []byte{}
		}
		got := appendItem(nil, i)
		want := bytes.TrimSpace(httpguard.MarshalJSON(newListItem(i)))
		if !bytes.Equal(got, want) {
			t.Fatalf("got  %s\nwant %s", got, want)
		}
	})
}

func BenchmarkItem(b *testing.B) {
	for name, value := range map[string]string{"plain": strings.Repeat("v", 100), "JSON": strings.Repeat(`{"a": 1}, `, 10)} {
		i := &listing.Item{Name: []byte("key-0000012345"), ETag: entry.ETag{Lineage: 7, Sequence: 123456}, Size: 100, Value: []byte(value)}
		b.Run(name+"/append", func(b *testing.B) {
			to := make([]byte, 0, 1024)
			for b.Loop() {
				to = appendItem(to[:0], i)
			}
		})
		b.Run(name+"/marshal", func(b *testing.B) {
			for b.Loop() {
				_ = httpguard.MarshalJSON(newListItem(i))
			}
		})
	}
}
