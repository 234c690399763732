package golden

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
)

// Every log is replayed into this partition and lineage, whichever partition it was recorded from.
const (
	partitionID = 0
	lineage     = 1
)

// partitionLog is the log of a partition, with the hash of the state after each entry.
type partitionLog struct {
	Entries [][]byte
	Hashes  []uint64
	Chunks  [][]byte // a snapshot after the last entry
	File    []byte   // the partition's file after the last entry
}

// withEngine opens an empty storage engine in a new subdirectory of dir, passes both to use, and then deletes them.
func withEngine(dir string, use func(engine *storage.Engine, dir string) error) error {
	dir, err := os.MkdirTemp(dir, "engine-")
	if err != nil {
		return err
	}
	e, err := storage.Open(storage.Options{Dir: dir, NodeID: "n1", DiskReserve: 1 << 20, OnFailure: func(error) {}})
	if err != nil {
		return err
	}
	return errors.Join(use(e, dir), e.Close(), os.RemoveAll(dir))
}

// decode returns the entries of the log. It fails unless this build encodes each of them to the recorded bytes.
func (l *partitionLog) decode() (entries []*entry.Entry, err error) {
	for _, b := range l.Entries {
		e, _, err := entry.DecodeEntry(b)
		if err != nil || !bytes.Equal(e.AppendTo(nil), b) {
			return nil, errors.Join(fmt.Errorf("entry %x is not decoded, or encoded differently", b), err)
		}
		entries = append(entries, &e)
	}
	return entries, nil
}

// replay applies the entries to an empty partition, and sets Hashes, Chunks and File from the result.
func (l *partitionLog) replay(dir string) error {
	entries, err := l.decode()
	if err != nil {
		return err
	}

	return withEngine(dir, func(engine *storage.Engine, dir string) error {
		p := engine.CreatePartition(partitionID, lineage)
		if err := appendAndSync(engine, entries); err != nil {
			return err
		}

		for i := range entries {
			p.Apply(entries[i : i+1])
			hash, err := hashState(p, entries[i])
			if err != nil {
				return err
			}
			l.Hashes = append(l.Hashes, hash)
		}
		return l.recordSnapshot(engine, dir)
	})
}

// appendAndSync writes entries to the WAL, and waits until they are durable.
func appendAndSync(engine *storage.Engine, entries []*entry.Entry) error {
	var records []entry.Record
	for _, e := range entries {
		records = append(records, entry.Record{Partition: partitionID, Lineage: lineage, Entry: e})
	}

	synced := make(chan struct{})
	engine.Append(records, func() { close(synced) })
	select {
	case <-synced:
		return nil
	case <-time.After(time.Minute):
		return errors.New("the WAL is not written")
	}
}

// recordSnapshot sets File and Chunks from the engine in dir.
func (l *partitionLog) recordSnapshot(engine *storage.Engine, dir string) error {
	s, err := engine.Snapshot(partitionID)
	if err != nil {
		return err
	}
	defer s.Close() //nolint:errcheck // the snapshot was only read

	// Taking the snapshot has flushed all entries to the file.
	l.File, err = os.ReadFile(filepath.Join(dir, "partitions", "00000.db"))
	if err != nil {
		return err
	}

	for {
		chunk, err := s.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		l.Chunks = append(l.Chunks, chunk)
	}
}

// hashState hashes what a replica has computed up to an entry: the rolling hash, the logged time, the keys that have
// expired, the entry's values, its remembered results, and the locks and commit records.
func hashState(p *storage.Partition, e *entry.Entry) (uint64, error) {
	h := xxhash.New()
	const maxExpired = 1000
	expired, err := p.Expired(p.Logged(), maxExpired)
	slices.SortFunc(expired, bytes.Compare)
	fmt.Fprintln(h, p.Hash(), uint64(p.Logged()), expired)

	for i := range e.WriteCount() {
		value, v, found, errGet := p.Get(e.Write(i).Key)
		err = errors.Join(err, errGet)
		if found {
			fmt.Fprintln(h, string(value), v.Sequence, uint64(v.Expires), string(v.Format))
		}
	}
	for _, u := range p.Unfinished() {
		fmt.Fprintln(h, string(u.AppendTo(nil)))
	}

	result, applied, forgotten := p.Request(e.Request)
	fmt.Fprintln(h, result.Sequence, result.Existed, result.Details, applied, forgotten)
	if e.Idempotency != nil {
		r, found, errResult := p.IdempotencyResult(e.Idempotency.ID)
		err = errors.Join(err, errResult)
		fmt.Fprintln(h, found, string(r.Fingerprint[:]), uint64(r.LoggedAt),
			r.Result.Sequence, r.Result.Existed, r.Result.Details)
	}
	return h.Sum64(), err
}

// check verifies that this build computes the recorded hashes, and that it reads the recorded snapshot and file.
func (l *partitionLog) check(dir string) error {
	own := partitionLog{Entries: l.Entries}
	if err := own.replay(dir); err != nil {
		return err
	}

	entries, _ := l.decode() // replay has decoded them before
	if i, differs := firstDifference(own.Hashes, l.Hashes); differs {
		return fmt.Errorf("the state differs after entry %+v", *entries[i])
	}
	return l.checkSnapshot(dir, entries[len(entries)-1])
}

// checkSnapshot installs the recorded snapshot, and checks that it yields the state after the last entry.
func (l *partitionLog) checkSnapshot(dir string, last *entry.Entry) error {
	return withEngine(dir, func(engine *storage.Engine, dir string) error {
		installer, err := engine.Receive(partitionID, lineage, last.Position)
		if err != nil {
			return err
		}
		for _, chunk := range l.Chunks {
			if err := installer.Write(chunk); err != nil {
				installer.Abort()
				return err
			}
		}

		p, err := installer.Commit()
		if err != nil {
			return err
		}
		if hash, err := hashState(p, last); err != nil || hash != l.Hashes[len(l.Hashes)-1] {
			return errors.Join(errors.New("its snapshot is installed as another state"), err)
		}
		return l.checkFile(dir, p.Unfinished())
	})
}

// checkFile checks that the recorded file of the partition contains the wanted locks and commit records. The archived
// data directory of a real node contains neither, so it does not cover their format.
func (l *partitionLog) checkFile(dir string, want []*entry.Entry) error {
	path := filepath.Join(dir, "released.db")
	if err := os.WriteFile(path, l.File, 0o600); err != nil {
		return err
	}
	f, err := partitionfile.Open(path, 0)
	if err != nil {
		return fmt.Errorf("open its file: %w", err)
	}

	got, err := f.Transactions()
	isEqual := func(a, b *entry.Entry) bool { return bytes.Equal(a.AppendTo(nil), b.AppendTo(nil)) }
	if err != nil || !slices.EqualFunc(got.Entries(), want, isEqual) {
		err = errors.Join(errors.New("its file has other locks or commit records"), err)
	}
	return errors.Join(err, f.Close())
}
