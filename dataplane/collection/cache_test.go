package collection

import (
	"bytes"
	"fmt"
	"hash/maphash"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"weak"
)

var cachedKey = []byte("key")

// largeJSON returns a collection that a cache accepts. Its names contain an escape, so Decode has to copy them.
func largeJSON(t *testing.T, typ Type) []byte {
	t.Helper()
	c := New(typ)
	for i := range 200 {
		put(c, fmt.Append(nil, `"name `, i))
	}
	return mustEncode(t, c)
}

// put adds or replaces an element in a collection of any type.
func put(c *Collection, name []byte) {
	switch c.Type() {
	case Hash:
		c.SetField(name, fmt.Append(nil, c.Len()))
	case List:
		c.Insert(0, name)
	case Set:
		c.Add(name)
	case SortedSet:
		c.SetScore(name, float64(c.Len()))
	}
}

func mustDecode(t *testing.T, cache *Cache, key []byte, typ Type, data []byte) *Collection {
	t.Helper()
	c, err := cache.Decode(key, typ, data)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// keepCaches stops the garbage collector, which empties caches. A test that calls it cannot be parallel.
func keepCaches(t *testing.T) {
	t.Helper()
	percent := debug.SetGCPercent(-1)
	t.Cleanup(func() { debug.SetGCPercent(percent) })
}

func sharesElements(a, b *Collection) bool { return &a.elements[0] == &b.elements[0] }

func TestCacheReusesOnlyTheSameValueOfTheSameKey(t *testing.T) {
	keepCaches(t)
	data := largeJSON(t, Set)
	slotOf := func(key []byte) uint64 { return maphash.Bytes(seed, key) % cacheSlots }
	neighbor := []byte("0")
	for i := 1; slotOf(neighbor) != slotOf(cachedKey); i++ {
		neighbor = fmt.Append(nil, i)
	}

	for name, second := range map[string]struct {
		key      []byte
		typ      Type
		data     []byte
		isReused bool
	}{
		"an equal value":           {cachedKey, Set, bytes.Clone(data), true},
		"a value of the same size": {cachedKey, Set, bytes.Replace(data, []byte("name"), []byte("nome"), 1), false},
		"another type":             {cachedKey, List, data, false},
		"another key of the slot":  {neighbor, Set, data, false},
	} {
		var cache Cache
		first := mustDecode(t, &cache, cachedKey, Set, data)
		got := mustDecode(t, &cache, second.key, second.typ, second.data)

		if sharesElements(first, got) != second.isReused {
			t.Errorf("%s: got the same elements: %v, want %v", name, !second.isReused, second.isReused)
		}
		if want, _ := decodeSlowly(second.typ, second.data); !slices.Equal(itemsOf(got), want) {
			t.Errorf("%s: got the items %v, want %v", name, itemsOf(got), want)
		}
		if &got.decoded[0] != &second.data[0] {
			t.Errorf("%s: the collection retains the JSON of an earlier caller, want its own", name)
		}
	}
}

func TestChangesDoNotReachTheCache(t *testing.T) {
	keepCaches(t)
	changes := map[string]func(*Collection){
		"add":       func(c *Collection) { put(c, []byte("new")) },
		"add other": func(c *Collection) { put(c, []byte("other")) },
		"replace":   func(c *Collection) { put(c, []byte(`"name 7`)) },
		"Delete":    func(c *Collection) { c.Delete(1, 3) },
		"DeleteAt":  func(c *Collection) { c.DeleteAt(5, 2) },
	}

	for typ := range Type(len(types)) {
		var cache Cache
		data := largeJSON(t, typ)
		reader := mustDecode(t, &cache, cachedKey, typ, data)
		before := itemsOf(reader)

		// All collections change before any is encoded, so that one would overwrite what another has added.
		changed := map[string]*Collection{}
		var writers sync.WaitGroup
		for name, change := range changes {
			c := mustDecode(t, &cache, cachedKey, typ, data)
			changed[name] = c
			writers.Go(func() { change(c) })
		}
		writers.Wait()

		for name, change := range changes {
			private := mustDecode(t, new(Cache), cachedKey, typ, data)
			change(private)
			if got, want := mustEncode(t, changed[name]), mustEncode(t, private); !bytes.Equal(got, want) {
				t.Errorf("%v, %s: got %s, want %s", typ, name, got, want)
			}
		}
		if got := itemsOf(reader); !slices.Equal(got, before) {
			t.Errorf("%v: a reader got the items %v, want %v", typ, got, before)
		}
		if _, ok := reader.Find([]byte("new")); ok {
			t.Errorf("%v: a reader found a name that another caller has added", typ)
		}
	}
}

func TestCacheKeepsNothingInMemory(t *testing.T) {
	t.Parallel()
	cache := new(Cache)
	data := largeJSON(t, Hash)
	json := weak.Make(&data[0])
	elements := weak.Make(&mustDecode(t, cache, cachedKey, Hash, data).elements[0])

	runtime.GC()
	if json.Value() != nil || elements.Value() != nil {
		t.Error("a collection that only the cache refers to has survived a garbage collection")
	}
	runtime.KeepAlive(cache)
}
