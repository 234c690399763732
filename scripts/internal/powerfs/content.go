package powerfs

import (
	"errors"
	"io"
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
)

// sectorSize is what a disk writes atomically.
const sectorSize = 512

// write is a change of a file's content that is not synced, with what it replaced. The
// writes of a file, undone from the last one back, restore its durable content.
type write struct {
	number     uint64
	offset     int64
	before     []byte
	sizeBefore int64
	bytes      int64 // the number of bytes that were written or cut off
	isResize   bool  // the change set the size to offset, and wrote nothing
}

// read must be called with i.mu held.
func (i *inode) read(to []byte, offset int64) (int, error) {
	if i.mu.content == nil {
		return 0, syscall.ESTALE
	}
	n, err := i.mu.content.ReadAt(to, offset)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return n, err
}

// recordWrite saves the file's size and its bytes from offset to end, so that a change can be undone.
// It must be called with i.mu held.
func (i *inode) recordWrite(offset, end, bytes int64) error {
	w := write{number: i.mu.lastChange + 1, offset: offset, sizeBefore: i.mu.size, bytes: bytes}
	if length := min(end, i.mu.size) - offset; length > 0 {
		w.before = make([]byte, length)
		if _, err := i.read(w.before, offset); err != nil {
			return err
		}
	}

	i.mu.lastChange++
	i.mu.writes = append(i.mu.writes, w)
	i.mu.modified = time.Now()
	return nil
}

func (i *inode) write(data []byte, offset int64) syscall.Errno {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.mu.content == nil {
		return syscall.ESTALE
	}

	end := offset + int64(len(data))
	if errno := i.reserve(end); errno != 0 {
		return errno
	}
	if err := i.recordWrite(offset, end, int64(len(data))); err != nil {
		return fs.ToErrno(err)
	}

	if _, err := i.mu.content.WriteAt(data, offset); err != nil {
		return fs.ToErrno(err)
	}
	i.mu.size = max(i.mu.size, end)
	return 0
}

// resize truncates or extends the file.
func (i *inode) resize(size int64) syscall.Errno {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.mu.content == nil {
		return syscall.ESTALE
	}
	if size == i.mu.size {
		return 0
	}

	if errno := i.reserve(size); errno != 0 {
		return errno
	}
	if err := i.recordWrite(size, i.mu.size, max(0, i.mu.size-size)); err != nil {
		return fs.ToErrno(err)
	}
	i.mu.writes[len(i.mu.writes)-1].isResize = true
	return fs.ToErrno(i.setSize(size))
}

// reserve takes disk space for a file that grows. It must be called with i.mu held.
func (i *inode) reserve(size int64) syscall.Errno {
	if size <= i.mu.size {
		return 0
	}
	return i.faults.reserve(size - i.mu.size)
}

// setSize must be called with i.mu held, and after reserve if the file grows.
func (i *inode) setSize(size int64) error {
	if err := i.mu.content.Truncate(size); err != nil {
		return err
	}
	if size < i.mu.size {
		i.faults.release(i.mu.size - size)
	}
	i.mu.size = size
	return nil
}

// syncContent makes all writes up to a number durable. With dataOnly, it models the least that fdatasync may do:
// a file that was extended keeps only the size that is required to read the written bytes.
func (i *inode) syncContent(last uint64, dataOnly bool) {
	i.mu.Lock()
	defer i.mu.Unlock()

	n := 0
	for n < len(i.mu.writes) && i.mu.writes[n].number <= last {
		n++
	}

	var unsynced []write
	if dataOnly && n > 0 {
		if size, required := sizesAfter(i.mu.writes[:n]); required < size {
			unsynced = []write{{number: last, offset: size, sizeBefore: required, isResize: true}}
		}
	}
	i.mu.writes = slices.Concat(unsynced, i.mu.writes[n:]) // the copy frees the memory of the synced writes
}

// sizesAfter returns a file's size after some changes, and what the size would be if only writes could extend it.
func sizesAfter(writes []write) (size, required int64) {
	size = writes[0].sizeBefore
	required = size
	for _, w := range writes {
		if w.isResize {
			size = w.offset
			required = min(required, size)
		} else {
			required = max(required, w.offset+w.bytes)
			size = max(size, required)
		}
	}
	return size, required
}

// loseWrites undoes the writes that are not synced, except for sizes and sectors that
// survive. It returns how many bytes were lost. It must be called with i.mu held.
func (i *inode) loseWrites(survives func() bool) (lost int64, err error) {
	for n := len(i.mu.writes) - 1; n >= 0; n-- {
		w := &i.mu.writes[n]
		if i.mu.size != w.sizeBefore && !survives() {
			if grown := w.sizeBefore - i.mu.size; grown > 0 {
				i.faults.release(-grown) // the file takes the space, even above the limit
			}
			if err := i.setSize(w.sizeBefore); err != nil {
				return lost, err
			}
		}

		bytes, err := i.undo(w, survives)
		lost += bytes
		if err != nil {
			return lost, err
		}
	}

	i.mu.writes = nil
	return lost, nil
}

// undo restores the sectors of a write that do not survive. What was beyond the end of
// the file becomes zeros.
func (i *inode) undo(w *write, survives func() bool) (lost int64, err error) {
	length := max(int64(len(w.before)), w.bytes)
	for from := int64(0); from < length; {
		// The range [from, to) is relative to the write, and ends at the next sector boundary of the file.
		to := min(length, from+sectorSize-(w.offset+from)%sectorSize)
		if !survives() {
			before := make([]byte, to-from)
			if from < int64(len(w.before)) {
				copy(before, w.before[from:])
			}

			// Restoring a sector must not extend a file whose size was already rolled back.
			if within := i.mu.size - w.offset - from; within > 0 {
				if _, err := i.mu.content.WriteAt(before[:min(within, to-from)], w.offset+from); err != nil {
					return lost, err
				}
			}
			lost += max(0, min(to, w.bytes)-from)
		}
		from = to
	}
	return lost, nil
}
