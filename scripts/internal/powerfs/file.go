package powerfs

import (
	"context"
	"os"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// handle is an open file. Its state is in the inode.
type handle struct{}

var _ interface {
	fs.NodeOpener
	fs.NodeReleaser
	fs.NodeReader
	fs.NodeWriter
	fs.NodeAllocater
	fs.NodeGetattrer
	fs.NodeSetattrer
} = (*node)(nil)

func (n *node) Open(_ context.Context, flags uint32) (fs.FileHandle, uint32, syscall.Errno) {
	errno := n.inspect(func() syscall.Errno {
		if n.inode.isDir() {
			return 0
		}
		if !n.fs.mu.all[n.inode] {
			return syscall.ESTALE
		}
		n.inode.open++
		return 0
	})
	if errno == 0 && flags&syscall.O_TRUNC != 0 {
		if errno = n.resize(func(int64) int64 { return 0 }); errno != 0 {
			n.close()
		}
	}
	return handle{}, fuse.FOPEN_KEEP_CACHE, errno
}

// Release does not wait while the power is cut: it changes nothing durable.
func (n *node) Release(context.Context, fs.FileHandle) syscall.Errno {
	n.close()
	return 0
}

func (n *node) close() {
	n.fs.mu.Lock()
	defer n.fs.mu.Unlock()
	n.inode.open--
	n.fs.freeUnused(n.inode)
}

func (n *node) Read(_ context.Context, _ fs.FileHandle, to []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	if _, errno := n.fs.gate.enter(); errno != 0 {
		return nil, errno
	}
	defer n.fs.gate.leave()
	n.inode.mu.Lock()
	defer n.inode.mu.Unlock()
	got, err := n.inode.read(to, offset)
	return fuse.ReadResultData(to[:got]), fs.ToErrno(err)
}

func (n *node) Write(_ context.Context, _ fs.FileHandle, data []byte, offset int64) (uint32, syscall.Errno) {
	errno := n.fs.execute(n.inode.faults, Write, func() syscall.Errno { return n.inode.write(data, offset) })
	if errno != 0 {
		n.dropCached(offset, offset+int64(len(data)))
		return 0, errno
	}
	return uint32(len(data)), 0
}

// dropCached drops the whole pages of a failed write from the page cache. The kernel has copied the data
// there already, and memory maps would show it. The kernel may keep a partly written page locked until
// the write returns, so dropping that page would never end.
func (n *node) dropCached(offset, end int64) {
	page := int64(os.Getpagesize())
	if from, to := (offset+page-1)/page*page, end/page*page; from < to {
		_ = n.NotifyContent(from, to-from) // it fails if the kernel has forgotten the file
	}
}

// resize sets the size that to returns for the present size.
func (n *node) resize(to func(size int64) int64) syscall.Errno {
	return n.fs.execute(n.inode.faults, Write, func() syscall.Errno {
		n.inode.mu.Lock()
		size := n.inode.mu.size
		n.inode.mu.Unlock()
		return n.inode.resize(to(size))
	})
}

// Allocate extends the file if necessary. With FALLOC_FL_KEEP_SIZE it does nothing.
func (n *node) Allocate(_ context.Context, _ fs.FileHandle, offset, size uint64, mode uint32) syscall.Errno {
	const keepSize = 1 // FALLOC_FL_KEEP_SIZE, which only Linux has
	if mode&^keepSize != 0 {
		return syscall.ENOTSUP
	}
	return n.resize(func(now int64) int64 {
		if mode == keepSize {
			return now
		}
		return max(now, int64(offset+size))
	})
}

func (n *node) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	return n.inspect(func() syscall.Errno {
		n.inode.attributes(&out.Attr)
		return 0
	})
}

// Setattr sets the size like a write. Modes, owners and times survive every power loss.
func (n *node) Setattr(ctx context.Context, h fs.FileHandle, in *fuse.SetAttrIn, out *fuse.AttrOut) syscall.Errno {
	if size, ok := in.GetSize(); ok {
		if errno := n.resize(func(int64) int64 { return int64(size) }); errno != 0 {
			return errno
		}
	}
	if errno := n.inspect(func() syscall.Errno { n.inode.setAttributes(in); return 0 }); errno != 0 {
		return errno
	}
	return n.Getattr(ctx, h, out)
}

func (i *inode) setAttributes(in *fuse.SetAttrIn) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if mode, ok := in.GetMode(); ok {
		i.mu.mode = mode & 0o7777
	}
	if uid, ok := in.GetUID(); ok {
		i.mu.uid = uid
	}
	if gid, ok := in.GetGID(); ok {
		i.mu.gid = gid
	}
	if at, ok := in.GetMTime(); ok {
		i.mu.modified = at
	}
}
