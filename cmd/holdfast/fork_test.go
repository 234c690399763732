package main

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/storage"
	"github.com/holdfast-io/holdfast/partition"
)

// bindDirectory does to a data directory what a node does when it joins a cluster.
func bindDirectory(dir, cluster string) error {
	e, err := storage.Open(storage.Options{Dir: dir, NodeID: "n1", LogRetention: 128 << 10, DiskReserve: 4 << 10})
	if err != nil {
		return err
	}
	return errors.Join(e.BindCluster(cluster, partition.Settings{Partitions: 4, ReplicationFactor: 1, MinInSync: 1}), e.Close())
}

func TestFork(t *testing.T) {
	t.Parallel()
	forked, forgotten, foreign := t.TempDir(), t.TempDir(), t.TempDir()
	if err := errors.Join(bindDirectory(forked, "production"), bindDirectory(forgotten, "production"), bindDirectory(foreign, "other")); err != nil {
		t.Fatal(err)
	}
	for want, args := range map[string][]string{
		"letters, digits":       {"a/b", forked},
		"that of the others is": {"staging", forked, foreign},
	} {
		if code, _, errOut := execute(t, "", append([]string{"fork", "--cluster-id"}, args...)...); code == 0 || !strings.Contains(errOut, want) {
			t.Errorf("fork %q: got exit code %d, %s; want %q", args, code, errOut, want)
		}
	}

	code, out, errOut := execute(t, "", "fork", "--cluster-id", "staging", "--json", forked) // refused if a failed command has changed it
	var got struct {
		ClusterID string `json:"cluster_id"`
		Settings  partition.Settings
	}
	if err := json.Unmarshal([]byte(out), &got); code != 0 || err != nil || got.ClusterID != "staging" || got.Settings.Partitions != 4 {
		t.Fatalf("got exit code %d, %s%s; want cluster staging with 4 partitions", code, out, errOut)
	}
	if err := bindDirectory(forked, "staging"); err != nil {
		t.Errorf("the forked node joins the new cluster: %v", err)
	}
	if err := bindDirectory(forgotten, "staging"); !errors.Is(err, storage.ErrWrongCluster) {
		t.Errorf("a node that was not forked joins the new cluster: got %v, want %v", err, storage.ErrWrongCluster)
	}
}

// The server could not read a file that such a command has replaced.
func TestOfflineCommandsRefuseFilesOfAnotherUser(t *testing.T) {
	t.Parallel()
	for kind, command := range map[datadir.Kind][]string{
		datadir.Node:        {"fork", "--cluster-id", "staging"},
		datadir.Coordinator: {"coordinators", "mark-restored", "--data-dir"},
	} {
		dir := t.TempDir()
		file := filepath.Join(dir, string(kind))
		if err := os.WriteFile(file, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chown(file, os.Geteuid()+1, -1); err != nil {
			t.Skip("needs root:", err)
		}
		if code, _, errOut := execute(t, "", append(command, dir)...); code == 0 || !strings.Contains(errOut, "as that user") {
			t.Errorf("%q: got exit code %d, %s; want a refusal", command, code, errOut)
		}
	}
}
