package machine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/holdfast-io/holdfast/transport/wait"
)

// cgroupFiles are the names of the memory controller's files in one version of cgroups.
type cgroupFiles struct{ limit, swap, reclaim string }

var (
	cgroupV1 = cgroupFiles{limit: "memory.limit_in_bytes", swap: "memory.swappiness", reclaim: "memory.force_empty"}
	cgroupV2 = cgroupFiles{limit: "memory.max", swap: "memory.swap.max", reclaim: "memory.reclaim"}
)

// Cgroup limits the memory of processes, including their page cache. They cannot swap.
type Cgroup struct {
	dir   string
	files cgroupFiles
	limit int64
}

// NewCgroup creates a cgroup with a limit in bytes. The caller must call Close.
func NewCgroup(limit int64) (*Cgroup, error) {
	self, err := procfs.Self()
	if err != nil || os.Geteuid() != 0 {
		return nil, fmt.Errorf("%w: it needs root on Linux", ErrUnsupported)
	}
	own, err := self.Cgroups()
	if err != nil {
		return nil, fmt.Errorf("%w: it needs cgroups: %w", ErrUnsupported, err)
	}
	parent, files, err := findParent("/sys/fs/cgroup", own)
	if err != nil {
		return nil, err
	}

	c := &Cgroup{files: files, limit: limit}
	if c.dir, err = os.MkdirTemp(parent, "holdfast-"); err != nil {
		return nil, fmt.Errorf("%w: it needs to create a cgroup: %w", ErrUnsupported, err)
	}
	if err := c.setLimits(); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// findParent returns the nearest cgroup whose children can have the memory controller. In version 1, that is
// the process's own. In version 2 it is an ancestor, because a cgroup with processes cannot pass controllers on.
func findParent(root string, own []procfs.Cgroup) (string, cgroupFiles, error) {
	unified := root
	for _, c := range own {
		if slices.Contains(c.Controllers, "memory") {
			dir := filepath.Join(root, "memory", c.Path)
			if _, err := os.Stat(dir); err != nil { // a container sees its own cgroup at the top
				dir = filepath.Join(root, "memory")
			}
			return dir, cgroupV1, nil
		}
		if c.HierarchyID == 0 {
			unified = filepath.Join(root, c.Path)
		}
	}

	for dir := unified; strings.HasPrefix(dir, root); dir = filepath.Dir(dir) {
		enabled, err := os.ReadFile(filepath.Join(dir, "cgroup.subtree_control"))
		if err == nil && slices.Contains(strings.Fields(string(enabled)), "memory") {
			return dir, cgroupV2, nil
		}
	}
	return "", cgroupFiles{}, fmt.Errorf("%w: it needs the memory controller for the children of %s, or of a cgroup above", ErrUnsupported, unified)
}

func (c *Cgroup) setLimits() error {
	if err := c.set(c.files.limit, c.limit); err != nil {
		return err
	}
	if err := c.set(c.files.swap, 0); err != nil && !errors.Is(err, fs.ErrNotExist) { // a kernel without swap lacks the file
		return err
	}
	return nil
}

// set writes a control file.
func (c *Cgroup) set(name string, value any) error {
	f, err := os.OpenFile(filepath.Join(c.dir, name), os.O_WRONLY, 0)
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

// Command returns the command line that runs a binary in the cgroup, with the same process ID.
func (c *Cgroup) Command() []string {
	return []string{"sh", "-c", `echo $$ >"$0" && exec "$@"`, filepath.Join(c.dir, "cgroup.procs")}
}

// EvictCache evicts as much of the cgroup's page cache as the kernel can, including mapped pages.
func (c *Cgroup) EvictCache() error {
	err := c.set(c.files.reclaim, c.limit)
	if errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EINTR) { // the kernel evicted less than the limit
		return nil
	}
	return err
}

// Close removes the cgroup. Its processes must have been stopped. Linux can report the exit of a process before
// all of its threads have left the cgroup, so Close waits up to 10 s for them.
func (c *Cgroup) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return wait.Until(ctx, "the cgroup is removed", func(context.Context) error { return os.Remove(c.dir) })
}
