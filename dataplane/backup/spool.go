package backup

import (
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
)

const (
	// maxSpoolBytes limits the spool. It thus also keeps each file below the 5 GB that S3 accepts in one request.
	maxSpoolBytes = 4 << 30
	// minSpoolBytes is what the spool may use on a nearly full disk, where backups matter no less.
	minSpoolBytes = 16 << 20
	// maxSpoolFiles limits the finished files in the spool. They last for 45 hours at an interval of 10 s.
	maxSpoolFiles = 1 << 14
)

var errSpoolFull = errors.New("the node has no more room for change files that wait for their upload")

// spool keeps change files on the node's disk from their first block until they are uploaded. That lets a file exceed
// the memory, and the capture continue while the bucket is unreachable. Nothing is synced, because a spool does not
// outlive its recording. One goroutine writes the files, and another one removes them.
type spool struct {
	dir        string
	spareBytes func() int64 // see RecorderNode.SpareDiskBytes
	bytes      atomic.Int64
	files      atomic.Int64     // the finished files, including one that is being uploaded
	finished   chan spooledFile // the files that wait for their upload, in order
	current    *os.File         // the file that is being written; nil before its first block
}

// spooledFile is a change file that waits for its upload.
type spooledFile struct {
	ChangeFile
	flushes uint64 // how many calls of Recorder.Flush preceded its point
}

func newSpool(dir string, spareBytes func() int64) *spool {
	return &spool{dir: dir, spareBytes: spareBytes, finished: make(chan spooledFile, maxSpoolFiles)}
}

func (s *spool) pathOf(f ChangeFile) string {
	return filepath.Join(s.dir, f.Time.Format("20060102T150405.000")+changeSuffix)
}

// limit keeps the spool smaller than the spare space, so it takes at most half of what would be spare without it.
func (s *spool) limit() int64 { return min(max(s.spareBytes(), minSpoolBytes), maxSpoolBytes) }

// fileBytes returns the size of entries at which a file should end before its interval does.
func (s *spool) fileBytes() int {
	const leastFiles = 4 // the capture must be able to continue during an upload
	return int(min(earlyPointBytes, s.limit()/leastFiles))
}

// Write appends to the current file.
func (s *spool) Write(data []byte) (_ int, err error) {
	if s.bytes.Load()+int64(len(data)) > s.limit() || s.files.Load() >= maxSpoolFiles {
		return 0, errSpoolFull
	}

	if s.current == nil {
		if err := os.MkdirAll(s.dir, 0o700); err != nil {
			return 0, err
		}
		if s.current, err = os.CreateTemp(s.dir, "*"+PartialSuffix); err != nil {
			return 0, err
		}
	}
	s.bytes.Add(int64(len(data)))
	return s.current.Write(data)
}

// finish queues the current file for its upload.
func (s *spool) finish(f spooledFile) error {
	written := s.current
	s.current = nil
	if err := errors.Join(written.Close(), os.Rename(written.Name(), s.pathOf(f.ChangeFile))); err != nil {
		return err
	}
	s.files.Add(1)
	s.finished <- f // Write has checked that there is room
	return nil
}

// remove deletes a file that was uploaded.
func (s *spool) remove(f ChangeFile) error {
	s.files.Add(-1)
	s.bytes.Add(-f.Size)
	return os.Remove(s.pathOf(f))
}

// isCrowdingOutData reports whether the node's data has grown so much that it needs the spool's space.
func (s *spool) isCrowdingOutData() bool {
	return s.bytes.Load() > minSpoolBytes && s.spareBytes() <= 0
}

// discard deletes all files, after both goroutines have ended.
func (s *spool) discard() error {
	if s.current != nil {
		s.current.Close()
	}
	return os.RemoveAll(s.dir)
}
