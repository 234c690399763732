package boltstorage_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/cluster/boltstorage"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
)

func TestStorage(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "does", "not", "exist")
	s, err := boltstorage.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { s.Close() }()

	reopen := func() (cluster.Storage, error) {
		s.Close()
		s, err = boltstorage.Open(dir)
		return s, err
	}
	if err := coordinatortest.TestStorage(s, reopen); err != nil {
		t.Fatal(err)
	}
}

func TestDirectoryInUseIsRejected(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s, err := boltstorage.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	const want = "no other process may use"
	if _, err := boltstorage.Open(dir); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error with %q", err, want)
	}
}
