// Package golden records the logs and messages of a release, and checks that a later build reads them in the same way.
// scripts/golden stores the records.
//
// This package is not a supported API: it may change in any release.
package golden

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/dataplane/simulation"
	"github.com/holdfast-io/holdfast/partition"
)

// Schedules is the number of simulated schedules whose Raft logs are recorded. Each injects different faults, and
// therefore produces different commands.
const Schedules = 16

// Logs contains what a release wrote and computed. These types are stored in archives, so their fields must not change.
type Logs struct {
	Raft       []raftLog
	Partitions []partitionLog
	Messages   map[string][][]byte // see simulation.Recording
	Samples    map[string][]byte   // see samples
}

// raftLog is a log of the coordinators, with their state.Machine.Hash after each entry.
type raftLog struct {
	Commands []simulation.RecordedCommand
	Hashes   []uint64
	Snapshot []byte // the state after the last entry
}

// partitionLog is the log of a partition, with the hash of the state after each entry.
type partitionLog struct {
	Entries [][]byte
	Hashes  []uint64
	Chunks  [][]byte // a snapshot after the last entry
	File    []byte   // the partition's file after the last entry
}

// Record runs the simulator. It keeps the Raft logs of all schedules, and the longest log of a partition of every
// fourth one. It adds the scripted Raft logs.
func Record(schedules int, dir string) (*Logs, error) {
	handshake := protocol.Handshake{
		Role:            protocol.RoleNode,
		Name:            "n1",
		ClusterVersions: partition.OwnClusterVersions(partition.LatestClusterVersion),
	}
	l := &Logs{Samples: samples(), Messages: map[string][][]byte{"handshake": {handshake.Encode()}}}

	for seed := uint64(1); len(l.Raft) < schedules; seed++ {
		result := simulation.Run(simulation.Options{Seed: seed, Record: true})
		if result.Failure != "" {
			return nil, fmt.Errorf("%s: %s", result.Replay(), result.Failure)
		}
		if result.Recording == nil {
			continue
		}
		if err := l.addSchedule(result.Recording, dir); err != nil {
			return nil, fmt.Errorf("seed %d: %w", seed, err)
		}
	}

	scripted, err := scriptedLogs()
	if err != nil {
		return nil, fmt.Errorf("scripted logs: %w", err)
	}
	l.Raft = append(l.Raft, scripted...)
	return l, checkCoverage(l.Raft)
}

// addSchedule adds the messages and logs of one schedule.
func (l *Logs) addSchedule(r *simulation.Recording, dir string) (err error) {
	maps.Copy(l.Messages, r.Messages)

	raft := raftLog{Commands: r.Commands}
	if err := raft.addPolicyChanges(); err != nil {
		return err
	}
	if raft.Hashes, raft.Snapshot, err = raft.replay(); err != nil {
		return err
	}

	const schedulesPerPartitionLog = 4
	if len(l.Raft)%schedulesPerPartitionLog == 0 {
		var p partitionLog
		longest := slices.MaxFunc(r.Logs, func(a, b []*entry.Entry) int { return len(a) - len(b) })
		for _, e := range slices.Concat(longest, rareEntries(longest[len(longest)-1])) {
			p.Entries = append(p.Entries, e.AppendTo(nil))
		}
		if err := p.replay(dir); err != nil {
			return err
		}
		l.Partitions = append(l.Partitions, p)
	}

	l.Raft = append(l.Raft, raft)
	return nil
}

// addPolicyChanges appends RBAC commands, which the simulator never issues.
func (l *raftLog) addPolicyChanges() error {
	for _, change := range []access.Change{
		access.SetRole{Role: access.Role{Name: "r", Grants: []access.Grant{{Prefix: "a/", Verbs: access.Read}}}},
		access.SetUser{User: access.User{Name: "u", Role: "r"}},
		access.CreateToken{Token: access.Token{ID: "t", Role: "r", Secret: access.Hash{1}, CreatedAt: 1}},
		access.RevokeCertificate{Revocation: access.Revocation{Subject: "client/x", RevokedAt: 2}},
		access.RevokeToken{ID: "t"},
	} {
		next := l.Commands[len(l.Commands)-1]
		encoded, err := state.EncodeAt(partition.LatestClusterVersion, state.ChangeRBACPolicy{
			Change:     change,
			Time:       3,
			SigningKey: access.SigningKey{1},
		})
		if err != nil {
			return err
		}

		next.Index++
		next.Entry = encoded
		l.Commands = append(l.Commands, next)
	}
	return nil
}

