//go:build linux

package powerfs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/transport/wait"
)

// waitForOperation waits until an operation of a process is held or delayed.
func waitForOperation(t *testing.T, d *Faults) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must(t, wait.Until(ctx, "an operation waits", func(context.Context) error {
		if n := d.Waiting(); n != 1 {
			return fmt.Errorf("%d operations wait", n)
		}
		return nil
	}))
}

// startHeldSync starts a sync that waits until release is called.
func startHeldSync(t *testing.T, f *FS, p string) (open *os.File, result chan error, release func()) {
	t.Helper()
	must(t, put(p+"/file", "old"), syncDir(p))
	open, err := os.OpenFile(p+"/file", os.O_RDWR, 0)
	must(t, err)
	_, err = open.WriteAt([]byte("new"), 0)
	must(t, err)
	release = f.Faults("p").Hold(Sync)
	result = make(chan error, 1)
	go func() { result <- open.Sync() }()
	waitForOperation(t, f.Faults("p"))
	return open, result, release
}

func TestHoldAffectsOneProcess(t *testing.T) {
	t.Parallel()
	f, p := mount(t)
	open, result, release := startHeldSync(t, f, p)
	defer release()

	other := f.dir + "/q"
	must(t, os.Mkdir(other, 0o755), put(other+"/file", "free"), syncDir(other))
	if len(result) > 0 {
		t.Fatalf("the held sync returned %v", <-result)
	}

	release()
	must(t, <-result, open.Close())
	lose(t, f)
	wantFile(t, p+"/file", "new")
}

func TestPowerLossEndsHeldSync(t *testing.T) {
	t.Parallel()
	f, p := mount(t)
	open, result, release := startHeldSync(t, f, p)
	defer release()
	lose(t, f)
	if err := <-result; !errors.Is(err, syscall.EIO) {
		t.Errorf("the held sync: got %v, want EIO", err)
	}
	must(t, open.Close())
	wantFile(t, p+"/file", "old")
}

func TestPowerLossEndsDelayedSync(t *testing.T) {
	t.Parallel()
	f, p := mount(t)
	must(t, put(p+"/file", "old"))
	f.Faults("p").Delay(Sync, time.Hour)
	result := make(chan error, 1)
	go func() { result <- syncDir(p) }()
	waitForOperation(t, f.Faults("p"))
	lose(t, f)
	if err := <-result; !errors.Is(err, syscall.EIO) {
		t.Errorf("the delayed sync: got %v, want EIO", err)
	}
	wantNames(t, p)
}

func TestFailedOperationsHaveNoEffect(t *testing.T) {
	t.Parallel()
	f, p := mount(t)
	open, err := os.Create(p + "/file")
	must(t, err, syncDir(p))

	f.Faults("p").Fail(Write, syscall.EIO)
	if _, err := open.WriteAt([]byte("x"), 0); !errors.Is(err, syscall.EIO) {
		t.Errorf("write: got %v, want EIO", err)
	}
	if err := os.Remove(p + "/file"); !errors.Is(err, syscall.EIO) {
		t.Errorf("remove: got %v, want EIO", err)
	}

	f.Faults("p").Fail(Write, 0)
	_, err = open.WriteAt([]byte("x"), 0)
	must(t, err)

	f.Faults("p").Fail(Sync, syscall.ENOSPC)
	if err := open.Sync(); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("sync: got %v, want ENOSPC", err)
	}
	must(t, open.Close())

	f.Faults("p").Fail(Sync, 0)
	lose(t, f)
	wantFile(t, p+"/file", "")
}

func TestFullDisk(t *testing.T) {
	t.Parallel()
	f, p := mount(t)
	f.Faults("p").Resize(8192)
	open, err := os.Create(p + "/file")
	must(t, err)
	_, err = open.WriteAt(make([]byte, 8192), 0)
	must(t, err)

	if _, err := open.WriteAt([]byte("x"), 8192); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("write: got %v, want ENOSPC", err)
	}
	if err := syscall.Fallocate(int(open.Fd()), 0, 0, 10000); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("fallocate: got %v, want ENOSPC", err)
	}
	var s syscall.Statfs_t
	must(t, syscall.Statfs(p, &s))
	if s.Bavail != 0 {
		t.Errorf("got %d free blocks, want 0", s.Bavail)
	}
	if s.Blocks != 2 {
		t.Errorf("got %d blocks in total, want 2", s.Blocks)
	}

	must(t, open.Truncate(100))
	_, err = open.WriteAt(make([]byte, 4096), 100)
	must(t, err, open.Close())
	if used := f.Faults("p").Used(); used != 4196 {
		t.Errorf("got %d bytes in use, want 4196", used)
	}

	lose(t, f)
	if used := f.Faults("p").Used(); used != 0 {
		t.Errorf("after a power loss: got %d bytes in use, want 0", used)
	}
}

