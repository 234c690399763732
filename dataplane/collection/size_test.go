package collection

import (
	"math"
	"math/rand/v2"
	"testing"
)

func TestMaxSizeFollowsChanges(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	texts := []string{"", "a", "\"\\\n", "\xff", "\x00\x01", "base64:", "a longer täxt with a \t"}
	text := func() []byte { return []byte(texts[random.IntN(len(texts))]) }

	for _, typ := range []Type{Hash, List, Set, SortedSet} {
		c := New(typ)
		for step := range 5000 {
			switch n := c.Len(); {
			case n > 0 && random.IntN(4) == 0:
				c.DeleteAt(random.IntN(n), random.IntN(n))
			case n > 0 && random.IntN(8) == 0:
				c.Delete(random.IntN(n), n)
			case typ == Hash:
				c.SetField(text(), text())
			case typ == List:
				c.Insert(0, text(), text())
			case typ == Set:
				c.Add(text())
			default:
				c.SetScore(text(), -random.Float64()*math.Pow10(random.IntN(40)-10))
			}

			data, err := c.Encode(MaxBytes)
			if err != nil {
				t.Fatalf("%v, step %d: %v", typ, step, err)
			}
			got := c.MaxSize()
			if got < len(data) {
				t.Fatalf("MaxSize = %d, want at least the %d bytes of %s", got, len(data), data)
			}
			if typ != SortedSet && got != len(data) {
				t.Fatalf("MaxSize = %d, want exactly the %d bytes of %s", got, len(data), data)
			}

			if step%10 == 0 {
				if c, err = Decode(typ, data); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}
