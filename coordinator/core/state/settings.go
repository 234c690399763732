package state

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/partition"
)

// A change of the settings changes no partition. Each partition gets a new min-in-sync only with a new epoch, so its
// primary and the coordinators always use the same number. A primary with a lower one could commit without the replicas
// that the coordinators call eligible (rule C10).
//
// The number rises only while that many replicas are in sync, or the change would stop the writes. If a lower number
// lets commits continue, the same epoch clears the eligible replicas, because they miss those writes (rule C5).

// ChangeSettings changes some of the cluster's settings, and keeps the others as they are when it is
// applied. It changes no partition: moves add and remove replicas, and AdjustMinInSync follows.
type ChangeSettings struct {
	Change partition.SettingsChange
}

// AdjustMinInSync gives partitions the min-in-sync that the settings have when the command is applied. It
// skips those for which CanAdjustMinInSync is false, so it may come late or twice.
type AdjustMinInSync struct {
	Partitions []partition.ID // at most MaxAdjustedPartitions
}

// MaxAdjustedPartitions limits the partitions of an AdjustMinInSync. Each replica of each of them writes
// its new epoch to disk.
const MaxAdjustedPartitions = 1000

func (t *txn) changeSettings(c ChangeSettings) error {
	next, err := c.Change.ApplyTo(t.old.Settings)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	if active := t.old.ActiveNodes(); t.old.Placed() && next.ReplicationFactor > max(active, t.old.Settings.ReplicationFactor) {
		return fmt.Errorf("%w: replication factor %d needs as many active nodes, and the cluster has %d; start more nodes first", ErrInvalid, next.ReplicationFactor, active)
	}
	if next.Backup.IsSet() && t.old.Application != DataNodeApplication {
		return fmt.Errorf("%w: the cluster serves application %q, and only data nodes make backups", ErrInvalid, t.old.Application)
	}
	if old := t.old.Settings.Backup; next.Backup.URL != old.URL || next.Backup.Every != old.Every {
		t.restartBackups(next.Backup)
	}
	if next != t.old.Settings {
		t.settings = &next
	}
	return nil
}

// CanAdjustMinInSync reports whether a partition differs from the settings in its min-in-sync, and may be adjusted
// now.
func CanAdjustMinInSync(c *partition.Configuration, s *partition.Settings) bool {
	return s.MinInSync < c.MinInSync || (s.MinInSync > c.MinInSync && len(c.Replicas) >= s.MinInSync)
}

func (t *txn) adjustMinInSync(c AdjustMinInSync) {
	for _, id := range c.Partitions {
		if cur, placed := t.partition(id); placed && CanAdjustMinInSync(cur, &t.old.Settings) {
			next := *cur
			next.Epoch = cur.Epoch + 1
			next.MinInSync = t.old.Settings.MinInSync
			if len(next.Replicas) >= next.MinInSync {
				next.Eligible = nil
			}
			t.setPartition(next)
		}
	}
}

// planSettings returns the settings of the recovered map: the newest that a node has reported. With those of
// the backup, the rebalancer would undo the changes since, and delete replicas. The flags of recreated
// coordinators count only if no node knows the settings.
func (v *recoveryPlanner) planSettings() partition.Settings {
	newest := v.old.Settings
	areFlags := v.areSettingsFlags()
	for _, r := range v.reports {
		s := r.Settings
		s.Partitions = newest.Partitions
		s.Ephemeral = newest.Ephemeral
		if s.Validate() == nil && (areFlags || s.Revision > newest.Revision) {
			newest = s
			areFlags = false
		}
	}
	return newest
}

// areSettingsFlags reports whether the map's settings are only the flags of recreated coordinators.
func (v *recoveryPlanner) areSettingsFlags() bool { return v.bookkeeping.Recreated && !v.old.Placed() }

// lowestMinInSync returns the lowest min-in-sync that the settings may have had since the backup. A partition
// keeps a low number after the setting has risen again, while it has too few replicas in sync. A revision that
// neither the map nor a node has may have had any number.
func (v *recoveryPlanner) lowestMinInSync() int {
	lowest := v.newSettings.MinInSync
	revisions := map[uint64]bool{}
	if !v.areSettingsFlags() {
		lowest = min(lowest, v.old.Settings.MinInSync)
		revisions[v.old.Settings.Revision] = true
	}
	for _, r := range v.reports {
		if s := r.Settings; s.MinInSync > 0 && s.Revision >= v.old.Settings.Revision {
			lowest = min(lowest, s.MinInSync)
			revisions[s.Revision] = true
		}
	}
	for revision := range revisions {
		if revision < v.newSettings.Revision && !revisions[revision+1] {
			return 1
		}
	}
	return lowest
}

// describeSettings names the settings that differ.
func describeSettings(old, next partition.Settings) string {
	minInSync := func(s partition.Settings) string {
		if s.FixedMinInSync {
			return strconv.Itoa(s.MinInSync)
		}
		return strconv.Itoa(s.MinInSync) + " (the majority)"
	}
	return strings.Join(describeChanges([][3]string{
		{"Replication factor", strconv.Itoa(old.ReplicationFactor), strconv.Itoa(next.ReplicationFactor)},
		{"Min-in-sync", minInSync(old), minInSync(next)},
		{"Expected nodes", strconv.Itoa(old.ExpectNodes), strconv.Itoa(next.ExpectNodes)},
		{"Backup schedule", describeSchedule(old.Backup), describeSchedule(next.Backup)},
	}), ". ")
}

// adjustMinInSync records the command that gives the last partitions the min-in-sync of the settings.
func (n *eventRecorder) adjustMinInSync() {
	want := n.next.Settings.MinInSync
	if !slices.ContainsFunc(n.next.Partitions, func(c partition.Configuration) bool { return c.MinInSync != want }) {
		n.emit(Event{Kind: "setting", Subject: "cluster", Text: fmt.Sprintf("All partitions have min-in-sync %d", want)})
	}
}
