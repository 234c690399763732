package raftgroup

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
)

// ErrDataDirDamaged means that a file of the data directory is corrupt, unreadable, missing or outdated.
var ErrDataDirDamaged = errors.New("the coordinator exits, because it may have lost acknowledged data")

// errDamaged returns ErrDataDirDamaged with the file, the cause and the runbook.
func errDamaged(file string, cause error) error {
	if errors.Is(cause, ErrDataDirDamaged) {
		return cause
	}
	return fmt.Errorf("%s is damaged or unreadable: %w; %w. Keep its directory, "+
		`and follow the runbook "A coordinator's directory is damaged" in docs/operate/runbooks.md`,
		file, cause, ErrDataDirDamaged)
}

// progress is a lower bound on what the other files of the directory contain. It exposes a file that was rolled back
// to an older version, which checksums cannot detect. The progress is raised after the other file is synced, and
// before the write is acknowledged.
type progress struct {
	MemberRevision uint64             `json:"member_revision"`
	VoteRevision   uint64             `json:"vote_revision"`
	LastEntry      state.RaftPosition `json:"last_entry"` // zero if the log may be empty
	SnapshotIndex  uint64             `json:"snapshot_index"`
}

// progressSize is the size of the progress file, which is padded with spaces. A write replaces the content in
// place, so it needs only one sync.
const progressSize = 512

// progressTracker keeps the progress in memory. Between open and close, it also writes the progress file.
type progressTracker struct {
	mu      sync.Mutex
	current progress
	file    *os.File // nil before open and after close
}

// load reads the progress file. If that fails, the progress stays zero, a bound that every file satisfies.
func (t *progressTracker) load(dir string) error {
	raw, err := os.ReadFile(filepath.Join(dir, progressFile))
	if err != nil {
		return err
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	return datadir.DecodeJSON(bytes.TrimRight(raw, " "), &t.current)
}

// open creates or rewrites the file.
func (t *progressTracker) open(dir string) (err error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.file, err = os.OpenFile(filepath.Join(dir, progressFile), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(t.file.Truncate(progressSize), t.write(t.current), datadir.SyncDir(dir))
}

func (t *progressTracker) get() progress {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.current
}

// update changes the progress on disk, and then in memory.
func (t *progressTracker) update(change func(*progress)) error {
	t.mu.Lock()
	defer t.mu.Unlock()

	next := t.current
	change(&next)
	if t.file != nil && next != t.current {
		if err := t.write(next); err != nil {
			return err
		}
	}
	t.current = next
	return nil
}

// write overwrites the file in place and syncs it. The caller holds mu.
func (t *progressTracker) write(p progress) error {
	raw, err := datadir.EncodeJSON(p)
	if err != nil {
		return err
	}

	padded := fmt.Appendf(nil, "%-*s", progressSize, raw)
	if _, err := t.file.WriteAt(padded, 0); err != nil {
		return err
	}
	return datadir.Sync(t.file)
}

func (t *progressTracker) close() error {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.file == nil {
		return nil
	}
	err := t.file.Close()
	t.file = nil
	return err
}
