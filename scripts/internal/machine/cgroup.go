package machine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sync/errgroup"
)

// cpuPeriod is the time in which a cgroup gets its CPU share once. The kernel's default of 100 ms would stop a
// node with a small share for so long that requests wait for periods, and not for CPU time.
const cpuPeriod = 40 * time.Millisecond

// cgroupFiles are the names of the memory controller's files in one version of cgroups.
type cgroupFiles struct{ limit, swap, reclaim string }

var (
	cgroupV1 = cgroupFiles{limit: "memory.limit_in_bytes", swap: "memory.swappiness", reclaim: "memory.force_empty"}
	cgroupV2 = cgroupFiles{limit: "memory.max", swap: "memory.swap.max", reclaim: "memory.reclaim"}
)

// Cgroup limits the memory of processes, including their page cache, and their CPU time. They cannot swap.
type Cgroup struct {
	// dirs has the directory of each controller. In version 2, they are all the same.
	dirs  map[string]string
	files cgroupFiles
	limit int64
	cpu   float64

	forgiven      atomic.Int64 // the time.Duration that forgiveDebts has forgiven
	stopForgiving func() error // nil while there is no CPU share
}

// NewCgroup creates a cgroup with a limit in bytes, and a share of one core. A share of 0 is no limit.
// The caller must call Close.
func NewCgroup(limit int64, cpu float64) (*Cgroup, error) {
	self, err := procfs.Self()
	if err != nil || os.Geteuid() != 0 {
		return nil, fmt.Errorf("%w: it needs root on Linux", ErrUnsupported)
	}
	own, err := self.Cgroups()
	if err != nil {
		return nil, fmt.Errorf("%w: it needs cgroups: %w", ErrUnsupported, err)
	}
	c := &Cgroup{dirs: map[string]string{}, limit: limit, cpu: cpu}
	if err := c.create("/sys/fs/cgroup", own); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	if err := c.setLimits(); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// create creates one directory in each hierarchy that has a controller of the cgroup.
func (c *Cgroup) create(root string, own []procfs.Cgroup) error {
	controllers := []string{"memory"}
	if c.cpu > 0 {
		controllers = append(controllers, "cpu")
	}
	parents, files, err := findParents(root, own, controllers)
	if err != nil {
		return err
	}
	c.files = files
	children := map[string]string{}
	for controller, parent := range parents {
		if parent, err = filepath.EvalSymlinks(parent); err != nil { // cpu and cpuacct often link to one hierarchy
			return fmt.Errorf("%w: it needs the controller %s: %w", ErrUnsupported, controller, err)
		}
		if children[parent] == "" {
			if children[parent], err = os.MkdirTemp(parent, "holdfast-"); err != nil {
				return fmt.Errorf("%w: it needs to create a cgroup: %w", ErrUnsupported, err)
			}
		}
		c.dirs[controller] = children[parent]
	}
	return nil
}

// findParents returns, for each controller, the nearest cgroup whose children can have it. In version 1, that is
// the process's own. In version 2 it is an ancestor, because a cgroup with processes cannot pass controllers on.
func findParents(root string, own []procfs.Cgroup, controllers []string) (map[string]string, cgroupFiles, error) {
	ofV1 := controllers
	if slices.Contains(controllers, "cpu") { // version 1 counts CPU time with a controller of its own
		ofV1 = slices.Concat(controllers, []string{"cpuacct"})
	}
	parents := map[string]string{}
	unified := root
	for _, c := range own {
		for _, controller := range c.Controllers {
			if slices.Contains(ofV1, controller) {
				parents[controller] = filepath.Join(root, controller, c.Path)
				if _, err := os.Stat(parents[controller]); err != nil { // a container sees its own cgroup at the top
					parents[controller] = filepath.Join(root, controller)
				}
			}
		}
		if c.HierarchyID == 0 {
			unified = filepath.Join(root, c.Path)
		}
	}
	if len(parents) == len(ofV1) {
		return parents, cgroupV1, nil
	}
	for dir := unified; strings.HasPrefix(dir, root); dir = filepath.Dir(dir) {
		if enablesAll(dir, controllers) {
			for _, controller := range controllers {
				parents[controller] = dir
			}
			return parents, cgroupV2, nil
		}
	}
	return nil, cgroupFiles{}, fmt.Errorf("%w: it needs the controllers %v for the children of %s, or of a cgroup above", ErrUnsupported, controllers, unified)
}

// enablesAll reports whether the children of a cgroup of version 2 have the controllers.
func enablesAll(dir string, controllers []string) bool {
	text, err := os.ReadFile(filepath.Join(dir, "cgroup.subtree_control"))
	isMissing := func(controller string) bool { return !slices.Contains(strings.Fields(string(text)), controller) }
	return err == nil && !slices.ContainsFunc(controllers, isMissing)
}

func (c *Cgroup) setLimits() error {
	if err := c.set(c.files.limit, c.limit); err != nil {
		return err
	}
	if err := c.set(c.files.swap, 0); err != nil && !errors.Is(err, fs.ErrNotExist) { // a kernel without swap lacks the file
		return err
	}
	return c.setUnlimitedCPU(false)
}

// setUnlimitedCPU lifts or restores the CPU share.
func (c *Cgroup) setUnlimitedCPU(isUnlimited bool) error {
	if c.cpu == 0 {
		return nil
	}
	if err := errors.Join(c.endForgiving(), c.setQuota(isUnlimited)); err != nil || isUnlimited {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	var forgiving errgroup.Group
	forgiving.Go(func() error { return c.forgiveDebts(ctx) })
	c.stopForgiving = func() error {
		cancel()
		return forgiving.Wait()
	}
	return nil
}

func (c *Cgroup) endForgiving() (err error) {
	if c.stopForgiving != nil {
		err = c.stopForgiving()
		c.stopForgiving = nil
	}
	return err
}

func (c *Cgroup) setQuota(isUnlimited bool) error {
	period := cpuPeriod.Microseconds()
	quota := int64(c.cpu * float64(period))
	switch {
	case c.files == cgroupV2 && isUnlimited:
		return c.set("cpu.max", "max")
	case c.files == cgroupV2:
		return c.set("cpu.max", fmt.Sprint(quota, period))
	case isUnlimited:
		return c.set("cpu.cfs_quota_us", -1)
	}
	return errors.Join(c.set("cpu.cfs_period_us", period), c.set("cpu.cfs_quota_us", quota))
}

// set writes a control file. Its name begins with that of its controller.
func (c *Cgroup) set(name string, value any) error {
	controller, _, _ := strings.Cut(name, ".")
	f, err := os.OpenFile(filepath.Join(c.dirs[controller], name), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	// After EAGAIN, f.Write would wait and retry forever.
	if _, err := syscall.Write(int(f.Fd()), fmt.Append(nil, value)); err != nil {
		return fmt.Errorf("write %v to %s: %w", value, f.Name(), err)
	}
	return nil
}

func (c *Cgroup) distinctDirs() []string { return slices.Compact(slices.Sorted(maps.Values(c.dirs))) }

// Command returns the command line that runs a binary in the cgroup, with the same process ID.
func (c *Cgroup) Command() (command []string) {
	for _, dir := range c.distinctDirs() {
		command = append(command, "sh", "-c", `echo $$ >"$0" && exec "$@"`, filepath.Join(dir, "cgroup.procs"))
	}
	return command
}

// EvictCache evicts as much of the cgroup's page cache as the kernel can, including mapped pages.
func (c *Cgroup) EvictCache() error {
	err := c.set(c.files.reclaim, c.limit)
	if errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EINTR) { // the kernel evicted less than the limit
		return nil
	}
	return err
}

// Close removes the cgroup. Its processes must have exited.
func (c *Cgroup) Close() error {
	err := c.endForgiving()
	for _, dir := range c.distinctDirs() {
		err = errors.Join(err, os.Remove(dir))
	}
	return err
}
