package mapjson

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
)

// FuzzKeyInJSON checks that a key survives JSON byte for byte, in exactly one field.
func FuzzKeyInJSON(f *testing.F) {
	for _, key := range []string{"a", "a/b c", "\xff", "\xff\xfe", "caf\u00e9", "\ufffd", "a\xed\xa0\x80b", "\x00\n\"<&>\u2028", "\xc3"} {
		f.Add([]byte(key))
	}

	f.Fuzz(func(t *testing.T, key []byte) {
		if len(key) == 0 {
			return // keys are never empty
		}

		text, err := json.Marshal(Location{Key: KeyOf(key), Partition: 5})
		if err != nil {
			t.Fatal(err)
		}
		var back Location
		if err := json.Unmarshal(text, &back); err != nil {
			t.Fatalf("decode %s: %v", text, err)
		}

		if string(back.Bytes()) != string(key) {
			t.Fatalf("got the key %q from %s, want %q", back.Bytes(), text, key)
		}
		if back.Partition != 5 {
			t.Fatalf("got partition %d from %s, want 5", back.Partition, text)
		}
		if readable := strings.Contains(string(text), `"key":`); readable == strings.Contains(string(text), `"key_base64":`) {
			t.Fatalf("got %s for %q, want exactly one key field", text, key)
		}
	})
}

func TestSeconds(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]time.Duration{
		"0": 0, "12.345": 12345 * time.Millisecond, "0.001": time.Millisecond,
		"315360000": 87600 * time.Hour, "0.29": 290 * time.Millisecond, "1.632": 1632 * time.Millisecond,
	} {
		var got Seconds
		if err := json.Unmarshal([]byte(text), &got); err != nil || time.Duration(got) != want {
			t.Errorf("%s: got %v, %v, want %v", text, time.Duration(got), err, want)
		}
		if b, err := json.Marshal(got); err != nil || string(b) != text {
			t.Errorf("%v: got %s, %v, want %s", want, b, err, text)
		}
	}

	for _, text := range []string{`"1"`, "1e30", "-1", "x"} {
		if err := json.Unmarshal([]byte(text), new(Seconds)); err == nil {
			t.Errorf("%s: got no error", text)
		}
	}
}
