package storage

import (
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition/database"
)

// The count begins at any moment, and follows random writes through flushes and restarts.
func TestExpiringSizes(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	p := f.CreatePartition(1, lineage)
	random := rand.New(rand.NewPCG(1, 2))
	values := map[string]*entry.Entry{}
	sequence := uint64(0)

	write := func() {
		sequence++
		key := []string{"", ".holdfast/db/1/", database.Reserved}[random.IntN(3)] + strconv.Itoa(random.IntN(4))
		e := put(sequence, key, "")
		e.Expires = entry.LoggedTime(random.IntN(3)) << 40
		if random.IntN(4) == 0 {
			e = remove(sequence, key)
		}
		e.Existed = values[key] != nil && values[key].Kind == entry.Put
		values[key] = e
		f.write(1, p, e)
	}

	check := func() {
		t.Helper()
		var want database.Sizes
		for key, e := range values {
			if n, _, ok := database.Split(key); ok && e.Expires != 0 {
				want[n]++
			}
		}
		if _, err := p.CountDatabases(ForList); err != nil {
			t.Fatal(err)
		}
		_, got, ok, err := p.ExpiringSizes(ForList)
		for !ok && err == nil { // the flusher is counting
			_, got, ok, err = p.ExpiringSizes(ForList)
		}
		if err != nil || got != want {
			t.Fatalf("after entry %d: got %v, %v, want %v", sequence, got, err, want)
		}
	}

	for range 600 {
		switch n := random.IntN(40); {
		case n == 0:
			f.close()
			f = open(t, smallOptions(f.dir))
			r := f.recovered(1)
			p = r.State
			p.Apply(r.Log)
		case n < 4: // the memtable stays immutable
			if b, ok := p.beginFlush(false); ok {
				p.postponeFlush(&b)
			}
		case n < 8:
			if err := f.flush(1, false); err != nil {
				t.Fatal(err)
			}
		case n < 12:
			check()
		default:
			write()
		}
	}
	check()
}
