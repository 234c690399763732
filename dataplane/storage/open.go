package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/holdfast-io/holdfast/partition"
)

// Open opens a data directory, and creates it if it is missing. Engine.TakeRecovered and
// Engine.LostReplicas return what was in it; all of that is synced.
//
// A corrupt partition file makes one replica lost. A corrupt log, which may have lost
// acknowledged records of any partition, is an error that wraps ErrCorrupt, names the file and
// says what to do.
func Open(o Options) (*Engine, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	if err := makeDirDurable(o.Dir); err != nil {
		return nil, fmt.Errorf("open data directory: %w", err)
	}
	if fitted := fitAddressSpace(o.AddressSpace); fitted < o.AddressSpace {
		o.Logger.Info("the system limits the address space; partition files get smaller memory maps", "bytes", fitted)
		o.AddressSpace = fitted
	}
	e := &Engine{
		options: o, manifest: newManifest(), retention: newRetention(),
		handles: map[partition.ID]*partitionHandle{},
	}
	if e.lock, err = lockDir(o.Dir); err != nil {
		return nil, err
	}
	if err := e.load(); err != nil {
		retry, err := e.closeAfterFailedLoad(err)
		if retry {
			return Open(o)
		}
		return nil, err
	}
	e.start()
	return e, nil
}

// load reads the directory and prepares all components. It starts no goroutine.
func (e *Engine) load() (err error) {
	o := &e.options
	var found bool
	if e.identity, found, err = readIdentity(o.Dir, o.NodeID); err != nil {
		return err
	}
	e.identity.releaseReserve = e.releaseReserve
	if !found {
		if err := e.checkEmpty(); err != nil {
			return err
		}
	}
	if err := e.recoverReplicas(found); err != nil {
		return err
	}
	e.metrics = newMetrics(o.Registerer)
	e.writer = newLogWriter(e.log, e.manifest, e.retention, e.metrics, max(o.LogRetention/32, 4096), e.fail)
	e.writer.onBlocked = e.onLogBlocked
	e.flusher = newFlusher(e)
	e.compactor = newCompactor(e)
	e.disk.space = diskSpace{reserve: o.DiskReserve, resume: o.DiskResume}
	e.backpressure.setLimit(max(o.MemtableSize, o.LogRetention))
	if err := e.recordWatchedPaths(); err != nil {
		return err
	}
	e.enforceQuarantineLimit()
	e.measureDisk()
	if err := e.identity.update(func(s *storeState) error {
		s.nextIncarnation()
		s.LogEnd = e.log.next - 1
		return nil
	}); err != nil {
		return err
	}
	return e.metrics.register(e)
}

// closeAfterFailedLoad closes what load opened. retry is true if load failed because the disk was
// full, and the reserve has been freed.
func (e *Engine) closeAfterFailedLoad(err error) (retry bool, _ error) {
	errs := []error{err, e.closeFiles()}
	if e.metrics != nil {
		e.metrics.registry.Close()
	}
	if e.log != nil {
		errs = append(errs, e.log.close())
	}
	retry = errors.Is(err, errTransient) && isDiskFull(err) && e.releaseReserve()
	return retry, errors.Join(append(errs, e.lock.Unlock())...)
}

// start starts the engine's goroutines. All of them end in Close.
func (e *Engine) start() {
	e.tasks.Go(e.writer.run)
	e.tasks.Go(e.flusher.run)
	e.tasks.Go(func() { e.watchDisk(e.flusher.quit) })
	e.tasks.Go(e.compactor.run)
	if e.options.ScrubRate > 0 {
		scrub := scrubber{engine: e, rate: e.options.ScrubRate, quit: e.flusher.quit}
		e.tasks.Go(scrub.run)
	}
}

// checkEmpty refuses a directory that has data but no store.json: the identity of the data is
// lost.
func (e *Engine) checkEmpty() error {
	for _, pattern := range []string{"log/*.wal", "partitions/*.db"} {
		names, err := filepath.Glob(filepath.Join(e.options.Dir, pattern))
		if err != nil {
			return err
		}
		for _, name := range names {
			if info, err := os.Stat(name); err == nil && strings.HasSuffix(name, ".wal") && info.Size() > 0 {
				if empty, err := emptyFile(name); err != nil || empty {
					continue // left by a crash during the first start
				}
			}
			return fmt.Errorf("data directory %s is %w: it has %s, but no %s; %s", e.options.Dir, ErrCorrupt, name, storeFile, corruptLogHelp)
		}
	}
	return os.RemoveAll(filepath.Join(e.options.Dir, "log"))
}

func emptyFile(path string) (bool, error) {
	b, err := readFileInto(nil, path)
	return allZero(b), err
}
