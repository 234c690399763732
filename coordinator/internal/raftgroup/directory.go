package raftgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/gofrs/flock"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
)

const (
	memberFile    = "member.json"
	raftFile      = "raft.db"
	progressFile  = "progress"
	snapshotsPath = "snapshots"
)

// directory is the coordinator's data directory. It keeps a copy of member.json in memory.
type directory struct {
	config *Config
	log    *slog.Logger
	scope  *lifecycle.Scope

	lock    *flock.Flock // nil until open has locked the directory
	writing sync.Mutex   // writing is held while member.json is changed
	current atomic.Pointer[memberRecord]

	progress progressTracker
}

// open creates and locks the directory, and reads member.json.
func (d *directory) open() (err error) {
	datadir.Restrict(d.config.DataDir, d.log)
	if err := datadir.MakeDir(d.config.DataDir); err != nil {
		return err
	}

	// MakeDir may have waited long for the disk. If Start has given up in the meantime, taking the lock now could
	// make the application's next Start fail.
	if err := d.scope.Context().Err(); err != nil {
		return err
	}
	if d.lock, err = lockDir(d.config.DataDir); err != nil {
		return err
	}

	m, err := readOrCreateRecord(d.config.DataDir, d.config.ID)
	if err != nil {
		return err
	}
	d.current.Store(m)
	return d.initProgress(m)
}

// initProgress loads the progress file, which is a lower bound on the content of the other files, and raises it to the
// revision of member.json. It fails if member.json is below the bound.
func (d *directory) initProgress(m *memberRecord) error {
	loadErr := d.progress.load(d.config.DataDir)
	hasRaftRun := !errors.Is(loadErr, fs.ErrNotExist) // the file is created when Raft first starts
	if m.isOlderThan(d.progress.get(), hasRaftRun) {
		return errDamaged(filepath.Join(d.config.DataDir, memberFile), errors.New("it is older than the other files"))
	}

	if loadErr != nil && m.RaftStarted {
		// This is tolerated, because a power loss can tear the file's in-place write, and the other files hold all
		// the data.
		d.log.Warn("progress file cannot be read; rebuilding it from the other files", "err", loadErr)
	}
	return d.progress.update(func(p *progress) { p.MemberRevision = m.Revision })
}

// record returns the content of member.json.
func (d *directory) record() memberRecord { return *d.current.Load() }

// update changes member.json on disk, and then in memory.
func (d *directory) update(change func(*memberRecord)) error {
	d.writing.Lock()
	defer d.writing.Unlock()

	next := d.record()
	change(&next)
	next.Revision++
	if err := d.scope.Step("write "+memberFile, func() error { return d.saveRecord(&next) }); err != nil {
		return err
	}
	d.current.Store(&next)
	return nil
}

// saveRecord writes member.json, and only then its revision to the progress file, which must never be ahead of it.
func (d *directory) saveRecord(m *memberRecord) error {
	if err := m.save(d.config.DataDir); err != nil {
		return err
	}
	return d.progress.update(func(p *progress) { p.MemberRevision = m.Revision })
}

// lockDir locks a data directory for this process.
func lockDir(dir string) (*flock.Flock, error) {
	lock := flock.New(filepath.Join(dir, "lock"))
	locked, err := lock.TryLock()
	if err != nil {
		return nil, fmt.Errorf("lock directory %s: %w", dir, err)
	}
	if !locked {
		return nil, fmt.Errorf("directory %s is in use: "+
			"another process uses it, or a coordinator of this process has not stopped yet", dir)
	}
	return lock, nil
}
