package storage

import (
	"errors"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

func TestOnlyForkedDirectoryJoinsNewCluster(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	want := partition.Settings{Partitions: 4, ReplicationFactor: 1, MinInSync: 1, Backup: partition.BackupSchedule{URL: "/mnt", Every: 1}}
	join := func(cluster string) error {
		e, err := Open(smallOptions(dir))
		if err != nil {
			return err
		}
		if id := e.Identity(); id.ClusterID == "staging" && id.Settings.Backup.IsSet() {
			t.Error("the fork has the backup schedule of the original")
		}
		return errors.Join(e.BindCluster(cluster, want), e.Close())
	}
	if err := join("production"); err != nil {
		t.Fatal(err)
	}
	if err := join("staging"); !errors.Is(err, ErrWrongCluster) {
		t.Errorf("before the fork: got %v, want %v", err, ErrWrongCluster)
	}
	if got, err := Fork("staging", []string{dir}); err != nil || got != want {
		t.Fatalf("got %+v and error %v, want %+v", got, err, want)
	}
	if err := join("staging"); err != nil {
		t.Errorf("after the fork: %v", err)
	}
}
