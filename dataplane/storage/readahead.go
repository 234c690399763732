package storage

import (
	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
)

const (
	// readaheadWindow is the minimum distance between a scan and the end of its readahead, in
	// bytes. It is small, so that the log's fsyncs do not wait long for these reads.
	readaheadWindow = 1 << 20
	// readaheadStep is the size of one request, in bytes: what Linux reads for one madvise call
	// with the default read_ahead_kb.
	readaheadStep = 128 << 10
)

// readahead makes the system read a file before a scan needs it. A page that is not in memory is
// read when the scan touches it, one page at a time, and blocks one of Go's processors meanwhile.
// While partitions moved, that happened 600 times a second on each of five nodes and took a sixth
// of their CPU time.
type readahead struct {
	requested int64 // offset up to which the file was requested
}

// advance requests the next part of the file. bytes is how much the scan has read. The scan reads
// by key, and only a received snapshot has its keys in file order. So readahead runs through the
// file twice as fast as the scan.
func (r *readahead) advance(tx *bbolt.Tx, bytes int64) {
	if from, to := r.nextRange(bytes, tx.Size()); from < to {
		_ = willNeed(tx, from, to) // only a hint
	}
}

// nextRange returns what to request now. It requests no byte twice, and avoids small requests.
func (r *readahead) nextRange(bytes, size int64) (from, to int64) {
	from, to = r.requested, min(size, (2*bytes+readaheadWindow)/readaheadStep*readaheadStep) // madvise needs the start of a page
	if to < from+2*readaheadStep && to < size {
		return from, from
	}
	r.requested = max(from, to)
	return from, r.requested
}

// willNeed asks the system to read a part of a transaction's file soon. from must be the start of
// a page. The open transaction keeps the memory map at its addresses.
func willNeed(tx *bbolt.Tx, from, to int64) error {
	data := tx.DB().Info().Data
	for ; from < to; from += readaheadStep {
		_, _, errno := unix.Syscall(unix.SYS_MADVISE, data+uintptr(from), uintptr(min(readaheadStep, to-from)), unix.MADV_WILLNEED)
		if errno != 0 {
			return errno
		}
	}
	return nil
}
