package machine

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newMachines returns a region and its machines. It skips the test if the host cannot model them.
func newMachines(t testing.TB, spec Spec, names ...string) (region *Region, machines []*Machine) {
	t.Helper()
	mustBeSupported := func(err error) {
		if errors.Is(err, ErrUnsupported) {
			t.Skip(err)
		}
		must(t, err)
	}
	dir := t.TempDir() // the removal of the directory fails if Close leaves a mount
	region, err := NewRegion(spec)
	mustBeSupported(err)
	t.Cleanup(func() { must(t, region.Close()) })
	for _, name := range names {
		m, err := region.Add(name, filepath.Join(dir, name))
		mustBeSupported(err)
		machines = append(machines, m)
	}
	return region, machines
}

func (m *Machine) shell(script string) *exec.Cmd {
	command := append(m.Command(), "bash", "-c", script)
	return exec.Command(command[0], command[1:]...)
}

// newWithFile returns a machine, and the path of a file on its disk that is in no cache.
func newWithFile(t testing.TB, spec Spec, size int) (*Machine, string) {
	t.Helper()
	_, machines := newMachines(t, spec, "one")
	m := machines[0]
	path := filepath.Join(m.Disk.Dir, "file")
	m.Disk.SetUnlimited(true)
	must(t, os.WriteFile(path, make([]byte, size), 0o600))
	must(t, m.Disk.Remount())
	m.Disk.SetUnlimited(false)
	return m, path
}

// transfer is (*os.File).ReadAt or WriteAt.
type transfer func(*os.File, []byte, int64) (int, error)

// directIO makes I/Os that bypass the cache. The workers leave gaps, so that the kernel merges nothing.
func directIO(t testing.TB, path string, do transfer, workers, each, size int) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR|unix.O_DIRECT, 0)
	must(t, err)
	defer f.Close()

	var group errgroup.Group
	for worker := range workers {
		aligned, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
		must(t, err)
		defer unix.Munmap(aligned)
		group.Go(func() error {
			for range each {
				if _, err := do(f, aligned, int64(2*worker*size)); err != nil {
					return err
				}
			}
			return nil
		})
	}
	must(t, group.Wait())
}

// The test has only lower bounds, which hold on a busy host too. BenchmarkDisk shows that the disk reaches its limits.
func TestDiskHasItsLimits(t *testing.T) {
	t.Parallel()
	m, path := newWithFile(t, Spec{Memory: 16 << 20, IOPS: 500, Throughput: 16 << 20, Latency: 10 * time.Millisecond}, 4<<20)
	const least = 220 * time.Millisecond // each case needs 250 ms, less the burst

	for _, c := range []struct {
		limit               string
		do                  transfer
		workers, each, size int
		want                Counters
	}{
		{"latency", (*os.File).ReadAt, 1, 25, 4096, Counters{Reads: 25}},
		{"IOPS", (*os.File).ReadAt, 25, 5, 4096, Counters{Reads: 125}},
		{"throughput", (*os.File).WriteAt, 8, 2, maxIOSize, Counters{Writes: 16, Bytes: 4 << 20}},
	} {
		before := m.Disk.Counters()
		start := time.Now()
		directIO(t, path, c.do, c.workers, c.each, c.size)
		if took := time.Since(start); took < least {
			t.Errorf("%s: the I/Os took %v, want at least %v", c.limit, took, least)
		}

		got := m.Disk.Counters().Since(before)
		const metadata = 15
		if extra := got.Since(c.want); min(extra.Reads, extra.Writes, extra.Bytes) < 0 || max(extra.Reads, extra.Writes) > metadata {
			t.Errorf("%s: counted %+v, want about %+v", c.limit, got, c.want)
		}
	}
}

func TestMemoryLimitsTheCache(t *testing.T) {
	t.Parallel()
	const size = 24 << 20
	spec := Rented
	spec.Memory = size / 2
	m, path := newWithFile(t, spec, size)
	before := m.Disk.Counters()
	command := append(m.Command(), "cksum", path, path)
	must(t, exec.Command(command[0], command[1:]...).Run())
	if got, want := m.Disk.Counters().Since(before).Bytes, 2*size-spec.Memory; got < want {
		t.Errorf("two passes over the file read %d bytes from the disk, want at least %d", got, want)
	}
}

// A connection to a closed port takes one round trip.
func TestMachinesAreARoundTripApart(t *testing.T) {
	t.Parallel()
	spec := Rented
	spec.RoundTrip = 300 * time.Millisecond
	_, machines := newMachines(t, spec, "one", "two")
	start := time.Now()
	out, _ := machines[0].shell("LC_ALL=C; : </dev/tcp/" + machines[1].Host + "/1").CombinedOutput()
	if took := time.Since(start); took < spec.RoundTrip || !strings.Contains(string(out), "refused") {
		t.Errorf("got %q after %v, want a refused connection after at least %v", out, took, spec.RoundTrip)
	}
}

func TestCgroupCloseWaitsForExitingProcess(t *testing.T) {
	t.Parallel()
	cgroup, err := NewCgroup(16 << 20)
	if errors.Is(err, ErrUnsupported) {
		t.Skip(err)
	}
	must(t, err)

	// The shell prints its line in the cgroup, and then takes a moment to exit.
	command := append(cgroup.Command(), "sh", "-c", "echo; exec sleep 0.1")
	process := exec.Command(command[0], command[1:]...)
	out, err := process.StdoutPipe()
	must(t, err)
	must(t, process.Start())
	defer process.Wait()
	_, err = out.Read(make([]byte, 1))
	must(t, err)

	must(t, cgroup.Close())
}

func TestCgroupV2(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	own := []procfs.Cgroup{{Path: "/user.slice/session.scope"}}
	must(t, os.MkdirAll(filepath.Join(root, own[0].Path), 0o700))
	enable := func(dir, controllers string) {
		must(t, os.WriteFile(filepath.Join(dir, "cgroup.subtree_control"), []byte(controllers), 0o600))
	}

	enable(root, "cpuset cpu\n")
	if _, _, err := findParent(root, own); !errors.Is(err, ErrUnsupported) {
		t.Errorf("without the memory controller: got %v", err)
	}

	for _, want := range []string{root, filepath.Join(root, "user.slice")} {
		enable(want, "cpu memory\n")
		if got, files, err := findParent(root, own); got != want || files != cgroupV2 {
			t.Errorf("got %s with %v, %v; want %s", got, files, err, want)
		}
	}
}

// BenchmarkDisk shows how closely this host follows Rented.
func BenchmarkDisk(b *testing.B) {
	_, path := newWithFile(b, Rented, 4<<20)
	b.Run("latency", func(b *testing.B) { directIO(b, path, (*os.File).ReadAt, 1, b.N, 4096) })
	b.Run("IOPS", func(b *testing.B) {
		directIO(b, path, (*os.File).ReadAt, 8, b.N, 4096)
		b.ReportMetric(float64(8*b.N)/b.Elapsed().Seconds(), "IOPS")
	})
	b.Run("throughput", func(b *testing.B) {
		b.SetBytes(8 * maxIOSize)
		directIO(b, path, (*os.File).WriteAt, 8, b.N, maxIOSize)
	})
}
