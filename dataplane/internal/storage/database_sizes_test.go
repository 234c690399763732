package storage

import (
	"fmt"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition/database"
)

func TestDatabaseSizes(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	p := f.CreatePartition(1, lineage)
	sequence := uint64(0)
	write := func(change func(uint64, string) *entry.Entry, keys ...string) {
		var entries []*entry.Entry
		for _, key := range keys {
			sequence++
			entries = append(entries, change(sequence, key))
		}
		p.Apply(entries)
	}
	create := func(sequence uint64, key string) *entry.Entry { return put(sequence, key, "") }
	replace := func(sequence uint64, key string) *entry.Entry { return overwrite(sequence, key, "") }

	const one, two = ".holdfast/db/1/", ".holdfast/db/2/"
	for i := range keysPerCount {
		write(create, fmt.Sprint(one, i))
	}
	write(create, "a", database.ReservedEnd, database.Reserved+"none", two+"a", two+"b")

	if _, err := p.CountDatabases(ForList); err != nil {
		t.Fatal(err)
	}
	if _, ok := p.DatabaseSizes(); ok {
		t.Error("the sizes are known after one step of two")
	}
	write(remove, one+"0", two+"a") // only the first key is in the counted range

	p.databaseKeys.isScanning = true // the second step runs in parts
	write(create, two+"before the scan")
	found, err := p.scanReserved(ForList, p.databaseKeys.next)
	if err != nil {
		t.Fatal(err)
	}
	write(create, two+"after the scan", one+"after the scan", two+"c")
	write(remove, two+"b")
	p.databaseKeys.extend(&found, p.databaseKeys.missed)

	write(create, "b", ".holdfast/db/15/a")
	write(replace, "b", two+"c")
	want := database.Sizes{0: 3, 1: keysPerCount, 2: 3, 15: 1}
	if got, ok := p.DatabaseSizes(); !ok || got != want {
		t.Errorf("got %v, %t, want %v", got, ok, want)
	}
}
