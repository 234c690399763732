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
	raisesFactor := next.ReplicationFactor > t.old.Settings.ReplicationFactor
	if t.old.Placed() && raisesFactor && next.ReplicationFactor > active {
		return fmt.Errorf("%w: replication factor %d needs as many active nodes, and the cluster has %d; "+
			"start more nodes first", ErrInvalid, next.ReplicationFactor, active)
	}
	if next.Backup.IsSet() && t.old.Application != DataNodeApplication {
		return fmt.Errorf("%w: the cluster serves application %q, and only data nodes make backups",
			ErrInvalid, t.old.Application)
	}

	old := t.old.Settings.Backup
	if next.Backup.URL != old.URL || next.Backup.Every != old.Every || next.Backup.ChangesEvery != old.ChangesEvery {
		t.restartBackups(next.Backup)
	}
	if next != t.old.Settings {
		t.settings = &next
	}
	return nil
}

// CanAdjustMinInSync reports whether a partition's min-in-sync differs from the setting and can be adjusted now.
func CanAdjustMinInSync(c *partition.Configuration, s *partition.Settings) bool {
	lowers := s.MinInSync < c.MinInSync
	canRaise := s.MinInSync > c.MinInSync && len(c.Replicas) >= s.MinInSync
	return lowers || canRaise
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
func (rec *eventRecorder) adjustMinInSync() {
	want := rec.next.Settings.MinInSync
	if !slices.ContainsFunc(rec.next.Partitions, func(c partition.Configuration) bool { return c.MinInSync != want }) {
		text := fmt.Sprintf("All partitions have min-in-sync %d", want)
		rec.emit(Event{Kind: partition.EventSetting, Subject: "cluster", Text: text})
	}
}
