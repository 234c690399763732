package partitionfile

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// TestCursorAgreesWithBolt makes the same random movements with both cursors, while a tree grows and shrinks.
func TestCursorAgreesWithBolt(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	randomKey := func() string {
		n := random.IntN(1500)
		return fmt.Sprintf("%d%*s", n, n%7*50, "")
	}

	f := newTestFile(t)
	for round, changes := range []int{0, 1, 5, 50, 500, 1000, 1000, 3000, 20_000} {
		var entries []*entry.Entry
		for range changes {
			e := put(1, randomKey(), "")
			if round > 5 {
				e.Kind = entry.Delete
			} else if round > 1 {
				e.Value = []byte(strings.Repeat("v", random.IntN(1<<random.IntN(18))))
			}
			entries = append(entries, e)
		}
		f.flush(entries...)

		err := f.view(ForRequest, func(tx *mappedTx) error {
			ours := tx.requiredCursor(dataBucket)
			bolts := tx.bolt.Bucket(dataBucket).Cursor()
			var at []byte
			for range fullOrShort(5000, 500) {
				key := []byte(randomKey())
				moves := [][2]func() ([]byte, []byte){
					{ours.First, bolts.First},
					{ours.Last, bolts.Last},
					{func() ([]byte, []byte) { return ours.Seek(key) }, func() ([]byte, []byte) { return bolts.Seek(key) }},
				}
				if at != nil {
					moves = append(moves, slices.Repeat([][2]func() ([]byte, []byte){{ours.Next, bolts.Next}, {ours.Prev, bolts.Prev}}, 8)...)
				}

				move := random.IntN(len(moves))
				got, gotValue := moves[move][0]()
				want, wantValue := moves[move][1]()
				if !bytes.Equal(got, want) || !bytes.Equal(gotValue, wantValue) {
					return fmt.Errorf("movement %d from %q: got %q, want %q", move, at, got, want)
				}
				at = got
			}
			return nil
		})
		if err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
	}
}
