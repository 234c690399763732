package bucket

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/partition"
)

func TestBucketsKeepFiles(t *testing.T) {
	service := s3mem.New()
	server := httptest.NewServer(gofakes3.New(service).Server())
	defer server.Close()
	if err := service.CreateBucket("shop"); err != nil {
		t.Fatal(err)
	}

	query := "?region=here&endpoint=" + server.URL
	for _, url := range []string{filepath.Join(t.TempDir(), "new", "directory"), "s3://shop" + query, "s3://shop/a/b/" + query} {
		b, err := Open(url)
		if err != nil {
			t.Fatal(err)
		}
		ctx := t.Context()
		if files, err := b.List(ctx, "objects/"); err != nil || len(files) > 0 {
			t.Errorf("%s has %v, %v at first", url, files, err)
		}

		err = errors.Join(b.Put(ctx, "objects/a", []byte("old")), b.Put(ctx, "objects/a", []byte("0123456789")), b.Put(ctx, "objects/empty", nil),
			b.Put(ctx, "backups/other", nil), b.Put(ctx, "objects/gone", nil), b.Delete(ctx, "objects/gone"), b.Delete(ctx, "objects/gone"))
		if err != nil {
			t.Fatal(err)
		}

		files, err := b.List(ctx, "objects/")
		if err != nil || len(files) != 2 {
			t.Fatalf("%s has %v, %v; want a and empty", url, files, err)
		}
		if got := files["objects/a"].Size; got != 10 {
			t.Errorf("%s: a has %d bytes, want 10", url, got)
		}
		if files["objects/a"].Modified.IsZero() {
			t.Errorf("%s: a has no modification time", url)
		}

		if part, err := b.Get(ctx, "objects/a", 2, 3); err != nil || string(part) != "234" {
			t.Errorf("%s: read %q, %v", url, part, err)
		}
		for offset, name := range map[int64]string{8: "objects/a", 20: "objects/a", 0: "objects/gone"} {
			if _, err := b.Get(ctx, name, offset, 3); !errors.Is(err, map[bool]error{true: fs.ErrNotExist, false: io.ErrUnexpectedEOF}[offset == 0]) {
				t.Errorf("%s: read %s at %d: %v", url, name, offset, err)
			}
		}
		checkNestedFiles(t, b)
	}

	b, _ := Open("s3://missing" + query)
	if _, err := b.List(t.Context(), "objects/"); err == nil {
		t.Error("a missing bucket looks empty")
	}
}

func checkNestedFiles(t *testing.T, b backup.Bucket) {
	t.Helper()
	names := []string{"changes/a/1/x", "changes/a/1/y", "changes/a/2/x", "changes/a/3/x"}
	for _, name := range names {
		b.Put(t.Context(), name, []byte("data"))
	}
	for after, want := range map[string][]string{"": names[:2], names[0]: names[1:3], "changes/a/3": names[3:], names[3]: nil} {
		got, err := b.ListAfter(t.Context(), "changes/a/", after, 2)
		if err != nil || !slices.EqualFunc(got, want, func(f backup.NamedFile, name string) bool { return f.Name == name && f.Size == 4 }) {
			t.Errorf("after %q: got %v, %v; want %v", after, got, err, want)
		}
	}

	for prefix, want := range map[string]int{"changes/a": 4, "changes/b": 0, "changes/a/1": 2, "changes/a/1/y": 1} {
		if got, err := b.ListAfter(t.Context(), prefix, "", 5); err != nil || len(got) != want {
			t.Errorf("with the prefix %q: got %v, %v; want %d files", prefix, got, err, want)
		}
	}

	for i, name := range names {
		b.Delete(t.Context(), name)
		if got, err := b.List(t.Context(), "changes/"); err != nil || len(got) != min(1, len(names)-1-i) {
			t.Errorf("without %s: got the directories %v, %v", name, got, err)
		}
	}
}

