package machine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// CountSockets makes Memory include socket buffers. Call it before the first process starts. Version 2 always counts
// them, but version 1 only if they have a limit of their own.
func (c *Cgroup) CountSockets() error {
	if c.files == cgroupV2 {
		return nil
	}
	const outOfReach = 1 << 40
	return c.set("memory.kmem.tcp.limit_in_bytes", outOfReach)
}

// Memory returns the anonymous memory and the socket buffers of the cgroup's processes, in bytes. Unlike the page
// cache, the kernel can reclaim neither.
func (c *Cgroup) Memory() (anonymous, sockets int64, err error) {
	if c.files == cgroupV2 {
		anonymous, err = c.memoryCounter("memory.stat", "anon ")
		sockets, socketErr := c.memoryCounter("memory.stat", "sock ")
		return anonymous, sockets, errors.Join(err, socketErr)
	}
	anonymous, err = c.memoryCounter("memory.stat", "rss ")
	sockets, socketErr := c.memoryCounter("memory.kmem.tcp.usage_in_bytes", "")
	return anonymous, sockets, errors.Join(err, socketErr)
}

// OOMKills returns how many of the cgroup's processes the kernel has killed for lack of memory.
func (c *Cgroup) OOMKills() (int64, error) {
	if c.files == cgroupV2 {
		return c.memoryCounter("memory.events", "oom_kill ")
	}
	return c.memoryCounter("memory.oom_control", "oom_kill ")
}

// memoryCounter returns the number in the first line of a control file that begins with the prefix.
func (c *Cgroup) memoryCounter(file, prefix string) (int64, error) {
	text, err := os.ReadFile(filepath.Join(c.dir, file))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		if number, ok := strings.CutPrefix(line, prefix); ok {
			return strconv.ParseInt(strings.TrimSpace(number), 10, 64)
		}
	}
	return 0, fmt.Errorf("%s has no line that begins with %q", file, prefix)
}
