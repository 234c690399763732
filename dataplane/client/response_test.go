package client

import (
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/partition/mapjson"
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

// The decoder matches names exactly, and supports fewer types than encoding/json: time.Duration is not among them.
func TestEveryFieldOfAResponseIsDecoded(t *testing.T) {
	t.Parallel()
	for _, response := range []any{
		batchResponse{}, listPage{}, nodeAddresses{}, txnResponse{}, watchMessage{},
		mapjson.Cluster{}, mapjson.Location{}, mapjson.Nodes{}, mapjson.Partitions{},
	} {
		checkDecodable(t, reflect.TypeOf(response))
	}
}

// checkDecodable checks that all fields within a type have tags, and that the decoder accepts their zero values.
func checkDecodable(t *testing.T, typ reflect.Type) {
	t.Helper()
	switch out := reflect.New(typ).Interface(); out.(type) {
	case json.Unmarshaler, encoding.TextUnmarshaler:
		return
	default:
		encoded, err := json.Marshal(out)
		if err != nil {
			t.Fatal(err)
		}
		if err := decodeJSON(encoded, out); err != nil && typ.Kind() != reflect.Struct {
			t.Errorf("%v: %v", typ, err)
		}
	}

	switch typ.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		checkDecodable(t, typ.Elem())
	case reflect.Struct:
		if err := decodeJSON([]byte("{}"), reflect.New(typ).Interface()); err != nil {
			t.Errorf("%v: %v", typ, err)
		}
		for field := range typ.Fields() {
			if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name == "" && !field.Anonymous {
				t.Errorf("%v.%s has no name in its tag", typ, field.Name)
			}
			checkDecodable(t, field.Type)
		}
	default:
	}
}
