// Package powerfs is a FUSE file system that can lose power. It drops what processes have
// written and not synced, at one instant for all of them. It can also stall, delay and
// fail the operations of a process, and limit its disk. It needs Linux, root and /dev/fuse.
// scripts/chaos and the process tests use the package. DESIGN.md describes what is durable.
package powerfs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"github.com/prometheus/procfs"
)

// FS is a mounted file system. Each directory at its top is the disk of one process.
type FS struct {
	dir     string // mount point
	backing string // directory with a numbered file for the content of each inode
	files   atomic.Uint64
	server  *fuse.Server
	gate    gate
	lie     atomic.Pointer[func(path string) bool]

	mu struct {
		sync.Mutex // the lock guards all names, and the counters of references to inodes
		root       *inode
		all        map[*inode]bool
		lastNumber uint64 // the number of the newest inode
		faults     map[string]*Faults
	}
}

// Mount mounts an empty file system. It uses the directories mount and backing in dir,
// and creates them if necessary. The error wraps fs.ErrNotExist or fs.ErrPermission
// without /dev/fuse or root.
func Mount(dir string) (*FS, error) {
	f := &FS{dir: filepath.Join(dir, "mount"), backing: filepath.Join(dir, "backing")}
	if err := errors.Join(os.MkdirAll(f.dir, 0o755), os.MkdirAll(f.backing, 0o755)); err != nil {
		return nil, err
	}
	f.gate.changed = make(chan struct{})
	f.mu.all = map[*inode]bool{}
	f.mu.faults = map[string]*Faults{}
	f.mu.root = f.newInode(nil, "", modeDir, 0o755)
	f.mu.root.links = 1
	// Only this kernel changes the files, so it may cache attributes. It may not cache
	// names: after a power loss a name may have another inode, or none.
	always := time.Hour
	never := time.Duration(0)
	options := &fs.Options{
		AttrTimeout: &always, EntryTimeout: &never, NegativeTimeout: &never, RootStableAttr: &fs.StableAttr{Ino: f.mu.root.number},
		MountOptions: fuse.MountOptions{
			FsName:                   "powerfs",
			Name:                     "powerfs",
			DirectMountStrict:        true,
			MaxWrite:                 1 << 20,
			DisableXAttrs:            true,
			DisableSplice:            true,
			ExplicitDataCacheControl: true,
		},
	}
	var err error
	if f.server, err = MountCloseOnExec(f.dir, &node{fs: f, inode: f.mu.root}, options); err != nil {
		return nil, fmt.Errorf("mount powerfs at %s: %w", f.dir, err)
	}
	return f, nil
}

// MountCloseOnExec mounts without leaving file descriptors to child processes. go-fuse
// opens two without O_CLOEXEC: a file in the mount, for a moment, and /dev/fuse. A child
// with the first keeps the mount busy. A child with the second keeps the file system
// waiting for responses after this process has died.
func MountCloseOnExec(dir string, root fs.InodeEmbedder, options *fs.Options) (*fuse.Server, error) {
	syscall.ForkLock.RLock() // no child starts until the descriptors are closed or marked
	defer syscall.ForkLock.RUnlock()
	server, err := fs.Mount(dir, root, options)
	if err != nil {
		return nil, err
	}
	self, err := procfs.Self()
	if err != nil {
		return nil, errors.Join(err, server.Unmount())
	}
	descriptors, err := self.FileDescriptors()
	for _, fd := range descriptors {
		if fd > 2 { // Go has marked its own descriptors already
			syscall.CloseOnExec(int(fd))
		}
	}
	return server, err
}

// Dir returns the mount point.
func (f *FS) Dir() string { return f.dir }

// Close unmounts the file system and removes the content. All files must be closed.
func (f *FS) Close() error {
	if err := f.server.Unmount(); err != nil {
		return fmt.Errorf("unmount %s: %w", f.dir, err)
	}
	f.server.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	var errs []error
	for i := range f.mu.all {
		errs = append(errs, f.free(i))
	}
	return errors.Join(errs...)
}

// Lie makes every later fsync of a matching path succeed without effect. Paths are
// relative to the mount point; those of directories end with a slash. nil ends the lies.
func (f *FS) Lie(matches func(path string) bool) {
	if matches == nil {
		f.lie.Store(nil)
		return
	}
	f.lie.Store(&matches)
}

func (f *FS) lies(i *inode) bool {
	matches := f.lie.Load()
	if matches == nil {
		return false
	}
	f.mu.Lock()
	path := i.path()
	f.mu.Unlock()
	return (*matches)(path)
}

// createContent creates the file for the content of an inode.
func (f *FS) createContent() (*os.File, error) {
	return os.OpenFile(filepath.Join(f.backing, fmt.Sprintf("%08d", f.files.Add(1))), os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
}

// execute runs an operation of a process that changes or syncs files. It waits while faults
// hold or delay such operations, and fails if the power was lost meanwhile.
func (f *FS) execute(d *Faults, o Operation, do func() syscall.Errno) syscall.Errno {
	losses, errno := f.gate.enter()
	if errno != 0 {
		return errno
	}
	lost := f.gate.changed
	f.gate.leave()
	if errno := d.wait(o, lost); errno != 0 {
		return errno
	}
	now, errno := f.gate.enter()
	if errno != 0 {
		return errno
	}
	defer f.gate.leave()
	if now != losses {
		return syscall.EIO
	}
	return do()
}
