package raftgroup

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/partition"
)

func init() { partition.EnableTrialClusterVersion() }

func TestDirectoryHasClusterVersionBeforeItsData(t *testing.T) {
	t.Parallel()
	writers := map[string]func(d *directory, data []byte) (isStored bool, err error){
		"log": func(d *directory, data []byte) (bool, error) {
			store := raft.NewInmemStore()
			err := admittingLog{store, d}.StoreLog(&raft.Log{Index: 1, Data: data})
			last, _ := store.LastIndex()
			return last == 1, err
		},
		"snapshot": func(d *directory, data []byte) (bool, error) {
			store, err := raft.NewFileSnapshotStore(d.config.DataDir, 1, io.Discard)
			if err != nil {
				return false, err
			}
			_, transport := raft.NewInmemTransport("")
			sink, err := admittingSnapshots{store, d}.Create(1, 1, 1, raft.Configuration{}, 1, transport)
			if err != nil {
				return false, err
			}
			for i := range data {
				sink.Write(data[i : i+1])
			}
			err = sink.Close()
			list, _ := store.List()
			return len(list) > 0, err
		},
	}

	for name, write := range writers {
		for data, isKnown := range map[string]bool{string(partition.AppendClusterVersion(nil, partition.TrialClusterVersion)): true, "\x63\x057.0.0": false} {
			log := slog.New(slog.DiscardHandler)
			d := &directory{config: &Config{ID: "c1", DataDir: t.TempDir()}, log: log, scope: lifecycle.New(log, func(context.Context) error { return nil })}
			if err := d.open(); err != nil {
				t.Fatal(err)
			}

			isStored, err := write(d, []byte(data))
			record, errRecord := readRecord(d.config.DataDir)
			if err := errors.Join(errRecord, d.lock.Unlock()); err != nil {
				t.Fatal(err)
			}

			if isStored != isKnown {
				t.Errorf("%s with %q: got stored %t, want %t", name, data, isStored, isKnown)
			}
			if (err == nil) != isKnown {
				t.Errorf("%s with %q: got error %v, want success: %t", name, data, err, isKnown)
			}
			if mark := record.ClusterVersionMark; (mark == partition.TrialClusterVersion.Mark()) != isKnown {
				t.Errorf("%s with %q: got %+v in the directory, want the trial version: %t", name, data, mark, isKnown)
			}
			if stop := d.scope.Err(); (stop == nil) != isKnown {
				t.Errorf("%s with %q: got the stop %v, want a stop: %t", name, data, stop, !isKnown)
			}

			d.scope.Stop(t.Context(), nil)
			d.scope.Cancel()
		}
	}
}

func TestDirectoryOfLaterClusterVersionIsRejected(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, memberFile),
		[]byte(`{"cluster_version": 99, "release": "7.0.0", "id": ["of another type"]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := readOrCreateRecord(dir, "c1"); err == nil || !strings.Contains(err.Error(), `needs holdfast release "7.0.0"`) {
		t.Errorf("got %v, want an error that names the release", err)
	}
}

func TestDirectoryOfWithdrawnClusterVersionIsRejectedUnchanged(t *testing.T) {
	t.Parallel()
	const record = `{"level": 0, "release": "0.1.0", "id": "c1"}`
	dir := t.TempDir()
	path := filepath.Join(dir, memberFile)
	if err := os.WriteFile(path, []byte(record), 0o600); err != nil {
		t.Fatal(err)
	}

	if _, err := readOrCreateRecord(dir, "c1"); !errors.As(err, new(*partition.ClusterVersionError)) {
		t.Errorf("got %v, want a ClusterVersionError", err)
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != record {
		t.Errorf("got %s, %v, want %s", got, err, record)
	}
}

func TestOnlyDirectoryOfOldClusterIsRejected(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		clusterID string
		entry     []byte // what this binary has stored in the log
		want      error
	}{
		"no cluster yet":               {},
		"an old cluster":               {clusterID: "c", want: partition.ErrUpgradeSkipped},
		"a new member that catches up": {clusterID: "c", entry: partition.AppendClusterVersion(nil, partition.FirstClusterVersion)},
	} {
		log := slog.New(slog.DiscardHandler)
		d := &directory{config: &Config{ID: "c1", DataDir: t.TempDir()}, log: log, scope: lifecycle.New(log, func(context.Context) error { return nil })}
		if err := d.open(); err != nil {
			t.Fatal(err)
		}
		bind := func(m *memberRecord) { m.ClusterID = test.clusterID }
		if err := errors.Join(d.admit(test.entry), d.update(bind), d.lock.Unlock()); err != nil {
			t.Fatal(err)
		}

		if _, err := readOrCreateRecord(d.config.DataDir, "c1"); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", name, err, test.want)
		}
		d.scope.Stop(t.Context(), nil)
		d.scope.Cancel()
	}
}
