package processtest

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
)

// faultyS3 is a service that breaks the connection of the first attempt at each request.
type faultyS3 struct {
	service http.Handler
	seen    sync.Map
	isFull  atomic.Bool
}

func (s *faultyS3) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, isRetry := s.seen.LoadOrStore(r.Method+r.URL.String()+r.Header.Get("Range"), true)
	switch {
	case r.Method == http.MethodPut && r.ContentLength > 0 && s.isFull.Load():
		io.Copy(io.Discard, r.Body) // otherwise the client may see only a broken pipe
		w.WriteHeader(http.StatusInsufficientStorage)
		io.WriteString(w, "<Error><Code>XMinioStorageFull</Code><Message>The storage is full.</Message></Error>")
	case isRetry:
		s.service.ServeHTTP(w, r)
	case r.Method == http.MethodGet:
		whole := httptest.NewRecorder()
		s.service.ServeHTTP(whole, r)
		for name, values := range whole.Header() {
			w.Header()[name] = values
		}
		w.WriteHeader(whole.Code)
		w.Write(whole.Body.Bytes()[:whole.Body.Len()/2])
		http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	default:
		io.CopyN(io.Discard, r.Body, r.ContentLength/2)
		panic(http.ErrAbortHandler)
	}
}

func TestBackupInS3SurvivesBrokenConnections(t *testing.T) {
	t.Parallel()
	objects := s3mem.New()
	must(t, objects.CreateBucket("shop"))
	s3 := &faultyS3{service: gofakes3.New(objects).Server()}
	server := httptest.NewServer(s3)
	defer server.Close()
	url := "s3://shop/nightly?region=here&endpoint=" + server.URL

	old := start(t, cluster.Options{Nodes: 3, Partitions: 8})
	fillForBackup(t, old, backupKeys)
	runBackup(t, nil, 0, "is ready", "init", url)
	s3.isFull.Store(true)
	runBackup(t, old.Nodes, 1, "The storage is full", "create", url, "--name", "a", "--rate", "1GiB")

	s3.isFull.Store(false)
	killAll(t, old.Nodes[0]) // the command's first server
	runBackup(t, old.Nodes, 0, "", "create", url, "--name", "a", "--rate", "1GiB")

	lose(t, old)
	c := start(t, cluster.Options{Nodes: 5, Partitions: 32})
	runBackup(t, c.Nodes, 0, "", "restore", url, "a")
	checkFilled(t, c, "data/", backupKeys)

	runBackup(t, nil, 0, "1 backup deleted", "delete", url, "a")
	if left, err := objects.ListBucket("shop", &gofakes3.Prefix{}, gofakes3.ListBucketPage{}); err != nil || len(left.Contents) != 1 {
		t.Errorf("the bucket has %+v, %v; want only the marker", left, err)
	}
}

func TestBackupOnFullDiskFailsCleanly(t *testing.T) {
	t.Parallel()
	disks := powerfs.MountForTest(t)
	dir := filepath.Join(disks.Dir(), "backups")
	disk := disks.Faults("backups")
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4})
	mustRun(t, c.Nodes, "put", "k", "v")
	runBackup(t, c.Nodes, 0, "", "create", dir, "--name", "small", "--initialized=false")
	fillForBackup(t, c, backupKeys)

	disk.Resize(disk.Used() + 500<<10)
	runBackup(t, c.Nodes, 1, "no space left", "create", dir, "--name", "large", "--rate", "1GiB")
	for _, subdir := range []string{"backups", "objects"} {
		if files, err := os.ReadDir(filepath.Join(dir, subdir)); err != nil || len(files) != 1 || !strings.HasPrefix(files[0].Name(), "small") {
			t.Errorf("%s has %v, %v; want only the file of the first backup", subdir, files, err)
		}
	}
	runBackup(t, nil, 0, "Backup small is intact: 1 key", "verify", dir)

	disk.Resize(powerfs.Unlimited)
	runBackup(t, c.Nodes, 0, "", "create", dir, "--name", "large", "--rate", "1GiB")
	runBackup(t, nil, 0, "Backup large is intact", "verify", dir)
}

// The node starts, serves and stops while its backups fail or hang.
func TestBrokenBackupURLStopsNoNode(t *testing.T) {
	t.Parallel()
	var hanging atomic.Int32
	silent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		hanging.Add(1)
		<-r.Context().Done()
	}))
	t.Cleanup(silent.Close)

	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4})
	n := c.Nodes[0]
	restart := func(value string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		must(t, n.Terminate(ctx), n.Start())
		waitUntilReady(t, n)
		writeAndRead(t, c, value)
	}

	runBackup(t, c.Nodes, 0, "", "schedule", "set", "s3://shop?region=here&endpoint="+silent.URL)
	waitUntil(t, time.Minute, "a request hangs", func() error {
		if hanging.Load() == 0 {
			return errors.New("the service has no request")
		}
		return nil
	})
	restart("hanging")

	missing := filepath.Join(t.TempDir(), "missing")
	runBackup(t, c.Nodes, 0, "", "schedule", "set", missing)
	waitForExitCode(t, c.Nodes, 6, []string{"no initialized repository"}, "status")
	restart("missing")
	if _, err := os.Stat(missing); err == nil {
		t.Error("the node has created the missing directory")
	}
}
