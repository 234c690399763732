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
)

// place chooses where a process runs. It sets the start of the command line, and returns the host.
func (c *Cluster) place(m *Member) (host string, err error) {
	host = "127.0.0.1"
	if c.Options.Place != nil {
		if host, m.Args, err = c.Options.Place(m.Name); err != nil {
			return "", err
		}
	}
	if c.Machines == nil {
		return host, nil
	}
	hostInRegion := c.Machines.Host()
	if m.Node {
		if m.Machine, err = c.Machines.Add(m.Name, m.Data); err != nil {
			return "", err
		}
		hostInRegion = m.Machine.Host
		m.Data = filepath.Join(m.Machine.Disk.Dir, "data")
		m.Args = append(m.Machine.Command(), m.Args...)
	}
	if c.hasRoundTrips() {
		return hostInRegion, nil
	}
	return host, nil
}

func (c *Cluster) hasRoundTrips() bool {
	return c.Options.Machine != nil && c.Options.Machine.RoundTrip > 0
}

// closeMachines prints its error, because that tells the user what is left to remove.
func (c *Cluster) closeMachines() {
	if c.Machines == nil {
		return
	}
	if err := c.Machines.Close(); err != nil {
		fmt.Fprintln(os.Stderr, "remove the machines:", err)
	}
}

// WithoutLimits lifts the limits of the machines' disks while prepare runs.
func (c *Cluster) WithoutLimits(prepare func() error) error {
	if c.Machines == nil {
		return prepare()
	}
	return c.Machines.WithoutLimits(prepare)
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
				err = errors.Join(err, waiting, c.Send(ctx, AcceptStart(m.Name)))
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
