package collection

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
	"unsafe"
)

// item is an element in plain form.
type item struct {
	name, value string
	score       float64
}

func compareItems(a, b item) int {
	return cmp.Or(cmp.Compare(a.score, b.score), cmp.Compare(a.name, b.name))
}

func itemsOf(c *Collection) []item {
	items := make([]item, c.Len())
	for i := range items {
		if c.typ != List {
			items[i].name = string(c.Name(i))
		}
		if c.typ == Hash || c.typ == List {
			items[i].value = string(c.Value(i))
		}
		if c.typ == SortedSet {
			items[i].score = c.Score(i)
		}
	}
	return items
}

// decodeSlowly is Decode with encoding/json.
func decodeSlowly(t Type, data []byte) (items []item, ok bool) {
	if !json.Valid(data) || !utf8.Valid(data) {
		return nil, false
	}
	in := json.NewDecoder(bytes.NewReader(data))
	if open, _ := in.Token(); open != json.Delim(types[t].open) {
		return nil, false
	}

	ok = true
	next := func() string {
		token, _ := in.Token()
		text, isString := token.(string)
		ok = ok && isString
		return text
	}
	raw := func(text string) string {
		encoded, isBinary := strings.CutPrefix(text, binaryPrefix)
		if data, err := base64.StdEncoding.DecodeString(encoded); isBinary && err == nil {
			return string(data)
		}
		return text
	}

	seen := map[string]bool{}
	for ok && in.More() {
		var it item
		if t != List {
			it.name = raw(next())
			ok = ok && !seen[it.name]
			seen[it.name] = true
		}
		if t == Hash || t == List {
			it.value = raw(next())
		}
		if t == SortedSet {
			score, isScore := ParseScore([]byte(next()))
			it.score = score
			ok = ok && isScore
		}
		items = append(items, it)
	}

	if t == SortedSet {
		slices.SortFunc(items, compareItems)
	}
	return items, ok
}

