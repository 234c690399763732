package powerfs

import (
	"sync"
	"syscall"
	"time"
)

// Faults controls the faults of one process's disk. Its methods may be called from any
// goroutine.
type Faults struct {
	mu         sync.Mutex
	held       [2]chan struct{} // the index is the Operation; a release closes the channel
	delay      [2]time.Duration
	errno      [2]syscall.Errno
	waiting    int   // operations that are held or delayed
	used, size int64 // the sizes are in bytes
}

// Operation is a kind of operation that faults apply to.
type Operation int

const (
	Sync  Operation = iota // fsync and fdatasync of files and directories
	Write                  // changes of content, sizes and names
)

const (
	NoError   syscall.Errno = 0 // Fail with NoError ends the failures
	Unlimited int64         = 0 // Resize with Unlimited removes the limit
)

// Faults returns the faults of a process's disk, which is the directory of that name.
func (f *FS) Faults(process string) *Faults {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.faults(process)
}

// faults must be called with FS.mu held.
func (f *FS) faults(process string) *Faults {
	if f.mu.faults[process] == nil {
		f.mu.faults[process] = &Faults{}
	}
	return f.mu.faults[process]
}

// Hold makes operations wait until release is called or power is lost. It must not be
// called again before release.
func (d *Faults) Hold(o Operation) (release func()) {
	held := make(chan struct{})
	d.mu.Lock()
	defer d.mu.Unlock()
	d.held[o] = held
	return sync.OnceFunc(func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.held[o] = nil
		close(held)
	})
}

// Delay makes operations take longer. A delayed sync makes nothing durable before its end.
func (d *Faults) Delay(o Operation, by time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.delay[o] = by
}

// Fail makes operations fail with an error, and without effect.
func (d *Faults) Fail(o Operation, errno syscall.Errno) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.errno[o] = errno
}

// Resize limits the bytes that the process's files have together. Writes beyond that fail
// with ENOSPC.
func (d *Faults) Resize(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.size = bytes
}

// Waiting returns how many operations are held or delayed now.
func (d *Faults) Waiting() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.waiting
}

// Used returns how many bytes the process's files have together.
func (d *Faults) Used() int64 {
	used, _ := d.space()
	return used
}

func (d *Faults) space() (used, size int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.used, d.size
}

// release gives back space.
func (d *Faults) release(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.used -= bytes
}

// reserve takes space, or returns ENOSPC.
func (d *Faults) reserve(bytes int64) syscall.Errno {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.size != Unlimited && d.used+bytes > d.size {
		return syscall.ENOSPC
	}
	d.used += bytes
	return 0
}

// wait returns when an operation may continue, or when lost is closed. It returns the
// error with which the operation must fail.
func (d *Faults) wait(o Operation, lost <-chan struct{}) syscall.Errno {
	d.mu.Lock()
	defer d.mu.Unlock()
	held := d.held[o]
	delay := d.delay[o]
	if held != nil || delay > 0 {
		d.waiting++
		d.mu.Unlock()
		pause(delay, held, lost)
		d.mu.Lock()
		d.waiting--
	}
	return d.errno[o]
}

// pause waits for the delay. Then, unless released is nil, pause waits until released is closed.
// It returns early when lost is closed.
func pause(delay time.Duration, released, lost <-chan struct{}) {
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-lost:
		return
	}
	if released == nil {
		return
	}
	select {
	case <-released:
	case <-lost:
	}
}
