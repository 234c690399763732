package main

import (
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
)

func TestStorage(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s, err := openStorage(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { s.db.Close() }()
	reopen := func() (cluster.Storage, error) {
		s.db.Close()
		s, err = openStorage(dir)
		return s, err
	}
	if err := coordinatortest.TestStorage(s, reopen); err != nil {
		t.Fatal(err)
	}
}