func TestWrongURLsAreRejected(t *testing.T) {
	t.Parallel()
	for _, url := range []string{
		"", "gs://a", "s3:/a", "s3://", "s3://id:secret@a", "s3://a?secret=1",
		"s3://a?endpoint=host:9000", "s3://a?endpoint=http://host/path",
		"s3://a/b#c", "s3://a?region=b&region=c", "s3://a?endpoint=http://b&endpoint=http://c",
		"s3://a?endpoint=http://b?region=c", "s3://a?endpoint=http://id:secret@b"} {
		if _, err := Open(url); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %v, want an error without the secret", url, err)
		}
	}
}

func TestWritersOfOneNameDoNotMix(t *testing.T) {
	t.Parallel()
	const size = 1 << 16
	d := directory(t.TempDir())
	var writers sync.WaitGroup
	for _, letter := range []string{"a", "b", "c", "d"} {
		writers.Go(func() {
			for range 10 {
				errPut := d.Put(t.Context(), "backups/a", []byte(strings.Repeat(letter, size)))
				data, err := d.Get(t.Context(), "backups/a", 0, size)
				if err = errors.Join(errPut, err); err != nil || strings.Count(string(data), string(data[:1])) != size {
					t.Errorf("the file is not one writer's: %v", err)
				}
			}
		})
	}
	writers.Wait()
}

// hanging is a directory that lists its mark, stores the pending file of a backup, and then hangs until the channel is closed.
type hanging struct {
	backup.Bucket
	end   chan struct{}
	calls atomic.Int32
}

func (h *hanging) call() error {
	if h.calls.Add(1) > 2 {
		<-h.end
	}
	return nil
}

func (h *hanging) Put(context.Context, string, []byte) error { return h.call() }
func (h *hanging) Delete(context.Context, string) error      { return h.call() }

func (h *hanging) List(context.Context, string) (map[string]backup.File, error) {
	return map[string]backup.File{"backups/.repository": {}}, h.call()
}

type idleNode struct {
	backup.Node
	failure *string
}

func (idleNode) Map() *partition.Map {
	return &partition.Map{
		Settings:   partition.Settings{Backup: partition.BackupSchedule{URL: "/mnt", Every: 3600}},
		Partitions: []partition.Configuration{{Replicas: []partition.Replica{{Node: "n1"}}}},
	}
}

func (n idleNode) RecordBackup(_ context.Context, r partition.BackupReport) bool {
	*n.failure = r.Failure
	return true
}

func (idleNode) Now() time.Time { return time.Now() }

func (idleNode) Self() partition.NodeID                           { return "n1" }
func (idleNode) Describe(context.Context) (backup.Cluster, error) { return backup.Cluster{}, nil }

func TestHungDirectoryFailsBackupAndLetsNodeStop(t *testing.T) {
	t.Parallel()
	if b, _ := Open("directory"); reflect.TypeOf(b) != reflect.TypeFor[detached]() {
		t.Errorf("a directory is a %T", b)
	}

	for _, stopAfter := range []time.Duration{2 * time.Minute, attemptTimeout + 3*time.Second, 2 * time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			h := &hanging{end: make(chan struct{})}
			defer close(h.end)
			var failure string
			open := func(url string) (backup.Repository, error) {
				return backup.Repository{Bucket: detach(h, url, attemptTimeout)}, nil
			}
			s := backup.NewScheduler(open, idleNode{failure: &failure}, slog.New(slog.DiscardHandler), metrics.NewRegistry(nil))

			ctx, cancel := context.WithTimeout(t.Context(), stopAfter)
			defer cancel()
			began := time.Now()
			s.Run(ctx)
			if late := time.Since(began) - stopAfter; late > 3*time.Second || h.calls.Load() > 2+maxCalls {
				t.Errorf("the scheduler has stopped %v late, after %d calls", late, h.calls.Load())
			}
			if stopAfter > time.Hour && !strings.Contains(failure, "/mnt: the file system does not respond") {
				t.Errorf("the failure is %q", failure)
			}
		})
	}
}
