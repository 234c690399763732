package state

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/partition"
)

// Changing the settings does not change any partition. A partition's min-in-sync changes only together with its epoch,
// so that its primary and the coordinators always use the same number. A primary with a lower number could commit
// without the replicas that the coordinators consider eligible (rule C10).
//
// The number is raised only while that many replicas are in sync, or the change would block writes. If a lower number
// lets commits resume, the same epoch clears the eligible replicas, because they will miss those writes (rule C5).

// ChangeSettings changes some of the cluster's settings, while the others keep their current values. It changes no
// partition: moves later add and remove replicas, and AdjustMinInSync follows.
type ChangeSettings struct {
	Change partition.SettingsChange
}

// AdjustMinInSync sets the min-in-sync of partitions to the cluster's current setting. It skips those for which
// CanAdjustMinInSync is false, so it is harmless if it arrives late or twice.
type AdjustMinInSync struct {
	Partitions []partition.ID // at most MaxAdjustedPartitions
}

// MaxAdjustedPartitions limits the partitions of an AdjustMinInSync, because all their replicas must write the
// new epoch to disk.
const MaxAdjustedPartitions = 1000

func (t *txn) changeSettings(c ChangeSettings) error {
	next, err := c.Change.ApplyTo(t.old.Settings)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrInvalid, err)
	}

	active := t.old.ActiveNodes()
	if t.old.Placed() && next.ReplicationFactor > max(active, t.old.Settings.ReplicationFactor) {
		return fmt.Errorf("%w: replication factor %d needs as many active nodes, and the cluster has %d; "+
			"start more nodes first", ErrInvalid, next.ReplicationFactor, active)
	}
	if next.Backup.IsSet() && t.old.Application != DataNodeApplication {
		return fmt.Errorf("%w: the cluster serves application %q, and only data nodes make backups",
			ErrInvalid, t.old.Application)
	}

	if old := t.old.Settings.Backup; next.Backup.URL != old.URL || next.Backup.Every != old.Every {
		t.restartBackups(next.Backup)
	}
	if next != t.old.Settings {
		t.settings = &next
	}
	return nil
}

// CanAdjustMinInSync reports whether a partition's min-in-sync differs from the setting and can be adjusted now.
func CanAdjustMinInSync(c *partition.Configuration, s *partition.Settings) bool {
	return s.MinInSync < c.MinInSync || (s.MinInSync > c.MinInSync && len(c.Replicas) >= s.MinInSync)
}

func (t *txn) adjustMinInSync(c AdjustMinInSync) {
	for _, id := range c.Partitions {
		cur, placed := t.partition(id)
		if !placed || !CanAdjustMinInSync(cur, &t.old.Settings) {
			continue
		}

		next := *cur
		next.Epoch = cur.Epoch + 1
		next.MinInSync = t.old.Settings.MinInSync
		if len(next.Replicas) >= next.MinInSync {
			next.Eligible = nil
		}
		t.setPartition(next)
	}
}

// planSettings returns the settings of the recovered map, which are the newest that any node reported. With the
// backup's settings, the rebalancer would undo later changes and delete replicas. The flags of recreated
// coordinators are used only if no node knows the settings.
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

// lowestMinInSync returns the lowest min-in-sync that may have been set since the backup. Earlier values matter
// because a partition with too few in-sync replicas keeps its low number even after the setting is raised.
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

	// A revision that neither the map nor a node knows could have set any number.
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

	parts := appendChange(nil, "Replication factor", old.ReplicationFactor, next.ReplicationFactor)
	parts = appendChange(parts, "Min-in-sync", minInSync(old), minInSync(next))
	parts = appendChange(parts, "Expected nodes", old.ExpectNodes, next.ExpectNodes)
	parts = appendChange(parts, "Backup schedule", describeSchedule(old.Backup), describeSchedule(next.Backup))
	return strings.Join(parts, ". ")
}

// adjustMinInSync records an event once the last partitions have adopted the cluster's min-in-sync.
func (n *eventRecorder) adjustMinInSync() {
	want := n.next.Settings.MinInSync
	if !slices.ContainsFunc(n.next.Partitions, func(c partition.Configuration) bool { return c.MinInSync != want }) {
		text := fmt.Sprintf("All partitions have min-in-sync %d", want)
		n.emit(Event{Kind: "setting", Subject: "cluster", Text: text})
	}
}
