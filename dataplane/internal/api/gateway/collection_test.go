package gateway

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

func TestMalformedCollectionsAreRejected(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		format      entry.Format
		value, want string
	}{
		{entry.HashFormat, `{"age":37}`, "a Redis hash, so it must be a JSON object of strings"},
		{entry.ListFormat, "a file", "a Redis list, so it must be a JSON array of strings"},
		{entry.ListFormat, "", "a Redis list"},
		{entry.SetFormat, `["a","a"]`, "array of distinct strings"},
		{entry.SortedSetFormat, `{"a":"high"}`, "object of numbers in strings"},
		{entry.ListFormat, `["` + strings.Repeat("x", entry.MaxCollectionBytes) + `"]`, "may have 1048576 bytes"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeBackend("n2")
			n := serve(t, f, Limits{})
			put := fmt.Sprintf(`[{"op":"put","key":"k","value":%q,"content_type":%q}]`, test.value, test.format)
			for _, r := range []response{
				n.do("PUT", "/v1/kv/k", test.value, "Content-Type", string(test.format)).want(t, 400, "bad-format"),
				n.do("POST", "/v1/batch", `{"operations":`+put+`}`, "Content-Type", jsonHeader).want(t, 200, ""),
				n.do("POST", "/v1/txn", `{"then":`+put+`}`, "Content-Type", jsonHeader).want(t, 400, "bad-operation"),
			} {
				if !strings.Contains(string(r.body), test.want) {
					t.Errorf("%.20s: got %s, want %q in it", test.value, r.body, test.want)
				}
			}
			if n.attempts() != 0 {
				t.Errorf("%.20s: %d rejected operations were sent", test.value, n.attempts())
			}

			// A restore brings back whatever was stored.
			f.setMap(restoringMap())
			n.do("POST", "/v1/batch", `{"operations":`+put+`}`, "Content-Type", jsonHeader, headerRestore, "b").want(t, 200, "")
			if n.attempts() != 1 {
				t.Errorf("%.20s: got %d operations of the restore, want 1", test.value, n.attempts())
			}
		})
	}
}

func TestIncrementCannotMakeCollection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		body := fmt.Sprintf(`{"then":[{"op":"increment","key":"k","delta":1,"content_type":%q}]}`, entry.HashFormat)
		serve(t, newFakeBackend("n2"), Limits{}).do("POST", "/v1/txn", body, "Content-Type", jsonHeader).want(t, 400, "bad-operation")
	})
}
