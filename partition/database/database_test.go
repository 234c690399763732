package database

import (
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

func TestSplit(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		key  string
		n    Number
		name string // a key of no database has no name
	}{
		{"a", 0, "a"},
		{"redis-db/1/a", 0, "redis-db/1/a"},
		{".holdfast/db", 0, ".holdfast/db"},
		{".holdfast/db/1/a", 1, "a"},
		{".holdfast/db/15/a", 15, "a"},
		{".holdfast/db/1/.holdfast/db/2/a", 1, ".holdfast/db/2/a"},
		{key: ".holdfast/db/"},
		{key: ".holdfast/db/1"},
		{key: ".holdfast/db/0/a"},
		{key: ".holdfast/db/01/a"},
		{key: ".holdfast/db/16/a"},
	} {
		n, name, ok := Split(c.key)
		if ok != (c.name != "") || (ok && (n != c.n || name != c.name)) {
			t.Errorf("Split(%q): got %d, %q, %t, want %d, %q", c.key, n, name, ok, c.n, c.name)
		}
		if got := c.n.Key([]byte(c.name)); ok && string(got) != c.key {
			t.Errorf("Key(%q) of database %d: got %q, want %q", c.name, c.n, got, c.key)
		}
	}
}

func TestKeyKeepsHashTag(t *testing.T) {
	t.Parallel()
	for n := range Number(Count) {
		if got := partition.HashTag(n.Key([]byte("a{tag}b"))); string(got) != "tag" {
			t.Errorf("database %d: got the hash tag %q, want tag", n, got)
		}
	}
}