func TestLyingSyncLosesData(t *testing.T) {
	t.Parallel()
	f, p := mount(t)
	must(t, put(p+"/a.db", "old"), put(p+"/b", "old"), syncDir(p), os.Mkdir(p+"/d", 0o755), syncDir(p))

	f.Lie(func(path string) bool { return path == "p/d/" || strings.HasSuffix(path, ".db") })
	must(t, put(p+"/a.db", "new"), put(p+"/b", "new"), put(p+"/c", "new"), syncDir(p), put(p+"/d/e", "new"), syncDir(p+"/d"))
	if got := lose(t, f)["p"]; got.Bytes == 0 || got.Names != 1 {
		t.Errorf("got a loss of %+v, want bytes and one name", got)
	}
	wantNames(t, p, "a.db", "b", "c", "d")
	wantNames(t, p+"/d")
	wantFile(t, p+"/a.db", "old")
	wantFile(t, p+"/b", "new")

	f.Lie(nil)
	must(t, put(p+"/a.db", "new"), syncDir(p))
	lose(t, f)
	wantFile(t, p+"/a.db", "new")
}

func TestSectorsSurviveWhole(t *testing.T) {
	t.Parallel()
	f, p := mount(t)
	random := rand.New(rand.NewPCG(1, 2))
	must(t, put(p+"/file", strings.Repeat("o", 20*sectorSize)), syncDir(p))
	open, err := os.OpenFile(p+"/file", os.O_RDWR, 0)
	must(t, err)
	_, err = open.WriteAt(bytes.Repeat([]byte("n"), 20*sectorSize), 0)
	must(t, err, open.Close())

	f.Cut()
	losses, err := f.Lose(func() bool { return random.IntN(2) == 0 })
	must(t, err)
	f.Restore()

	got, err := os.ReadFile(p + "/file")
	must(t, err)
	var old int64
	for at := 0; at < len(got); at += sectorSize {
		switch s := string(got[at : at+sectorSize]); s {
		case strings.Repeat("o", sectorSize):
			old++
		case strings.Repeat("n", sectorSize):
		default:
			t.Errorf("got a torn sector: %.20q", s)
		}
	}

	if len(got) != 20*sectorSize {
		t.Errorf("got a file of %d bytes, want %d", len(got), 20*sectorSize)
	}
	if old == 0 || old == 20 {
		t.Errorf("got %d old sectors of 20, want some but not all", old)
	}
	if lost := losses["p"].Bytes; lost != old*sectorSize {
		t.Errorf("got a loss of %d bytes, want the %d of the old sectors", lost, old*sectorSize)
	}
}

func TestMapDoesNotShowFailedWrite(t *testing.T) {
	t.Parallel()
	f, p := mount(t)
	size := os.Getpagesize()
	must(t, put(p+"/file", strings.Repeat("o", size)))
	open, err := os.OpenFile(p+"/file", os.O_RDWR, 0)
	must(t, err)
	mapped, err := syscall.Mmap(int(open.Fd()), 0, size, syscall.PROT_READ, syscall.MAP_SHARED|syscall.MAP_POPULATE)
	must(t, err)

	f.Faults("p").Fail(Write, syscall.EDQUOT)
	for _, w := range []struct{ offset, length int }{{0, size}, {size + 1, 1}, {2 * size, size + 1}} {
		if _, err := open.WriteAt(bytes.Repeat([]byte("n"), w.length), int64(w.offset)); !errors.Is(err, syscall.EDQUOT) {
			t.Errorf("write %+v: got %v, want EDQUOT", w, err)
		}
	}

	// A system call reads the map: a page fault in Go code would block this process, which serves the mount.
	seen := t.TempDir() + "/seen"
	must(t, os.WriteFile(seen, mapped[:3], 0o600), syscall.Munmap(mapped), open.Close())
	wantFile(t, seen, "ooo")
}
