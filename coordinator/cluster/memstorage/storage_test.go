package memstorage_test

import (
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/cluster/memstorage"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
)

func TestStorage(t *testing.T) {
	t.Parallel()
	if err := coordinatortest.TestStorage(memstorage.New(), nil); err != nil {
		t.Fatal(err)
	}
}

// buggyStorage has one common mistake.
type buggyStorage struct {
	*memstorage.Storage
	bug string
}

func (s *buggyStorage) Get(partition, key string) ([]byte, bool, error) {
	value, found, err := s.Storage.Get(partition, key)
	return value, found && (s.bug != "an empty value is absent" || len(value) > 0), err
}

func (s *buggyStorage) Apply(partition string, changes []cluster.Change) error {
	for i := range changes {
		c := &changes[i]
		switch s.bug {
		case "keys are text":
			c.Key = strings.ToValidUTF8(c.Key, "?")
		case "large values are cut":
			c.Value = c.Value[:min(len(c.Value), 1<<16)]
		case "buffers are reused":
			old, _, _ := s.Get(partition, c.Key)
			c.Value = append(old[:0], c.Value...)
		case "nothing is deleted":
			c.Deleted = false
		}
	}
	return s.Storage.Apply(partition, changes)
}

func (s *buggyStorage) Scan(partition, from string, yield func(string, []byte) bool) error {
	count := 0
	return s.Storage.Scan(partition, from, func(key string, value []byte) bool {
		count++
		switch s.bug {
		case "a scan skips its start":
			return key == from || yield(key, value)
		case "a scan has a limit":
			return yield(key, value) && count < 1000
		}
		return yield(key, value) || s.bug == "a scan does not stop"
	})
}

func (s *buggyStorage) Drop(partition string) error {
	if s.bug == "a drop matches a prefix" {
		s.Storage.Drop(partition + "0")
	}
	return s.Storage.Drop(partition)
}

func TestConformanceTestFindsBugs(t *testing.T) {
	t.Parallel()
	for _, bug := range []string{
		"an empty value is absent", "keys are text", "large values are cut", "buffers are reused", "nothing is deleted",
		"a scan skips its start", "a scan has a limit", "a scan does not stop", "a drop matches a prefix",
	} {
		if coordinatortest.TestStorage(&buggyStorage{memstorage.New(), bug}, nil) == nil {
			t.Errorf("%s: got no error", bug)
		}
	}
	if coordinatortest.TestStorage(memstorage.New(), func() (cluster.Storage, error) { return memstorage.New(), nil }) == nil {
		t.Error("a restart loses the data: got no error")
	}
}
