package raftgroup

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	defaultPartitions        = 256
	defaultReplicationFactor = 3
)

// SettingsWithDefaults returns the settings that a new cluster is created with.
func SettingsWithDefaults(s partition.Settings) partition.Settings {
	s.Partitions = cmp.Or(s.Partitions, defaultPartitions)
	s.ReplicationFactor = cmp.Or(s.ReplicationFactor, defaultReplicationFactor)
	s.FixedMinInSync = s.MinInSync != 0
	s.MinInSync = cmp.Or(s.MinInSync, partition.Majority(s.ReplicationFactor))
	s.ExpectNodes = cmp.Or(s.ExpectNodes, s.ReplicationFactor)
	return s
}

// createCluster commits the cluster's ID and settings. It returns false if that failed.
func (mb *Member) createCluster() bool {
	command := state.CreateCluster{
		ClusterID:      mb.config.ClusterID,
		Recreated:      mb.config.ClusterID != "",
		ClusterVersion: mb.bootstrapClusterVersion(),
		Application:    cmp.Or(mb.config.Application, state.DataNodeApplication),
		Settings:       SettingsWithDefaults(mb.config.Settings),
	}
	if command.ClusterID == "" {
		var id [16]byte
		_, _ = rand.Read(id[:]) // rand.Read never fails
		command.ClusterID = hex.EncodeToString(id[:])
	}

	if _, err := mb.CommitInternal(command); err != nil {
		mb.log.Warn("cluster not created; retrying", "err", err)
		return false
	}
	mb.logClusterCreated(&command)
	return true
}

func (mb *Member) logClusterCreated(command *state.CreateCluster) {
	_, unassigned := mb.discovery.callers.foreignTo(command.ClusterID)
	if command.Recreated {
		mb.log.Warn("coordinators recreated for an existing cluster: the map is frozen until holdfast recover map",
			"cluster", command.ClusterID)
	}
	mb.log.Info("cluster created",
		"cluster", command.ClusterID, "settings", command.Settings, "elapsed", mb.scope.Now(), "nodes", unassigned)
	if s := command.Settings; s.MinInSync == s.ReplicationFactor {
		mb.log.Warn("every replica must store a write before it is acknowledged: "+
			"while a node is down, its partitions accept no writes",
			"replication_factor", s.ReplicationFactor, "min_in_sync", s.MinInSync)
	}
}

// saveClusterSettings waits until this member has applied the cluster's creation, and writes the
// settings to member.json. It stops the coordinator if its configuration contradicts an immutable setting.
func (mb *Member) saveClusterSettings() {
	if !mb.awaitCluster() {
		return
	}
	mb.scope.Go(mb.warnOfIgnoredSettings)

	m := mb.fsm.Map()
	if mb.dir.record().ClusterID == m.ClusterID {
		return // an earlier process saved the settings, and OpenDir has checked them
	}

	err := mb.dir.update(func(record *memberRecord) {
		record.ClusterID = m.ClusterID
		record.Application = m.Application
		record.Settings = m.Settings
	})
	if err != nil {
		mb.scope.Fail(err)
		return
	}
	if err := mb.dir.checkSettings(mb.dir.record()); err != nil {
		mb.scope.Fail(err)
	}
}

// awaitCluster waits until this member has applied the cluster's creation. It returns false if the coordinator stops.
func (mb *Member) awaitCluster() bool {
	for {
		nextMap := mb.fsm.NextMap() // this comes first, so that no map is missed
		if mb.fsm.Map().ClusterID != "" {
			return true
		}

		select {
		case <-mb.scope.Context().Done():
			return false
		case <-nextMap:
		}
	}
}

// ignoredSettingsDelay gives a starting member time to catch up with the leader's log.
const ignoredSettingsDelay = 3 * time.Second

// warnOfIgnoredSettings warns if the configured settings differ from the cluster's current ones, because an operator
// who edited the flags may expect them to take effect.
func (mb *Member) warnOfIgnoredSettings() {
	if !mb.awaitReady(ignoredSettingsDelay) {
		return
	}

	// A setting that is zero was not given.
	given := mb.config.Settings
	current := mb.fsm.Map().Settings
	factorDiffers := given.ReplicationFactor != 0 && given.ReplicationFactor != current.ReplicationFactor
	minInSyncDiffers := given.MinInSync != 0 && given.MinInSync != current.MinInSync
	if factorDiffers || minInSyncDiffers {
		mb.log.Warn("replication-factor and min-in-sync ignored: "+
			"they apply only when the cluster is created; change them with holdfast settings set",
			"replication_factor", current.ReplicationFactor, "min_in_sync", current.MinInSync)
	}
}

// awaitReady waits for the first tick at which this member is ready. It returns false if the coordinator stops.
func (mb *Member) awaitReady(interval time.Duration) bool {
	for mb.scope.WaitTick(interval) {
		if mb.Ready() == nil {
			return true
		}
	}
	return false
}

// checkSettings returns an error if this coordinator's configuration contradicts the immutable settings in member.json.
func (d *directory) checkSettings(m memberRecord) error {
	if m.ClusterID == "" {
		return nil // this member has not saved the cluster's settings yet
	}

	if given := d.config.ClusterID; given != "" && given != m.ClusterID {
		return fmt.Errorf("cluster-id is %s, but the data directory belongs to cluster %s: "+
			"give all coordinators the same cluster-id, and empty directories", given, m.ClusterID)
	}
	if err := compareSettings(d.config, m); err != nil {
		return fmt.Errorf("join cluster %s: %w", m.ClusterID, err)
	}
	return nil
}

// compareSettings returns an error that names every immutable setting whose given value differs from the
// stored one. A zero value counts as not given.
func compareSettings(given *Config, stored memberRecord) error {
	var errs []error
	if n := given.Settings.Partitions; n != 0 && n != stored.Settings.Partitions {
		errs = append(errs, fmt.Errorf("partitions is %d, but the cluster was created with %d; "+
			"for another number, restore a backup into a new cluster", n, stored.Settings.Partitions))
	}
	if given.Settings.Ephemeral && !stored.Settings.Ephemeral {
		errs = append(errs, errors.New("ephemeral is set, but the cluster was created without it"))
	}
	if given.Application != "" && given.Application != stored.Application {
		errs = append(errs, fmt.Errorf("application is %q, but the cluster was created for %q",
			given.Application, stored.Application))
	}
	return errors.Join(errs...)
}
