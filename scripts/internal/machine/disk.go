package machine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

const (
	diskSize    = 12 << 30
	maxIOSize   = 256 << 10
	queueDepth  = 64
	loopControl = "/dev/loop-control"
)

// queueSettings make a loop device behave like a network volume, which has no volatile cache.
var queueSettings = []struct {
	name  string
	value any
}{
	{"scheduler", "none"}, {"write_cache", "write through"}, {"nr_requests", queueDepth}, {"max_sectors_kb", maxIOSize >> 10},
	{"read_ahead_kb", 128}, {"nomerges", 0}, {"rotational", 0},
}

// Disk is ext4 on a loop device, whose backing file is a volume.
type Disk struct {
	Dir string // the mount point

	volume   *volume
	device   string
	cleanups []func() error // close calls them in reverse order
}

func newDisk(spec Spec, dir string) (*Disk, error) {
	if err := checkDiskSupport(); err != nil {
		return nil, err
	}
	d := &Disk{Dir: filepath.Join(dir, "disk"), volume: newVolume(spec)}
	if err := d.create(dir); err != nil {
		return nil, errors.Join(fmt.Errorf("create a disk in %s: %w", dir, err), d.close())
	}
	return d, nil
}

func (d *Disk) create(dir string) error {
	if err := os.MkdirAll(d.Dir, 0o755); err != nil {
		return err
	}
	path, err := d.serveVolume(dir)
	if err != nil {
		return err
	}
	if err := d.attach(path); err != nil {
		return err
	}
	if err := d.mount(); err != nil {
		return err
	}
	d.cleanups = append(d.cleanups, d.unmount)
	return nil
}

// serveVolume creates a sparse image, mounts a volume of it, and returns the volume's path.
func (d *Disk) serveVolume(dir string) (string, error) {
	image, err := os.Create(filepath.Join(dir, "image"))
	if err != nil {
		return "", err
	}
	defer os.Remove(image.Name()) // the host gets the space back however this process exits
	d.cleanups = append(d.cleanups, image.Close)
	mountPoint := filepath.Join(dir, "fuse")
	if err := errors.Join(image.Truncate(diskSize), os.MkdirAll(mountPoint, 0o755)); err != nil {
		return "", err
	}
	if err := run("mkfs.ext4", "-q", "-b", "4096", "-N", "4096", "-m", "0", "-E", "lazy_journal_init=1", image.Name()); err != nil {
		return "", err
	}
	d.volume.image = image
	server, err := d.volume.mount(mountPoint)
	if err != nil {
		return "", fmt.Errorf("%w: it needs to mount with FUSE: %w", ErrUnsupported, err)
	}
	d.cleanups = append(d.cleanups, server.Unmount)
	return filepath.Join(mountPoint, volumeName), nil
}

// attach creates a loop device for a file. An existing device would keep the queue's settings for its next user.
func (d *Disk) attach(path string) error {
	number, err := addLoopDevice()
	if err != nil {
		return fmt.Errorf("%w: it needs to add a loop device: %w", ErrUnsupported, err)
	}
	d.cleanups = append(d.cleanups, func() error { return removeLoopDevice(number) })
	d.device = fmt.Sprintf("/dev/loop%d", number)
	if err := run("losetup", "--direct-io=on", "--sector-size=4096", d.device, path); err != nil {
		return err
	}
	d.cleanups = append(d.cleanups, func() error { return run("losetup", "--detach", d.device) })
	for _, s := range queueSettings {
		if err := os.WriteFile(fmt.Sprintf("/sys/block/loop%d/queue/%s", number, s.name), fmt.Append(nil, s.value), 0); err != nil {
			return err
		}
	}
	return nil
}

func (d *Disk) mount() error {
	return run("mount", "-t", "ext4", "-o", "noatime,noinit_itable", d.device, d.Dir)
}

func (d *Disk) unmount() error { return run("umount", d.Dir) }

// Remount leaves no page of the disk in any cache, like a reboot. All files must be closed.
func (d *Disk) Remount() error {
	if err := d.unmount(); err != nil {
		return err
	}
	return d.mount()
}

// SetUnlimited lifts or restores the disk's limits and its latency. Preparations are faster without them.
func (d *Disk) SetUnlimited(isUnlimited bool) { d.volume.isUnlimited.Store(isUnlimited) }

// Counters count the I/Os of a disk, after the kernel has merged adjacent ones.
type Counters struct{ Reads, Writes, Bytes int64 }

// Since returns the increase of the counters.
func (c Counters) Since(before Counters) Counters {
	return Counters{Reads: c.Reads - before.Reads, Writes: c.Writes - before.Writes, Bytes: c.Bytes - before.Bytes}
}

// Counters returns the I/Os that the disk has completed.
func (d *Disk) Counters() Counters {
	return Counters{Reads: d.volume.reads.Load(), Writes: d.volume.writes.Load(), Bytes: d.volume.bytes.Load()}
}

func (d *Disk) close() (err error) {
	d.SetUnlimited(true)
	for _, cleanup := range slices.Backward(d.cleanups) {
		err = errors.Join(err, cleanup())
	}
	return err
}