func mustEncode(t *testing.T, c *Collection) []byte {
	t.Helper()
	data, err := c.Encode(MaxBytes)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func FuzzDecode(f *testing.F) {
	for _, seed := range []string{
		``, `[]`, `{ }`, `[,]`, `["a",]`, `["a",,"b"]`, `[["a"]]`, `["a"`, `["a"]]`, `["a" "b"]`, `"a"`, `{"a"}`, `{"a":1}`, `{"a"::"1"}`, `["a":"1"]`,
		` {"a" : "\"\\", "\u0062":"base64:/w=="} `, `["base64:?",""]`, `["\ud83d\ude00\/\b\f","\ud800"]`,
		`["\u12"]`, `["\x"]`, `["a\`, "[\"12345678\n12345678\"]",
		`["a","\u0061"]`, `["a","base64:YQ=="]`, `["base64:YR==","base64:Y\nQ=="]`, `{"a":"1","a":"2"}`, `{"":"","base64:":""}`,
		`{"b":"2","c":"-inf","base64:AA==":"2","a":"\u0032"}`, `{"a":"nan"}`, `{"a":"1e999"}`,
		`{"a":"-0","b":"0"}`, "\xff\x00", "[\"\xff\"]", "a\r\n\t", "base64:YQ==",
	} {
		f.Add([]byte(seed))
	}

	f.Fuzz(func(t *testing.T, data []byte) {
		data = slices.Clip(data[:min(len(data), 10_000)])
		for typ := range Type(len(types)) {
			want, isValid := decodeSlowly(typ, data)
			c, err := Decode(typ, data)
			if (err == nil) != isValid || (isValid && !slices.Equal(itemsOf(c), want)) {
				t.Fatalf("%v %q: got the error %v, want %v, valid: %v", typ, data, err, want, isValid)
			}

			if !isValid {
				c = New(typ)
			}
			switch typ {
			case Hash:
				c.SetField(data, data)
			case List:
				c.Insert(c.Len()/2, data, nil)
			case Set:
				c.Add(data)
			case SortedSet:
				c.SetScore(data, 2)
			}

			encoded := mustEncode(t, c)
			got, isValid := decodeSlowly(typ, encoded)
			hasData := slices.ContainsFunc(got, func(it item) bool { return it.name == string(data) || it.value == string(data) })
			if !isValid {
				t.Fatalf("%v %q became %q, which is invalid", typ, data, encoded)
			}
			if !hasData {
				t.Fatalf("%v %q became %q, which lacks the new item", typ, data, encoded)
			}
			if want := itemsOf(c); !slices.Equal(got, want) {
				t.Fatalf("%v %q became %q: got the items %v, want %v", typ, data, encoded, got, want)
			}
		}
	})
}

// The values of a release stay readable, and applications parse them.
func TestEncodingIsFixed(t *testing.T) {
	t.Parallel()
	hash := New(Hash)
	list := New(List)
	set := New(Set)
	sorted := New(SortedSet)
	for i, text := range []string{"<ü/\"\\\n>", "\xff", "base64:"} {
		hash.SetField([]byte(text), []byte{'a' + byte(i)})
		list.Insert(0, []byte(text))
		set.Add([]byte(text))
		sorted.SetScore([]byte(text), []float64{math.Inf(1), math.Copysign(0, -1), 1.5}[i])
	}

	for c, want := range map[*Collection]string{
		hash:   `application/vnd.holdfast.hash+json {"<ü/\"\\\n>":"a","base64:/w==":"b","base64:YmFzZTY0Og==":"c"}`,
		list:   `application/vnd.holdfast.list+json ["base64:YmFzZTY0Og==","base64:/w==","<ü/\"\\\n>"]`,
		set:    `application/vnd.holdfast.set+json ["<ü/\"\\\n>","base64:/w==","base64:YmFzZTY0Og=="]`,
		sorted: `application/vnd.holdfast.zset+json {"base64:/w==":"0","base64:YmFzZTY0Og==":"1.5","<ü/\"\\\n>":"inf"}`,
	} {
		if got := c.Type().ContentType() + " " + string(mustEncode(t, c)); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestSortedSetAgainstMap(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	model := map[string]item{}
	c := New(SortedSet)

	for range 500 {
		for range random.IntN(12) {
			it := item{name: strings.Repeat(string(rune(random.IntN(40))), random.IntN(3)), score: float64(random.IntN(5))}
			i, isMember := c.Find([]byte(it.name))
			if _, want := model[it.name]; isMember != want {
				t.Fatalf("Find(%q) returned %v", it.name, isMember)
			}
			if isMember && random.IntN(2) == 0 {
				c.DeleteAt(i, i)
				delete(model, it.name)
			} else {
				c.SetScore([]byte(it.name), it.score)
				model[it.name] = it
			}
		}

		data := mustEncode(t, c)
		if want := slices.SortedFunc(maps.Values(model), compareItems); !slices.Equal(itemsOf(c), want) {
			t.Fatalf("got %s, want %v", data, want)
		}
		c, _ = Decode(SortedSet, data)
	}
}

func TestSizeIsLimited(t *testing.T) {
	t.Parallel()
	c := New(Set)
	c.Add(bytes.Repeat([]byte{'x'}, MaxBytes-len(`[""]`)))
	data := mustEncode(t, c)

	_, overLowerLimit := c.Encode(MaxBytes - 1)
	_, decoding := Decode(Set, append(data, ' '))
	c.Add(nil)
	_, overMaxBytes := c.Encode(2 * MaxBytes)
	for i, err := range []error{overLowerLimit, decoding, overMaxBytes} {
		if _, ok := errors.AsType[*TooLargeError](err); !ok {
			t.Errorf("case %d: got %v, want a TooLargeError", i, err)
		}
	}

	if got := DecodedSize(List, []byte(`["",""]`)); got != 2*int(unsafe.Sizeof(element{})) {
		t.Errorf("got %d bytes for two elements", got)
	}
}

// The expected texts are those of Valkey 9.1.
func TestScores(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"007": "7", "+1": "1", ".5": "0.5", "5.": "5", "-0": "-0", "0e9": "0", "Infinity": "inf", "-INF": "-inf", "0.1": "0.1",
		"1e18": "1000000000000000000", "1e19": "1e+19", "4611686018427387904": "4611686018427387904", "4611686018427388928": "4611686018427389000",
		"9007199254740993": "9007199254740992", "123456789012345678901": "123456789012345680000", "1234567890123456789012345": "1.2345678901234568e+24",
		"1e-6": "0.000001", "1e-7": "1e-7", "1.5e-6": "1.5e-6", "5e-324": "5e-324", "0.00012345678901234": "1.2345678901234e-4",
		"1234567.1234567": "1.2345671234567e+6", "1234567890123456.5": "1234567890123456.5",
		"": "", " 1": "", "1 ": "", "1e": "", "nan": "", "1e400": "", "1e-400": "", "0x1p3": "", "1_0": "",
	} {
		got := ""
		if score, ok := ParseScore([]byte(text)); ok {
			got = string(AppendScore(nil, score))
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func BenchmarkSetScore(b *testing.B) {
	for _, members := range []int{10, 100, 1000, 10_000} {
		b.Run(fmt.Sprint(members), func(b *testing.B) {
			c := New(SortedSet)
			for i := range members {
				c.SetScore(fmt.Append(nil, "request-", i), 1.7e15+float64(i))
			}
			data, _ := c.Encode(MaxBytes)

			b.SetBytes(int64(len(data)))
			b.ReportAllocs()
			for b.Loop() {
				c, err := Decode(SortedSet, data)
				if err != nil {
					b.Fatal(err)
				}
				c.SetScore([]byte("request-5"), 1)
				c.Encode(MaxBytes)
			}
		})
	}
}
