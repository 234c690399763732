package gateway

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// encoded returns all that a function writes.
func encoded(write func(*jsonWriter)) (text []byte) {
	w := newJSONWriter(0, func(part []byte) error {
		text = append(text, part...)
		return nil
	})
	write(w)
	w.flush()
	return text
}

// The gateway writes the same bytes as encoding/json.
func TestHandwrittenJSON(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		part := rapid.SampledFrom([]string{
			"a", "plain text", `"`, `\`, "<&>", "\n", "\x00", "\x1f", "\x7f", "\x80", "\xff",
			"é", "\u2028", "\u2029", "\u2027", "日本語", "😀",
		})
		text := rapid.Custom(func(t *rapid.T) []byte { return []byte(strings.Join(rapid.SliceOfN(part, 1, 12).Draw(t, "parts"), "")) })
		i := &listing.Item{
			Name: text.Draw(t, "key"), Size: rapid.IntRange(0, 1<<40).Draw(t, "size"),
			ETag:   entry.ETag{Lineage: rapid.Uint32().Draw(t, "lineage"), Sequence: rapid.Uint64().Draw(t, "sequence")},
			Format: rapid.SampledFrom([]entry.Format{"", "text/plain", "text/plain\ngzip", "\ngzip", `x/y; z="<é>"`}).Draw(t, "format"),
			HasTTL: rapid.Bool().Draw(t, "TTL"), ExpiresIn: time.Duration(rapid.Int64Range(0, 1<<40).Draw(t, "ms")) * time.Millisecond,
		}
		if rapid.Bool().Draw(t, "with value") {
			i.Value = bytes.Repeat(text.Draw(t, "value"), rapid.SampledFrom([]int{1, 1, 1001, 3073}).Draw(t, "times"))
		}
		if rapid.Bool().Draw(t, "empty value") {
			i.Value = []byte{}
		}

		compare := func(reference any, write func(*jsonWriter)) {
			if got, want := encoded(write), httpguard.MarshalJSON(reference); !bytes.Equal(got, want) {
				t.Fatalf("got  %s\nwant %s", got, want)
			}
		}

		item := newListItem(i)
		prefixes := []listing.Item{{Name: []byte("a\n/"), IsPrefix: true}, {Name: []byte("\xff/"), IsPrefix: true}}
		page := &listing.Page{Items: append(prefixes, *i, *i), More: true, At: &listing.Cut{}}
		compare(listPage{[]listItem{item, item}, []string{"a\n/"}, [][]byte{[]byte("\xff/")}, true, newListNext(i.Name)},
			func(w *jsonWriter) { writePage(w, page, i.Name) })

		existed := rapid.Ptr(rapid.Bool(), true).Draw(t, "existed")
		etag := rapid.SampledFrom([]string{"", item.ETag}).Draw(t, "ETag")
		got := operationResult{existed, etag, item.ContentType, item.ContentEncoding, item.ExpiresIn, i.Value}
		want := operationResultJSON{existed, etag, item.ContentType, item.ContentEncoding, item.ExpiresIn, item.Value, item.ValueBase64}
		compare(batchResponseJSON{[]batchResultJSON{{200, want, "", ""}, {412, want, "code", `"why"`}}},
			func(w *jsonWriter) { writeResults(w, []batchResult{{200, got, "", ""}, {412, got, "code", `"why"`}}) })
		compare(transactionResponseJSON{false, new(3), &want, []operationResultJSON{want, {}}},
			(&transactionResponse{false, new(3), &got, []operationResult{got, {}}}).write)
	})
}

func BenchmarkItem(b *testing.B) {
	for name, value := range map[string]string{"plain": strings.Repeat("v", 100), "JSON": strings.Repeat(`{"a": 1}, `, 10)} {
		i := &listing.Item{Name: []byte("key-0000012345"), ETag: entry.ETag{Lineage: 7, Sequence: 123456}, Size: 100, Value: []byte(value)}
		b.Run(name+"/append", func(b *testing.B) {
			w := newJSONWriter(1024, func([]byte) error { return nil })
			for b.Loop() {
				writeItem(w, i)
			}
		})
		b.Run(name+"/marshal", func(b *testing.B) {
			for b.Loop() {
				_ = httpguard.MarshalJSON(newListItem(i))
			}
		})
	}
}

// No part of a response grows with its data, however much of it JSON has to escape.
func TestJSONIsSentInPieces(t *testing.T) {
	t.Parallel()
	longKey := listing.Item{Name: bytes.Repeat([]byte{1}, 1024)}
	longPrefix := listing.Item{Name: longKey.Name, IsPrefix: true}
	for _, fill := range []string{"v", `"`, "\xff", "\u2028"} {
		value := bytes.Repeat([]byte(fill), 200<<10)
		page := &listing.Page{Items: slices.Repeat([]listing.Item{longKey, longPrefix}, 50)}
		page.Items[0].Value = value

		w := newJSONWriter(0, func(part []byte) error {
			if len(part) > 3*minJSONBuffer {
				t.Errorf("%q: got a part of %d bytes", fill, len(part))
			}
			return nil
		})
		writePage(w, page, nil)
		writeLines(w, page)
		writeResults(w, []batchResult{{operationResult: operationResult{Value: value}}})
		writeMessage(w, &watch.Content{Events: []watch.Event{{Kind: watch.Changed, Write: &entry.Entry{Kind: entry.Put, Value: value}}}}, true)
		w.flush()
	}
}
