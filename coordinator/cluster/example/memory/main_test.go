package main

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
)

func TestStorage(t *testing.T) {
	t.Parallel()
	if err := coordinatortest.TestStorage(&storage{}, nil); err != nil {
		t.Fatal(err)
	}
}

func TestPageShowsThisServer(t *testing.T) {
	t.Parallel()
	source, errSource := os.ReadFile("main.go")
	page, errPage := os.ReadFile("../../../../docs/use/library.md")
	if err := errors.Join(errSource, errPage); err != nil {
		t.Fatal(err)
	}
	if lines := bytes.Count(source, []byte("\n")); lines > 120 || !bytes.Contains(page, source) {
		t.Errorf("main.go has %d lines; want at most 120, and the same text in docs/use/library.md", lines)
	}
}

// buggyStorage has one common mistake.
type buggyStorage struct {
	storage
	bug string
}

func (s *buggyStorage) Get(partition, key string) ([]byte, bool, error) {
	value, found, err := s.storage.Get(partition, key)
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
			c.Value = append(s.values(partition)[c.Key][:0], c.Value...)
		case "nothing is deleted":
			c.Deleted = false
		}
	}
	return s.storage.Apply(partition, changes)
}

func (s *buggyStorage) Scan(partition, from string, yield func(string, []byte) bool) error {
	count := 0
	return s.storage.Scan(partition, from, func(key string, value []byte) bool {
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
		s.storage.Drop(partition + "0")
	}
	return s.storage.Drop(partition)
}

func TestConformanceTestFindsBugs(t *testing.T) {
	t.Parallel()
	for _, bug := range []string{
		"an empty value is absent", "keys are text", "large values are cut", "buffers are reused", "nothing is deleted",
		"a scan skips its start", "a scan has a limit", "a scan does not stop", "a drop matches a prefix",
	} {
		if coordinatortest.TestStorage(&buggyStorage{bug: bug}, nil) == nil {
			t.Errorf("%s: got no error", bug)
		}
	}
	if coordinatortest.TestStorage(&storage{}, func() (cluster.Storage, error) { return &storage{}, nil }) == nil {
		t.Error("a restart loses the data: got no error")
	}
}
