package memlimit

import (
	"os"
	"path/filepath"
	"testing"
)

func TestCgroupMemoryLimit(t *testing.T) {
	t.Parallel()
	const (
		v2 = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw\n"
		v1 = "33 32 0:29 / /sys/fs/cgroup/memory rw,nosuid shared:8 - cgroup cgroup rw,memory\n" +
			"34 32 0:30 / /sys/fs/cgroup/cpu rw,nosuid shared:9 - cgroup cgroup rw,cpu\n"
	)

	for name, test := range map[string]struct {
		group, mounts string
		limits        map[string]string
		want          int64
	}{
		"version 2": {"0::/a/b\n", v2, map[string]string{"a/b/memory.max": "536870912\n", "a/memory.max": "max\n"}, 512 << 20},
		"version 2, lower limit in the parent": {"0::/a/b\n", v2,
			map[string]string{"a/b/memory.max": "536870912\n", "a/memory.max": "268435456\n"}, 256 << 20},
		"version 2, no limit":       {"0::/a/b\n", v2, map[string]string{"a/b/memory.max": "max\n"}, 0},
		"version 2, in a container": {"0::/\n", v2, map[string]string{"memory.max": "1048576\n"}, 1 << 20},
		"version 1": {"4:memory:/a\n3:cpu:/b\n", v1,
			map[string]string{"memory/a/memory.limit_in_bytes": "536870912\n", "memory/memory.limit_in_bytes": "9223372036854771712\n"}, 512 << 20},
		"version 1, in a container": {"4:memory:/docker/1f\n",
			"33 32 0:29 /docker/1f /sys/fs/cgroup/memory ro,nosuid - cgroup cgroup rw,memory\n",
			map[string]string{"memory/memory.limit_in_bytes": "1048576\n"}, 1 << 20},
		"versions 1 and 2, as systemd mounts them": {"4:memory:/a\n0::/c\n", v1 + "35 32 0:31 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n",
			map[string]string{"memory/a/memory.limit_in_bytes": "1048576\n", "unified/c/cgroup.procs": ""}, 1 << 20},
		"no cgroups": {"0::/\n", "", nil, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			root := t.TempDir()
			files := map[string]string{"proc/12/cgroup": test.group, "proc/12/mountinfo": test.mounts}
			for path, text := range test.limits {
				files[filepath.Join("sys/fs/cgroup", path)] = text
			}

			for path, text := range files {
				path = filepath.Join(root, path)
				if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if err := os.Symlink("12", filepath.Join(root, "proc/self")); err != nil {
				t.Fatal(err)
			}

			if got, err := cgroupMemoryLimit(root); got != test.want || err != nil {
				t.Errorf("got %d, %v, want %d", got, err, test.want)
			}
		})
	}

	if _, err := cgroupMemoryLimit("/"); err != nil {
		t.Errorf("this machine's own limit: %v", err)
	}
}

func TestMachineMemoryIsInBytes(t *testing.T) {
	t.Parallel()
	if _, err := os.Stat("/proc/meminfo"); err != nil {
		t.Skip(err)
	}

	if got := machineMemory(); got < smallestLimit {
		t.Errorf("got %d bytes, want at least the %d on which a node can run", got, smallestLimit)
	}
}
