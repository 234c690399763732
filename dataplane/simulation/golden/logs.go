// Package golden records the logs and messages of a release, and checks that a later build reads them in the same way.
// scripts/golden stores the records.
//
// This package is not a supported API: it may change in any release.
package golden

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/simulation"
	"github.com/holdfast-io/holdfast/partition"
)

// Schedules is the number of simulated schedules whose Raft logs are recorded. A schedule is one run of the simulator
// with one seed. Each injects different faults, and therefore produces different commands.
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

// Record runs the simulator, and returns the Raft logs of all schedules and of the scripts in scripted.go. From every
// fourth schedule, it also keeps the longest log of a partition. It creates temporary files below dir.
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
			continue // the schedule has used another cluster version than that of this release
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
		next := l.Commands[len(l.Commands)-1] // the new command inherits the term and the time of the last one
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

// replay applies the commands to a new state machine, and returns its hash after each of them and its final snapshot.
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

// check verifies that this build computes the recorded hashes, and that it restores the recorded snapshot unchanged.
func (l *raftLog) check() error {
	hashes, _, err := l.replay()
	if err != nil {
		return err
	}
	if i, differs := firstDifference(hashes, l.Hashes); differs {
		c, _ := state.Decode(l.Commands[i].Entry) // replay has decoded it before
		return fmt.Errorf("the state differs after entry %d: %T %+v", l.Commands[i].Index, c, c)
	}

	m, err := state.Restore(l.Snapshot)
	if err != nil {
		return err
	}
	if !bytes.Equal(m.Snapshot(), l.Snapshot) {
		return errors.New("its snapshot is restored as another state")
	}
	return nil
}
