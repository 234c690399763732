package golden

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

func TestDifferencesAreNoticed(t *testing.T) {
	t.Parallel()
	recorded, err := Record(1, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	encoded, _ := json.Marshal(recorded)

	for want, change := range map[string]func(l *Logs){
		"":                                    func(*Logs) {},
		"coordinators: the state differs":     func(l *Logs) { l.Raft[0].Hashes[3]++ },
		"restore snapshot":                    func(l *Logs) { l.Raft[0].Snapshot = l.Raft[0].Snapshot[:99] },
		"partition: the state differs":        func(l *Logs) { l.Partitions[0].Hashes[0]++ },
		"page: the sample is encoded as":      func(l *Logs) { l.Samples["page"][1]++ },
		"receive snapshot":                    func(l *Logs) { l.Partitions[0].Chunks[0][1]++ },
		"is decoded, and encoded again, as 0": func(l *Logs) { l.Messages["handshake"][0] = []byte{0, 0x91, 1} }, // a field was added
		"its file has other locks":            func(l *Logs) { l.Partitions[0].File = withoutLocks(t, l.Partitions[0].File) },
		"unknown bucket": func(l *Logs) {
			l.Partitions[0].File = bytes.ReplaceAll(l.Partitions[0].File, []byte("twophase"), []byte("twophaze"))
		},
	} {
		var l Logs
		if err := json.Unmarshal(encoded, &l); err != nil {
			t.Fatal(err)
		}

		change(&l)
		if err := l.Check(t.TempDir()); (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// withoutLocks returns a partition's file without its locks and commit records.
func withoutLocks(t *testing.T, file []byte) []byte {
	t.Helper()
	path := filepath.Join(t.TempDir(), "partition.db")
	if err := os.WriteFile(path, file, 0o600); err != nil {
		t.Fatal(err)
	}
	db, err := bbolt.Open(path, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = db.Update(func(tx *bbolt.Tx) error { return tx.DeleteBucket([]byte("twophase")) })
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}

	changed, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return changed
}

func TestLogsWithoutEffectsAreRejected(t *testing.T) {
	t.Parallel()
	logs, err := scriptedLogs()
	if err != nil {
		t.Fatal(err)
	}
	// The script for owners has an ExpireNode too, which is rejected.
	if err := checkCoverage(logs[:1]); err == nil || !strings.Contains(err.Error(), "[state.ExpireNode state.PlaceEmpty]") {
		t.Errorf("got %v, want the commands for ephemeral clusters", err)
	}
}

// The hashes of a script whose commands are rejected would pin nothing.
func TestScriptsTakeEffect(t *testing.T) {
	t.Parallel()
	run := func(script []state.Command) *partition.Map {
		l, err := scriptedLog(script)
		if err != nil {
			t.Fatal(err)
		}
		m, err := state.Restore(l.Snapshot)
		if err != nil {
			t.Fatal(err)
		}
		return m.Map()
	}

	if got := run(acceptedLogsScript()).Switchpoints; len(got) != 2 {
		t.Errorf("got the switchpoints %+v, want two", got)
	}

	resigned, _ := run(resignationScript()).Partition(0)
	if len(resigned.Replicas) > 0 {
		t.Errorf("got the replicas %v in sync, want none", resigned.Replicas)
	}
	if len(resigned.Unavailable) != 1 {
		t.Errorf("got the unavailable replicas %v, want one", resigned.Unavailable)
	}
	if !resigned.IsEligible("n1") {
		t.Errorf("got the eligible replicas %v, want n1 among them again", resigned.Eligible)
	}

	if got := run(continuousBackupScript()).Backups.Continuous; got.Turn != "n2" || got.WindowFrom != 40 {
		t.Errorf("got %+v, want the window of the second chain", got)
	}
	if got := run(scheduleChangeScript()).Settings.Backup; got.KeepWeekly != 4 || got.KeepDaily != 0 || got.Every != 3600 {
		t.Errorf("got the schedule %+v, want the effects of the two valid changes", got)
	}
	if got := run(replacedNodeScript()).ClusterVersion; got != partition.LatestClusterVersion {
		t.Errorf("got cluster version %d, want it raised despite the replaced node", got)
	}
	if got, _ := run(machineScript()).Node("n1"); got.Machine != "m1" {
		t.Errorf("got the machine %q, want m1", got.Machine)
	}

	if m := run(standbyScript()); !m.Standby.IsPromoted(m.Restore) || m.Closure.Switch.Promotion != 1 {
		t.Errorf("got %+v and %+v, want a promoted standby and a cancelled switch", m.Restore, m.Closure)
	}
	if m := run(forcedStandbyScript()); !m.Standby.IsPromoted(m.Restore) || m.Standby.Source.URL != "/moved" {
		t.Errorf("got %+v, want a promoted standby with the second URL", m.Standby)
	}
	if m := run(abortedStandbyScript()); m.BlocksClients() || m.Standby.Revision != 2 {
		t.Errorf("got %+v, want an open cluster that has forgotten its source", m.Standby)
	}
	if m := run(recoveredStandbyScript()); m.Standby.Progress.Point.IsSet() || m.Standby.Revision != 2 {
		t.Errorf("got %+v, want a standby that has forgotten its point", m.Standby)
	}
}

func TestIssuersScriptTakesEffect(t *testing.T) {
	t.Parallel()
	l, err := scriptedLog(issuersScript())
	if err != nil {
		t.Fatal(err)
	}
	m, err := state.Restore(l.Snapshot)
	if err != nil {
		t.Fatal(err)
	}

	p := m.RBACPolicy()
	if len(p.Issuers) != 1 || p.Issuers[0].Keys[0].ID != "second" {
		t.Errorf("got the issuers %+v, want one with its second key", p.Issuers)
	}
	if len(p.Roles) != 1 || p.Roles[0].Limits.WrittenBytes != 2 {
		t.Errorf("got the roles %+v, want one with a limit of 2 written bytes", p.Roles)
	}
	if len(p.Revocations) != 1 {
		t.Errorf("got the revocations %+v, want one", p.Revocations)
	}
}

// The archive of 0.2.0 has no scripted logs. The code of that release has written this file later. Never change it.
func TestOwnersAndEphemeralClustersOfFirstRelease(t *testing.T) {
	t.Parallel()
	var logs []raftLog
	text, err := os.ReadFile("testdata/0.2.0-scripted.json")
	if err == nil {
		err = json.Unmarshal(text, &logs)
	}
	if err = errors.Join(err, checkCoverage(logs)); err != nil {
		t.Fatal(err)
	}

	for i := range logs {
		if err := logs[i].check(); err != nil {
			t.Errorf("log %d: %v", i, err)
		}
	}
}
