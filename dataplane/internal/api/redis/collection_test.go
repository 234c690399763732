package redis

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

func FuzzCollection(f *testing.F) {
	for _, seed := range []string{``, `[]`, ` {"a" : "\"\\", "\u0062":"base64:/w=="} `, `["base64:?",""]`, `[["a"]]`, `{"a":1}`, `["a"`, `"a"`, "\xff\x00", "a\r\n\t", "base64:YQ=="} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		data = data[:min(len(data), 10_000)]
		for _, kind := range []*collectionType{&hashType, &listType} {
			v := &value{exists: true, data: data, format: kind.format}
			want, err := kind.decode(v)
			if err == nil && json.Unmarshal(data, new([]string)) != nil && json.Unmarshal(data, new(map[string]string)) != nil {
				t.Fatalf("%q was accepted", data)
			}
			want = append(want, element{}, element{data: data})
			noError(t, kind.store(v, want, maxCollectionBytes))
			got, err := kind.decode(v)
			if err != nil || !slices.EqualFunc(got, want, func(a, b element) bool { return bytes.Equal(a.bytes(), b.bytes()) }) {
				t.Fatalf("%q became %q: %v", data, v.data, err)
			}
		}
	})
}

func TestCollectionsHaveLimits(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		c := n.dial(PlainPort)
		c.run("RPUSH {a}2" + strings.Repeat(" x", maxElements) + ` -> :16384
			LPUSH {a}2 x      -> -UNSUPPORTED a list may have 16384 elements and 1048576 bytes...
			RPUSH a x            -> :1
			MULTI                -> +OK
			RPOPLPUSH a {a}2  -> +QUEUED
			EXEC                 -> -UNSUPPORTED a list may have...
			LLEN a               -> :1
			HSET h ` + strings.Repeat("f", maxCollectionBytes-len(`{"":"v"}`)) + ` v -> :1
			HSET h "" ""         -> -UNSUPPORTED a hash may have...
			HSCAN h 0 MATCH *` + strings.Repeat("f", 40) + `g -> -UNSUPPORTED the pattern is too long...
			HRANDFIELD h -16384  -> -UNSUPPORTED the values are too large...
			HRANDFIELD h -16385  -> -UNSUPPORTED value is out of range...
			HLEN h               -> :1
			RPUSH b ` + strings.Repeat(`\`, maxCollectionBytes/2) + ` -> -UNSUPPORTED a list may have...
			EXISTS b             -> :0`)
		c.run("MULTI -> +OK\n" + strings.Repeat("RPOPLPUSH {h}2 h -> +QUEUED\n", 33) + "EXEC -> -UNSUPPORTED the values are too large...")
	})
}

func TestLocalGetChecksType(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.dial(PlainPort).run("HSET local f v -> :1\n GET local -> -WRONGTYPE ...")
	})
}
