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

// unlimited is a bound: cgroup version 1 reports a larger number where no limit is set.
const unlimited = 1 << 60

// cgroupMemoryLimit returns the lowest memory limit of this process's cgroup and its ancestors, in
// bytes, from version 1 and 2; 0 means none. root is "/" outside tests.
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
	lowest := int64(0)
	for _, m := range mounts {
		file, group := memoryCgroup(m, groups)
		if file == "" {
			continue
		}
		limit, err := lowestMemoryLimit(filepath.Join(root, m.MountPoint), cgroupInMount(m.Root, group), file)
		if err != nil {
			return 0, err
		}
		if limit != 0 && (lowest == 0 || limit < lowest) {
			lowest = limit
		}
	}
	return lowest, nil
}

// memoryCgroup returns the process's cgroup in a mounted hierarchy, and the name of the file that
// has its memory limit. The name is "" if the mount has no memory limits for the process.
func memoryCgroup(m *procfs.MountInfo, groups []procfs.Cgroup) (file, group string) {
	isMember := func(g procfs.Cgroup) bool { return g.HierarchyID == 0 }
	switch m.FSType {
	case "cgroup2":
		file = "memory.max"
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

// cgroupInMount returns the path of a cgroup below a mount that shows the hierarchy from top on. A
// container may see only its own cgroup, as the mount itself.
func cgroupInMount(top, group string) string {
	if rest, ok := strings.CutPrefix(group, strings.TrimSuffix(top, "/")+"/"); ok && filepath.IsLocal(rest) {
		return rest
	}
	return "."
}

// lowestMemoryLimit returns the lowest limit of a cgroup and its ancestors up to the mount, in
// bytes; 0 means none.
func lowestMemoryLimit(mount, group, file string) (lowest int64, err error) {
	for {
		text, err := os.ReadFile(filepath.Join(mount, group, file))
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // the root cgroup has no such file
			return 0, err
		}
		// The file has "max" instead of a number where no limit is set.
		limit, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
		if err == nil && limit < unlimited && (lowest == 0 || limit < lowest) {
			lowest = limit
		}
		if group == "." {
			return lowest, nil
		}
		group = filepath.Dir(group)
	}
}
