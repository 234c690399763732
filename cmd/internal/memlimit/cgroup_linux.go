package memlimit

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
)

// v1UnlimitedThreshold identifies a missing limit in cgroup v1, which reports a higher number when no limit is set.
const v1UnlimitedThreshold = 1 << 60

// cgroupMemoryLimit returns the lowest memory limit in bytes among this process's cgroups and their ancestors, or
// noLimit. It supports cgroup v1 and v2. root is "/" except in tests.
func cgroupMemoryLimit(root string) (int64, error) {
	system, err := procfs.NewFS(filepath.Join(root, "proc"))
	if err != nil {
		return 0, err
	}
	self, err := system.Self()
	if err != nil {
		return 0, err
	}

	groups, err := self.Cgroups()
	if err != nil {
		return 0, err
	}
	mounts, err := self.MountInfo()
	if err != nil {
		return 0, err
	}

	lowest := int64(noLimit)
	for _, m := range mounts {
		file, group := memoryCgroup(m, groups)
		if file == "" {
			continue // the mount does not control this process's memory
		}
		limit, err := lowestMemoryLimit(filepath.Join(root, m.MountPoint), cgroupInMount(m.Root, group), file)
		if err != nil {
			return 0, err
		}
		lowest = stricter(lowest, limit)
	}
	return lowest, nil
}

// machineMemory returns the size of the machine's memory in bytes, or noLimit if /proc does not reveal it.
func machineMemory() int64 {
	system, err := procfs.NewDefaultFS()
	if err != nil {
		return noLimit
	}
	info, err := system.Meminfo()
	if err != nil || info.MemTotalBytes == nil {
		return noLimit
	}
	return int64(*info.MemTotalBytes)
}

// stricter returns the lower of two limits, either of which may be noLimit.
func stricter(a, b int64) int64 {
	if a == noLimit {
		return b
	}
	if b == noLimit {
		return a
	}
	return min(a, b)
}

// memoryCgroup returns the name of the file that holds memory limits in a mounted hierarchy, and the process's cgroup
// there. The name is empty if the mount does not control the process's memory.
func memoryCgroup(m *procfs.MountInfo, groups []procfs.Cgroup) (file, group string) {
	var isMember func(procfs.Cgroup) bool
	switch m.FSType {
	case "cgroup2":
		file = "memory.max"
		isMember = func(g procfs.Cgroup) bool { return g.HierarchyID == 0 } // the ID of v2's only hierarchy
	case "cgroup":
		if _, ok := m.SuperOptions["memory"]; !ok {
			return "", ""
		}
		file = "memory.limit_in_bytes"
		isMember = func(g procfs.Cgroup) bool { return slices.Contains(g.Controllers, "memory") }
	default:
		return "", ""
	}

	i := slices.IndexFunc(groups, isMember)
	if i < 0 {
		return "", ""
	}
	return file, groups[i].Path
}

// cgroupInMount returns a cgroup's path relative to a mount whose root is the cgroup top. A container may see only its
// own cgroup, which is then the mount itself.
func cgroupInMount(top, group string) string {
	if rest, ok := strings.CutPrefix(group, strings.TrimSuffix(top, "/")+"/"); ok && filepath.IsLocal(rest) {
		return rest
	}
	return "."
}

// lowestMemoryLimit returns the lowest limit in bytes of a cgroup and its ancestors up to the mount, or noLimit.
func lowestMemoryLimit(mount, group, file string) (lowest int64, err error) {
	for {
		text, err := os.ReadFile(filepath.Join(mount, group, file))
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // the root cgroup has no such file
			return 0, err
		}

		// When no limit is set, cgroup v2 reports "max" instead of a number.
		limit, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
		if err == nil && limit < v1UnlimitedThreshold {
			lowest = stricter(lowest, limit)
		}

		if group == "." {
			return lowest, nil
		}
		group = filepath.Dir(group)
	}
}
