package powerfs

import (
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

const (
	modeDir  = syscall.S_IFDIR
	modeFile = syscall.S_IFREG
)

// inode is a file or a directory. It gets a new number after each power loss, so that the
// kernel's caches do not apply to it any more.
type inode struct {
	fs      *FS
	kind    uint32 // modeDir or modeFile
	process string // the owner of the disk, which is the first part of the inode's path
	faults  *Faults

	// Guarded by FS.mu:
	number  uint64
	parent  *inode // the directory of its last name
	name    string
	entries map[string]*inode // only a directory has entries
	changes []entryChange     // these changes of entries are not synced
	links   int               // number of the inode's names
	pinned  int               // number of entryChanges that refer to the inode
	open    int               // open files

	mu struct {
		sync.Mutex
		mode       uint32 // permissions
		uid, gid   uint32
		modified   time.Time
		content    *os.File // only a file has content
		size       int64
		writes     []write // these writes are not synced
		lastChange uint64  // number of the last change of content or entries
	}
}

// newInode must be called with FS.mu held.
func (f *FS) newInode(parent *inode, name string, kind, mode uint32) *inode {
	f.mu.lastNumber++
	i := &inode{fs: f, kind: kind, number: f.mu.lastNumber, parent: parent, name: name}
	i.mu.mode = mode
	i.mu.modified = time.Now()
	switch {
	case parent == nil:
	case parent.parent == nil:
		i.process = name
	default:
		i.process = parent.process
	}
	i.faults = f.faults(i.process)
	if i.isDir() {
		i.entries = map[string]*inode{}
	}
	f.mu.all[i] = true
	return i
}

func (i *inode) isDir() bool { return i.kind == modeDir }

// path must be called with FS.mu held.
func (i *inode) path() string {
	var path string
	for at := i; at.parent != nil; at = at.parent {
		path = at.name + path
		if at.parent.parent != nil {
			path = "/" + path
		}
	}
	if i.isDir() {
		path += "/"
	}
	return path
}

// freeUnused frees the inode if nothing refers to it. It must be called with FS.mu held.
func (f *FS) freeUnused(i *inode) {
	if i.links == 0 && i.pinned == 0 && i.open == 0 && f.mu.all[i] {
		_ = f.free(i) // after an error, the file stays in the backing directory
	}
}

// free must be called with FS.mu held.
func (f *FS) free(i *inode) error {
	delete(f.mu.all, i)
	i.dropEntryChanges(len(i.changes))
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.mu.content == nil {
		return nil
	}
	i.faults.release(i.mu.size)
	err := os.Remove(i.mu.content.Name())
	_ = i.mu.content.Close() // nothing reads the content any more
	i.mu.content = nil
	return err
}

// attributes must be called with FS.mu held.
func (i *inode) attributes(out *fuse.Attr) {
	i.mu.Lock()
	defer i.mu.Unlock()
	out.Ino = i.number
	out.Mode = i.kind | i.mu.mode
	out.Nlink = uint32(i.links)
	out.Size = uint64(i.mu.size)
	out.Blocks = uint64(i.mu.size+511) / 512
	out.Blksize = 4096
	out.Uid = i.mu.uid
	out.Gid = i.mu.gid
	out.SetTimes(&i.mu.modified, &i.mu.modified, &i.mu.modified)
	if i.isDir() {
		out.Nlink++
	}
}
