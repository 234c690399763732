package state

import (
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

func TestContinuousBackupRecordsTurnsAndGaps(t *testing.T) {
	t.Parallel()
	type state = partition.ContinuousBackup
	changes := func(node partition.NodeID, chain string, newest int64, failure string) Command {
		report := &partition.ChangesReport{Chain: chain, Newest: newest, Failure: failure}
		return RecordBackup{partition.BackupReport{Node: node, URL: "/mnt", Changes: report}}
	}
	window := func(chain string, from, lastGood int64) Command {
		report := &partition.WindowReport{Chain: chain, From: from, LastGood: lastGood}
		return RecordBackup{partition.BackupReport{Node: "n1", URL: "/mnt", Window: report}}
	}
	schedule := scheduleAt("/mnt", 1)
	schedule.Change.Backup.ChangesEvery = 10

	c := threeReplicas(t, 3)
	c.mustApply(schedule)
	for i, step := range []struct {
		command Command
		want    state
	}{
		{changes("n1", "", 0, "denied"), state{Turn: "n2", Failure: "denied", FailedNode: "n1"}},
		{changes("n2", "a", 20, ""), state{Turn: "n2", Chain: "a", Newest: 20}},
		{changes("n1", "late", 5, ""), state{Turn: "n2", Chain: "a", Newest: 20}},
		{window("a", 10, 0), state{Turn: "n2", Chain: "a", Newest: 20, WindowFrom: 10}},
		{changes("n2", "b", 50, ""), state{Turn: "n2", Chain: "b", Newest: 50, GapFrom: 20}},
		{window("a", 10, 0), state{Turn: "n2", Chain: "b", Newest: 50, GapFrom: 20}},
		{window("b", 40, 0), state{Turn: "n2", Chain: "b", Newest: 50, WindowFrom: 40, GapFrom: 20, GapTo: 40}},
		{window("b", 0, 45), state{Turn: "n2", Chain: "b", Newest: 50, GapFrom: 45}},
		{window("b", 40, 0), state{Turn: "n2", Chain: "b", Newest: 50, WindowFrom: 40}},
		{scheduleAt("/mnt", 1), state{}},
		{changes("n1", "b", 60, ""), state{}},
	} {
		c.mustApply(step.command)
		if m := c.m.Map(); m.Backups.Continuous != step.want || m.BackupNode() != "n1" {
			t.Fatalf("step %d: got %+v, want %+v", i, m.Backups, step.want)
		}
	}
}

func TestRestoredCoordinatorsKeepReportedContinuousBackup(t *testing.T) {
	t.Parallel()
	settings := partition.Settings{Backup: partition.BackupSchedule{URL: "/mnt", Every: 60, ChangesEvery: 10}}
	entry, _ := EncodeAt(partition.ClusterVersion3, RegisterNode{Settings: settings})
	if got, err := Decode(entry); err != nil || got.(RegisterNode).Settings != settings {
		t.Errorf("the entry contains %+v, %v", got, err)
	}

	m := new(Machine)
	m.current.Store(&partition.Map{ClusterVersion: partition.ClusterVersion3})
	m.bookkeeping.Frozen.Reports = []RecoveryReport{{Settings: settings}}
	if got, _, _ := partition.ReadClusterVersion(m.Snapshot()); got != partition.ClusterVersion4 {
		t.Errorf("the snapshot has the format of cluster version %d", got)
	}
}
