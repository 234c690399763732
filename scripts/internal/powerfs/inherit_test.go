//go:build linux

package powerfs

import (
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/procfs"
)

// Child processes that start during a mount, or after it, have no descriptor of the file
// system. With one they would keep it from being unmounted.
func TestChildrenInheritNoDescriptors(t *testing.T) {
	mount(t) // mount skips the test without root
	dir := t.TempDir()

	var running []*exec.Cmd
	var starting sync.WaitGroup
	begun := make(chan struct{})
	ended := make(chan struct{})
	begin := sync.OnceFunc(func() { close(begun) })
	starting.Go(func() {
		defer begin()
		for {
			c := exec.Command("sleep", "60")
			if err := c.Start(); err != nil {
				t.Error(err)
				return
			}
			running = append(running, c)
			begin()
			select {
			case <-ended:
				return
			default:
			}
		}
	})

	<-begun
	for i := range 40 {
		f, err := Mount(filepath.Join(dir, strconv.Itoa(i)))
		must(t, err, f.Close())
	}
	close(ended)
	starting.Wait()

	for _, c := range running {
		process, err := procfs.NewProc(c.Process.Pid)
		must(t, err)
		open, err := process.FileDescriptorTargets()
		must(t, err)
		for _, path := range open {
			if strings.HasPrefix(path, dir) || path == "/dev/fuse" {
				t.Errorf("a child process has %s open", path)
			}
		}
		must(t, c.Process.Kill())
		_ = c.Wait() // killed
	}
}
