package powerfs

import (
	"context"
	"maps"
	"slices"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// node receives the kernel's calls for an inode. This file has those about names and
// syncs, file.go those about content and attributes.
type node struct {
	fs.Inode
	fs    *FS
	inode *inode
}

var _ interface {
	fs.NodeLookuper
	fs.NodeReaddirer
	fs.NodeMkdirer
	fs.NodeCreater
	fs.NodeUnlinker
	fs.NodeRmdirer
	fs.NodeRenamer
	fs.NodeLinker
	fs.NodeFsyncer
	fs.NodeStatfser
} = (*node)(nil)

// inspect executes an operation that changes nothing, with FS.mu held.
func (n *node) inspect(do func() syscall.Errno) syscall.Errno {
	if _, errno := n.fs.gate.enter(); errno != 0 {
		return errno
	}
	defer n.fs.gate.leave()
	n.fs.mu.Lock()
	defer n.fs.mu.Unlock()
	return do()
}

// changeEntry executes an operation that changes a name of the directory, with FS.mu held.
func (n *node) changeEntry(name string, do func() syscall.Errno) syscall.Errno {
	faults := n.inode.faults
	if n.inode.parent == nil { // names at the top are processes
		faults = n.fs.Faults(name)
	}
	return n.fs.execute(faults, Write, func() syscall.Errno {
		n.fs.mu.Lock()
		defer n.fs.mu.Unlock()
		return do()
	})
}

// newChild returns an inode in the kernel's form. It must be called with FS.mu held.
func (n *node) newChild(ctx context.Context, i *inode, out *fuse.EntryOut) *fs.Inode {
	i.attributes(&out.Attr)
	return n.NewInode(ctx, &node{fs: n.fs, inode: i}, fs.StableAttr{Mode: i.kind, Ino: i.number})
}

func (n *node) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (found *fs.Inode, errno syscall.Errno) {
	return found, n.inspect(func() syscall.Errno {
		i := n.inode.entries[name]
		if i == nil {
			return syscall.ENOENT
		}
		found = n.newChild(ctx, i, out)
		return 0
	})
}

func (n *node) Readdir(context.Context) (stream fs.DirStream, errno syscall.Errno) {
	return stream, n.inspect(func() syscall.Errno {
		var entries []fuse.DirEntry
		for _, name := range slices.Sorted(maps.Keys(n.inode.entries)) {
			i := n.inode.entries[name]
			entries = append(entries, fuse.DirEntry{Name: name, Ino: i.number, Mode: i.kind})
		}
		stream = fs.NewListDirStream(entries)
		return 0
	})
}

// create creates an inode with a name. It must be called with FS.mu held.
func (n *node) create(ctx context.Context, name string, kind, mode uint32, out *fuse.EntryOut) (*inode, *fs.Inode, syscall.Errno) {
	if n.inode.entries[name] != nil {
		return nil, nil, syscall.EEXIST
	}
	if n.inode.links == 0 {
		return nil, nil, syscall.ENOENT
	}
	i := n.fs.newInode(n.inode, name, kind, mode&0o7777)
	if !i.isDir() {
		content, err := n.fs.createContent()
		if err != nil {
			delete(n.fs.mu.all, i)
			return nil, nil, fs.ToErrno(err)
		}
		i.mu.content = content
	}
	n.inode.setEntries(map[string]*inode{name: i})
	return i, n.newChild(ctx, i, out), 0
}

func (n *node) Mkdir(ctx context.Context, name string, mode uint32, out *fuse.EntryOut) (created *fs.Inode, errno syscall.Errno) {
	return created, n.changeEntry(name, func() (errno syscall.Errno) {
		_, created, errno = n.create(ctx, name, modeDir, mode, out)
		return errno
	})
}

func (n *node) Create(
	ctx context.Context,
	name string,
	_ uint32,
	mode uint32,
	out *fuse.EntryOut,
) (created *fs.Inode, h fs.FileHandle, flags uint32, errno syscall.Errno) {
	errno = n.changeEntry(name, func() (errno syscall.Errno) {
		var i *inode
		if i, created, errno = n.create(ctx, name, modeFile, mode, out); errno == 0 {
			i.open++
		}
		return errno
	})
	return created, handle{}, fuse.FOPEN_KEEP_CACHE, errno
}

func (n *node) remove(name string, dir bool) syscall.Errno {
	return n.changeEntry(name, func() syscall.Errno {
		i := n.inode.entries[name]
		switch {
		case i == nil:
			return syscall.ENOENT
		case dir && !i.isDir():
			return syscall.ENOTDIR
		case !dir && i.isDir():
			return syscall.EISDIR
		case len(i.entries) > 0:
			return syscall.ENOTEMPTY
		}
		n.inode.setEntries(map[string]*inode{name: nil})
		return 0
	})
}

func (n *node) Unlink(_ context.Context, name string) syscall.Errno { return n.remove(name, false) }
func (n *node) Rmdir(_ context.Context, name string) syscall.Errno  { return n.remove(name, true) }

// Rename renames within one directory only. What a power loss leaves of a rename between
// two directories is not modelled.
func (n *node) Rename(_ context.Context, name string, parent fs.InodeEmbedder, to string, flags uint32) syscall.Errno {
	if into, ok := parent.(*node); !ok || into.inode != n.inode || (n.inode.parent == nil && name != to) {
		return syscall.EXDEV
	}
	if flags != 0 {
		return syscall.EINVAL
	}
	return n.changeEntry(name, func() syscall.Errno { return n.inode.rename(name, to) })
}

func (n *node) Link(ctx context.Context, target fs.InodeEmbedder, name string, out *fuse.EntryOut) (created *fs.Inode, errno syscall.Errno) {
	to, ok := target.(*node)
	if !ok || to.inode.process != n.inode.process {
		return nil, syscall.EXDEV
	}
	return created, n.changeEntry(name, func() syscall.Errno {
		switch {
		case n.inode.entries[name] != nil:
			return syscall.EEXIST
		case to.inode.links == 0 || n.inode.links == 0:
			return syscall.ENOENT
		}
		n.inode.setEntries(map[string]*inode{name: to.inode})
		created = n.newChild(ctx, to.inode, out)
		return 0
	})
}

// Fsync makes all changes from before the call durable: a file's content, or a
// directory's names.
func (n *node) Fsync(_ context.Context, _ fs.FileHandle, flags uint32) syscall.Errno {
	const dataOnly = 1 // FUSE_FSYNC_FDATASYNC

	var last uint64
	errno := n.inspect(func() syscall.Errno { // with FS.mu held, no rename is half done
		n.inode.mu.Lock()
		defer n.inode.mu.Unlock()
		last = n.inode.mu.lastChange
		return 0
	})
	if errno != 0 {
		return errno
	}
	return n.fs.execute(n.inode.faults, Sync, func() syscall.Errno {
		switch {
		case n.fs.lies(n.inode):
		case n.inode.isDir():
			n.inode.syncEntries(last)
		default:
			n.inode.syncContent(last, flags&dataOnly != 0)
		}
		return 0
	})
}

func (n *node) Statfs(_ context.Context, out *fuse.StatfsOut) syscall.Errno {
	return n.inspect(func() syscall.Errno {
		var s syscall.Statfs_t
		if err := syscall.Statfs(n.fs.backing, &s); err != nil {
			return fs.ToErrno(err)
		}
		out.FromStatfsT(&s)
		if used, size := n.inode.faults.space(); size > 0 {
			out.Bsize = 4096
			out.Frsize = 4096
			out.Blocks = uint64(size) / 4096
			out.Bfree = uint64(max(0, size-used)) / 4096
			out.Bavail = out.Bfree
		}
		return 0
	})
}
