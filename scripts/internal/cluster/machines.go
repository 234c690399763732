package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/machine"
)

// addMachine gives a node a machine of its own.
func (c *Cluster) addMachine(m *Member) (err error) {
	if m.Machine, err = machine.New(*c.Options.Machine, m.Data); err != nil {
		return err
	}
	c.machines = append(c.machines, m.Machine)
	m.Data = filepath.Join(m.Machine.Disk.Dir, "data")
	m.Args = append(m.Machine.Command(), m.Args...)
	return nil
}

// closeMachines prints its errors, because they tell the user what is left to remove.
func (c *Cluster) closeMachines() {
	for _, m := range c.machines {
		if err := m.Close(); err != nil {
			fmt.Fprintln(os.Stderr, "remove a machine:", err)
		}
	}
	c.machines = nil
}

// WithoutDiskLimits lifts the limits of the machines' disks while prepare runs.
func (c *Cluster) WithoutDiskLimits(prepare func() error) error {
	for _, m := range c.machines {
		m.Disk.SetUnlimited(true)
		defer m.Disk.SetUnlimited(false)
	}
	return prepare()
}

// DiskCounters returns the sums over the disks of all machines.
func (c *Cluster) DiskCounters() (sum machine.Counters) {
	for _, m := range c.machines {
		one := m.Disk.Counters()
		sum.Reads += one.Reads
		sum.Writes += one.Writes
		sum.Bytes += one.Bytes
	}
	return sum
}

// Save kills all processes, and copies their data to a new directory.
func (c *Cluster) Save(ctx context.Context, dir string) error {
	c.Kill()()
	partial := dir + ".partial"
	if err := errors.Join(os.RemoveAll(partial), os.MkdirAll(partial, 0o755)); err != nil {
		return err
	}
	defer os.RemoveAll(partial)
	for _, m := range c.Members() {
		if err := copyDirectory(ctx, m.Data, filepath.Join(partial, m.Name)); err != nil {
			return err
		}
	}
	return os.Rename(partial, dir)
}

// StartFrom starts the members on copies of the data that Save wrote. A member without saved data starts empty.
func (c *Cluster) StartFrom(ctx context.Context, dir string) error {
	for _, m := range c.Members() {
		saved := filepath.Join(dir, m.Name)
		if _, err := os.Stat(saved); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := copyDirectory(ctx, saved, m.Data); err != nil {
			return err
		}
		if m.Machine != nil { // the copy has cached the files outside the machine's memory
			if err := m.Machine.Disk.Remount(); err != nil {
				return err
			}
		}
	}
	if err := c.Start(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	return c.Wait(ctx, "the nodes are accepted at their new addresses", func(ctx context.Context) (err error) {
		for _, m := range c.Nodes {
			if waiting := m.Get(ctx, "/syncz", nil); waiting != nil {
				err = errors.Join(err, waiting, c.Send(ctx, &AdminCommand{Path: "/v1/nodes/" + m.Name + "/accept-start"}))
			}
		}
		return err
	})
}

// copyDirectory keeps permissions and holes, which os.CopyFS does not.
func copyDirectory(ctx context.Context, from, to string) error {
	if out, err := exec.CommandContext(ctx, "cp", "-a", from, to).CombinedOutput(); err != nil {
		return fmt.Errorf("copy %s: %w: %s", from, err, out)
	}
	return nil
}
