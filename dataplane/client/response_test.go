package client

import (
	"encoding/json"
	"fmt"
	"reflect"
	"testing"
)

// The fast decoder must agree with encoding/json on any keys and values, and ignore the fields of later releases.
func FuzzDecodeJSON(f *testing.F) {
	for _, text := range []string{"", `a\u0000b`, `\u2028<&>`, `\ud83d\ude00`, `\ud83d`, "\xff\xfe", `\\u0041\"\/`} {
		f.Add(text)
	}

	f.Fuzz(func(t *testing.T, text string) {
		literal := `"` + text + `"`
		if !json.Valid([]byte(literal)) {
			return
		}
		body := fmt.Appendf(nil, `{"later":{"items":[1]},"items":[{"key":%[1]s,"value":%[1]s,"expires_in":1.5,"later":%[1]s},
			{"key_base64":"/w==","value_base64":"","size":7}],"next":%[1]s}`, literal)

		var want, got listPage
		if err := json.Unmarshal(body, &want); err != nil {
			t.Fatal(err)
		}
		if err := decodeJSON(body, &got); err != nil {
			t.Fatalf("%q: %v", body, err)
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %+v, want %+v", body, got, want)
		}
	})
}
