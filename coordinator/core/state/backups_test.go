package state

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

func scheduleAt(url string, keep int) ChangeSettings {
	return ChangeSettings{Change: partition.SettingsChange{Backup: &partition.BackupSchedule{URL: url, Every: 3600, KeepLast: keep}}}
}

func TestBackupsGoToNodeThatCanMakeThem(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustApply(scheduleAt("/mnt", 1))

	for i, step := range []struct {
		node, next        partition.NodeID
		failure, recorded string
	}{
		{"n1", "n2", "no mount", "no mount"},
		{"n1", "n2", "late", "no mount"},
		{"n2", "n3", "denied", "denied"},
		{"n3", "n1", "full", "full"},
		{"n1", "n1", "", ""},
	} {
		c.mustApply(RecordBackup{partition.BackupReport{Node: step.node, URL: "/mnt", Failure: step.failure}})
		if m := c.m.Map(); m.BackupNode() != step.next || m.Backups.Failure != step.recorded {
			t.Fatalf("step %d: got %s and %+v, want %+v", i, m.BackupNode(), m.Backups, step)
		}
	}

	c.mustApply(c.removeLostNode("n1"))
	if got := c.m.Map().BackupNode(); got != "n2" {
		t.Errorf("without n1: got %s, want n2", got)
	}
}

func TestOnlyBackupOrNewScheduleEndsOverdue(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	made := func(url, name string) Command { // the node's clock is far ahead
		return RecordBackup{partition.BackupReport{Node: "n1", URL: url, Made: partition.LastBackup{Name: name, Time: 1 << 50}}}
	}

	for i, step := range []struct {
		command   Command
		last      string
		isOverdue bool
	}{
		{scheduleAt("/a", 1), "", false},
		{scheduleAt("/a", 2), "", true},
		{made("/a", "one"), "one", false},
		{made("/a", "one"), "one", true},
		{scheduleAt("/b", 2), "", false},
		{made("/a", "two"), "", true},
		{ChangeSettings{Change: partition.SettingsChange{Backup: &partition.BackupSchedule{}}}, "", false},
	} {
		now := time.Unix(1e9, 0).Add(time.Duration(i) * 2 * time.Hour)
		c.m.ApplyAt(uint64(1000+i), access.Time(now.UnixMilli()), step.command)
		if m := c.m.Map(); m.Backups.Last.Name != step.last || m.IsBackupOverdue(now) != step.isOverdue {
			t.Fatalf("step %d: got %+v, want %+v", i, m.Backups, step)
		}
	}
}

func TestFastClockOfEarlierLeaderHidesNoOverdueBackup(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	now := time.Unix(1e9, 0)
	c.m.ApplyAt(1000, access.Time(now.AddDate(1, 0, 0).UnixMilli()), scheduleAt("/a", 1))
	c.m.ApplyAt(1001, access.Time(now.UnixMilli()), RecordBackup{partition.BackupReport{Node: "n1", URL: "/a"}})
	if m := c.m.Map(); !m.IsBackupOverdue(now.Add(2 * time.Hour)) {
		t.Errorf("got %+v, want an overdue backup", m.Backups)
	}
}

func TestScheduleHasNoSecret(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	for _, url := range []string{
		"", "relative", "s3://id:secret@b/p", "s3://b/p?key=secret", "s3://b?endpoint=https://id:secret@host",
		"/" + strings.Repeat("a", partition.MaxBackupText),
		"s3://id:/secret@b/p", "s3://id:7/secret@b/p", "s3://b/p#secret", "s3://b?endpoint=https://host?token=secret",
		"s3://b?endpoint=https://host&endpoint=https://id:secret@host", "s3://b?endpoint=https://host/secret", "s3://b?endpoint=host:9000",
	} {
		c.mustReject(scheduleAt(url, 1), ErrInvalid)
	}
	c.mustApply(scheduleAt("s3://b/p?endpoint=https://host:9000&region=eu", 1))
}

func TestChangeOfScheduleKeepsOtherFields(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t, m: New()}
	c.mustApply(CreateCluster{
		ClusterID: "a", Application: DataNodeApplication, ClusterVersion: partition.ClusterVersion5,
		Settings: partition.Settings{Partitions: 1, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1},
	})
	change := func(change partition.BackupScheduleChange) Command {
		change.Defaults = partition.BackupSchedule{Every: 60, KeepLast: 48}
		return ChangeSettings{Change: partition.SettingsChange{BackupChange: &change}}
	}

	// Both commands were sent when there was no schedule.
	c.mustApply(change(partition.BackupScheduleChange{URL: new("/a"), KeepLast: new(0), KeepDaily: new(7)}))
	c.mustApply(change(partition.BackupScheduleChange{URL: new("/a"), KeepWeekly: new(4)}))
	want := partition.BackupSchedule{URL: "/a", Every: 60, KeepDaily: 7, KeepWeekly: 4}
	if got := c.m.Map().Settings.Backup; got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}

	c.mustReject(change(partition.BackupScheduleChange{ChangesEvery: new(int64(61))}), ErrInvalid)
	c.mustReject(change(partition.BackupScheduleChange{URL: new("")}), ErrInvalid)

	// A late change must not turn the backups on again.
	c.mustApply(ChangeSettings{Change: partition.SettingsChange{Backup: &partition.BackupSchedule{}}})
	c.mustReject(change(partition.BackupScheduleChange{KeepDaily: new(1)}), ErrInvalid)
}
