package partitionfile

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

const documents, documentSize = 24, 512 << 10

// documentFile has a few large values with small ones between them. So many other keys follow that the average
// item is small.
func documentFile(t *testing.T) *testFile {
	t.Helper()
	entries := puts(1, 20_000, 1)
	body := strings.Repeat("x", documentSize)
	for i := range documents {
		entries = append(entries, put(1, fmt.Sprintf("doc/%02d/a", i), body))
		for j := range 3 {
			entries = append(entries, put(1, fmt.Sprintf("doc/%02d/b%d", i, j), "v"))
		}
	}
	return newTestFile(t, entries...)
}

func smallChanges(kind entry.Kind, suffix string) (changes []*entry.Entry) {
	for i := range documents {
		e := put(uint64(2+i), fmt.Sprintf("doc/%02d/%s", i, suffix), "")
		e.Kind = kind
		changes = append(changes, e)
	}
	return changes
}

// wantSmallCommits checks that a function, which makes bbolt copy all documents, needs a commit for every six.
func wantSmallCommits(t *testing.T, f *File, write func() error) {
	t.Helper()
	first := f.committedTx.Load()
	if err := write(); err != nil {
		t.Fatal(err)
	}
	if commits := f.committedTx.Load() - first; commits < documents/6 {
		t.Errorf("%s: got %d commits, want at least %d", f.path, commits, documents/6)
	}
}

func TestSmallChangesBesideLargeValuesTakeSmallCommits(t *testing.T) {
	t.Parallel()
	for name, changes := range map[string][]*entry.Entry{
		"puts in the leaves of large values":         smallChanges(entry.Put, "a2"),
		"deletes that merge their leaves with those": smallChanges(entry.Delete, "b2"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := documentFile(t)
			c, err := f.BeginCompaction(f.path+".new", minMapSize, unpaced())
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = c.Abort() }()
			if err := c.Copy(func(int64) error { return nil }); err != nil {
				t.Fatal(err)
			}

			before := f.FlushedBytes()
			f.next.Entries = changes
			f.next.Meta.Applied = changes[len(changes)-1].Position
			wantSmallCommits(t, f.File, func() error {
				_, err := f.Write(&f.next, 2*documentSize)
				return err
			})
			if copied := f.FlushedBytes() - before; copied < (documents-2)*documentSize {
				t.Fatalf("the flush copied only %d bytes, so the test proves nothing", copied)
			}
			wantSmallCommits(t, c.target.file, c.catchUp)
		})
	}
}

func TestLargePagesWaitForMemory(t *testing.T) {
	t.Parallel()
	scrub := func(skipsSweep bool) func(*testFile, *Pacer) error {
		return func(f *testFile, p *Pacer) error {
			s, err := f.BeginScrub(1, 1, p.Memory)
			if err != nil {
				return err
			}
			defer s.Close()
			s.scan.sweep.isDone = skipsSweep
			for done := false; !done && err == nil; {
				_, done, err = s.Step(128 << 10)
			}
			return err
		}
	}

	for name, work := range map[string]func(*testFile, *Pacer) error{
		"sweep of a scrub": scrub(false),
		"walk of a scrub":  scrub(true),
		"flush": func(f *testFile, p *Pacer) error {
			f.next.Memory = p.Memory
			return f.tryFlush(put(2, "small", "v"))
		},
		"compaction": func(f *testFile, p *Pacer) error {
			c, err := f.BeginCompaction(f.path+".new", minMapSize, p)
			if err != nil {
				return err
			}
			defer func() { _ = c.Abort() }()
			return c.copyBatch()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const size = 2 * maxKeptBuffer
				f := newTestFile(t, put(1, "large", strings.Repeat("x", size)))
				pacer := unpaced()
				pacer.Memory = NewPageMemory(size)
				other := reservation{memory: pacer.Memory}
				other.grow(1)

				ended := make(chan error, 1)
				go func() { ended <- work(f, pacer) }()
				synctest.Wait()
				if len(ended) > 0 {
					t.Error("it did not wait for memory")
				}

				other.release()
				if err := <-ended; err != nil {
					t.Error(err)
				}
				other.grow(size) // this deadlocks unless all memory is free again
			})
		})
	}
}
