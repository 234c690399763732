package powerfs

import (
	"slices"
	"syscall"
	"time"
)

// entryChange is an unsynced change of a directory. It records the inode that each name referred to before, or nil
// for a new name. A rename changes two names, and survives a power loss either completely or not at all.
type entryChange struct {
	number uint64
	before map[string]*inode
}

// setEntries changes names of a directory. A nil inode removes the name. It must be called
// with FS.mu held.
func (i *inode) setEntries(entries map[string]*inode) {
	before := map[string]*inode{}
	for name := range entries {
		before[name] = i.entries[name]
		if before[name] != nil {
			before[name].pinned++
		}
	}

	i.mu.Lock()
	i.mu.lastChange++
	i.changes = append(i.changes, entryChange{i.mu.lastChange, before})
	i.mu.modified = time.Now()
	i.mu.Unlock()

	i.applyEntries(entries)
}

// applyEntries changes names without a record in the journal. It must be called with FS.mu held.
func (i *inode) applyEntries(entries map[string]*inode) {
	for name, to := range entries {
		before := i.entries[name]
		if to == nil {
			delete(i.entries, name)
		} else {
			to.links++
			to.parent = i
			to.name = name
			i.entries[name] = to
		}
		if before != nil {
			before.links--
		}
	}
}

// syncEntries makes all changes of names up to a number durable.
func (i *inode) syncEntries(last uint64) {
	i.fs.mu.Lock()
	defer i.fs.mu.Unlock()
	n := 0
	for n < len(i.changes) && i.changes[n].number <= last {
		n++
	}
	i.dropEntryChanges(n)
}

// dropEntryChanges drops the first n records. It must be called with FS.mu held.
func (i *inode) dropEntryChanges(n int) {
	for _, c := range i.changes[:n] {
		for _, before := range c.before {
			if before != nil {
				before.pinned--
				i.fs.freeUnused(before)
			}
		}
	}
	i.changes = slices.Clone(i.changes[n:])
}

// loseEntries undoes the changes of names that are not synced, from the last one back to
// one that survives: a file system's journal is written in order. It returns how many were
// lost. It must be called with FS.mu held.
func (i *inode) loseEntries(survives func() bool) (lost int) {
	for n := len(i.changes) - 1; n >= 0 && !survives(); n-- {
		i.applyEntries(i.changes[n].before)
		lost++
	}
	i.dropEntryChanges(len(i.changes))
	return lost
}

// rename renames within the directory. It must be called with FS.mu held.
func (i *inode) rename(from, to string) syscall.Errno {
	moved := i.entries[from]
	replaced := i.entries[to]
	switch {
	case moved == nil:
		return syscall.ENOENT
	case moved == replaced:
		return 0
	case replaced != nil && replaced.isDir() && !moved.isDir():
		return syscall.EISDIR
	case replaced != nil && !replaced.isDir() && moved.isDir():
		return syscall.ENOTDIR
	case replaced != nil && len(replaced.entries) > 0:
		return syscall.ENOTEMPTY
	}

	i.setEntries(map[string]*inode{from: nil, to: moved})
	return 0
}