// Check returns the first difference between what this build computes and what the release has computed.
func (l *Logs) Check(dir string) error {
	lacksLogs := len(l.Raft) == 0 || len(l.Partitions) == 0
	if lacksLogs || len(l.Messages) == 0 || len(l.Samples) == 0 {
		return errors.New("the archive lacks logs or messages")
	}

	for i := range l.Raft {
		if err := l.Raft[i].check(); err != nil {
			return fmt.Errorf("log %d of the coordinators: %w", i, err)
		}
	}
	for i := range l.Partitions {
		if err := l.Partitions[i].check(dir); err != nil {
			return fmt.Errorf("log %d of a partition: %w", i, err)
		}
	}
	for kind, list := range l.Messages {
		for _, b := range list {
			if err := checkMessage(kind, b); err != nil {
				return err
			}
		}
	}
	return checkSamples(l.Samples)
}

// firstDifference returns the first index at which two lists of hashes differ, or false.
func firstDifference(got, want []uint64) (int, bool) {
	i := 0
	for i < min(len(got), len(want)) && got[i] == want[i] {
		i++
	}
	return i, i < max(len(got), len(want))
}

func (l *raftLog) replay() (hashes []uint64, snapshot []byte, err error) {
	m := state.New()
	for _, c := range l.Commands {
		if _, err := m.ApplyEntry(c.Term, c.Index, c.Time, c.Entry); err != nil {
			return nil, nil, fmt.Errorf("entry %d: %w", c.Index, err)
		}
		hashes = append(hashes, m.Hash())
	}
	return hashes, m.Snapshot(), nil
}

func (l *raftLog) check() error {
	hashes, _, err := l.replay()
	if err != nil {
		return err
	}
	if i, differs := firstDifference(hashes, l.Hashes); differs {
		c, _ := state.Decode(l.Commands[i].Entry)
		return fmt.Errorf("the state differs after entry %d: %T %+v", l.Commands[i].Index, c, c)
	}

	m, err := state.Restore(l.Snapshot)
	if err == nil && !bytes.Equal(m.Snapshot(), l.Snapshot) {
		err = errors.New("its snapshot is restored as another state")
	}
	return err
}

// The partition that gets the entries.
const (
	partitionID = 0
	lineage     = 1
)

// withEngine calls use with an empty storage engine, and its directory below dir.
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

// replay computes the other fields from the entries.
func (l *partitionLog) replay(dir string) error {
	entries, err := l.decode()
	if err != nil {
		return err
	}

	return withEngine(dir, func(engine *storage.Engine, dir string) error {
		p := engine.CreatePartition(partitionID, lineage)
		records := []entry.Record{}
		synced := make(chan struct{})
		for _, e := range entries {
			records = append(records, entry.Record{Partition: partitionID, Lineage: lineage, Entry: e})
		}
		engine.Append(records, func() { close(synced) })
		select {
		case <-synced:
		case <-time.After(time.Minute):
			return errors.New("the WAL is not written")
		}

		for i := range entries {
			p.Apply(entries[i : i+1])
			hash, err := hashState(p, entries[i])
			if err != nil {
				return err
			}
			l.Hashes = append(l.Hashes, hash)
		}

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
	})
}

// hashState hashes what a replica has computed up to an entry: the rolling hash, the logged time, the keys that have
// expired, the entry's values, its remembered results, and the locks and commit records.
func hashState(p *storage.Partition, e *entry.Entry) (uint64, error) {
	h := xxhash.New()
	expired, err := p.Expired(p.Logged(), 1000)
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
		fmt.Fprintln(h, found, string(r.Fingerprint[:]), uint64(r.LoggedAt), r.Result.Sequence,
			r.Result.Existed, r.Result.Details)
	}
	return h.Sum64(), err
}

func (l *partitionLog) check(dir string) error {
	own := partitionLog{Entries: l.Entries}
	if err := own.replay(dir); err != nil {
		return err
	}

	entries, _ := l.decode()
	if i, differs := firstDifference(own.Hashes, l.Hashes); differs {
		return fmt.Errorf("the state differs after entry %+v", *entries[i])
	}

	last := entries[len(entries)-1]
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

// checkFile checks the locks and commit records in the partition's file. The directory of a real node has none.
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
