// Package machine models rented machines: a memory limit that includes the page cache, a disk
// with the limits of a cloud volume, and round trips between the machines. Package cluster runs each node on one.
// It needs Linux, root, FUSE, loop devices and cgroups. It changes only cgroups, devices and namespaces that it has
// created. DESIGN.md says what the model leaves out.
package machine

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// ErrUnsupported means that this host lacks something that the model needs.
var ErrUnsupported = errors.New("this host cannot simulate a cloud VM")

// Spec has the limits of a machine.
type Spec struct {
	Memory     int64         // bytes for the processes and their page cache
	IOPS       int64         // reads and writes a second, of up to 256 KiB each
	Throughput int64         // bytes a second
	Latency    time.Duration // the duration of an I/O that does not wait for a limit
	RoundTrip  time.Duration // the round trip to any other machine; 0: the machines share the loopback device
}

// Rented is a machine of 16 GiB at a scale of 1:64. Its disk is not scaled: it is a gp3 volume of AWS.
var Rented = Spec{Memory: 256 << 20, IOPS: 3000, Throughput: 125e6, Latency: 700 * time.Microsecond}

// Utilization returns the share of the disk's IOPS or throughput that was used in a period, whichever is higher.
func (s Spec) Utilization(c Counters, period time.Duration) float64 {
	return max(float64(c.Reads+c.Writes)/float64(s.IOPS), float64(c.Bytes)/float64(s.Throughput)) / period.Seconds()
}

// Machine is a cgroup, a mounted disk, and an address. Region.Add creates it.
type Machine struct {
	Name   string
	Host   string // the address for its servers
	Cgroup *Cgroup
	Disk   *Disk

	enterNetwork []string // the command that runs a binary in the machine's network namespace, if it has one
}

func newMachine(spec Spec, name, dir string) (*Machine, error) {
	cgroup, err := NewCgroup(spec.Memory)
	if err != nil {
		return nil, err
	}
	disk, err := newDisk(spec, dir)
	if err != nil {
		return nil, errors.Join(err, cgroup.Close())
	}
	return &Machine{Name: name, Host: loopback, Cgroup: cgroup, Disk: disk}, nil
}

// Command returns the command line that runs a binary on the machine. A Go process gets two CPUs.
// GOGC replaces a node's allowance for garbage, which does not scale down and would displace the page cache.
func (m *Machine) Command() []string {
	return slices.Concat(m.Cgroup.Command(), m.enterNetwork, []string{"env", "GOMAXPROCS=2", "GOGC=100"})
}

func (m *Machine) close() error { return errors.Join(m.Disk.close(), m.Cgroup.Close()) }

// Check returns ErrUnsupported with the first thing that the host lacks. A tool calls it before a long preparation.
func Check() error {
	cgroup, err := NewCgroup(Rented.Memory)
	if err != nil {
		return err
	}
	return errors.Join(cgroup.Close(), checkDiskSupport())
}

func checkDiskSupport() error {
	for _, device := range []string{"/dev/fuse", loopControl} {
		f, err := os.OpenFile(device, os.O_RDWR, 0)
		if err != nil {
			return fmt.Errorf("%w: it needs FUSE and loop devices: %w", ErrUnsupported, err)
		}
		f.Close()
	}
	for _, tool := range []string{"setsid", "losetup", "mount", "mkfs.ext4"} {
		if _, err := exec.LookPath(tool); err != nil {
			return fmt.Errorf("%w: it needs util-linux and e2fsprogs: %w", ErrUnsupported, err)
		}
	}
	return nil
}

// run runs a tool in a session of its own, so that Ctrl-C cannot interrupt a cleanup.
func run(command ...string) error {
	if out, err := exec.Command("setsid", slices.Concat([]string{"--wait"}, command)...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(command, " "), err, out)
	}
	return nil
}
