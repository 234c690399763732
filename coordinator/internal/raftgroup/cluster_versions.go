package raftgroup

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// coordinatorClusterVersions returns the highest cluster version that each member knows. The cluster version is the
// version of all formats that the cluster's processes write.
func (mb *Member) coordinatorClusterVersions(recorded []state.ProcessClusterVersion) []state.ProcessClusterVersion {
	var clusterVersions []state.ProcessClusterVersion
	for _, id := range slices.Sorted(maps.Keys(mb.voters.Stores())) {
		highest := mb.highestClusterVersionOf(id, recorded)
		clusterVersions = append(clusterVersions, state.ProcessClusterVersion{Name: id, Highest: highest})
	}
	return clusterVersions
}

// highestClusterVersionOf returns the highest cluster version that a member knows. For a disconnected member it falls
// back to the recorded one, and then to the current cluster version.
func (mb *Member) highestClusterVersionOf(id string, recorded []state.ProcessClusterVersion) partition.ClusterVersion {
	if id == mb.config.ID {
		return partition.HighestClusterVersion()
	}
	if h, connected := mb.handshakeOf(id); connected {
		return h.ClusterVersions.Highest
	}

	for _, p := range recorded {
		if p.Name == id {
			return p.Highest
		}
	}
	return max(mb.fsm.Map().ClusterVersion, partition.OldestSupportedClusterVersion)
}

// RecordClusterVersions commits the coordinators' highest cluster versions if they have changed. It runs on the
// leader, and returns the errors of Commit.
func (mb *Member) RecordClusterVersions(ctx context.Context) error {
	recorded := mb.fsm.Upgrade().Coordinators
	clusterVersions := mb.coordinatorClusterVersions(recorded)
	if slices.Equal(clusterVersions, recorded) {
		return nil
	}
	_, err := mb.Commit(ctx, state.RecordCoordinators{Coordinators: clusterVersions})
	return err
}

// bootstrapClusterVersionWait limits how long the first leader waits to learn the other members' cluster versions.
// Without them, the cluster runs at the oldest supported version for a day. The limit exceeds the 30 s for which the
// DNS of Kubernetes may remember that a new member's name did not exist.
const bootstrapClusterVersionWait = 40 * time.Second

// bootstrapClusterVersion returns the cluster version of a new cluster: the highest one that all coordinators know.
func (mb *Member) bootstrapClusterVersion() partition.ClusterVersion {
	if mb.config.ClusterID != "" {
		return partition.OldestSupportedClusterVersion // recreated coordinators learn the real one from the nodes
	}

	clusterVersion := partition.HighestClusterVersion()
	for _, p := range mb.coordinatorClusterVersions(nil /* recorded */) {
		clusterVersion = min(clusterVersion, p.Highest)
	}
	return clusterVersion
}

// knowsBootstrapClusterVersion reports whether bootstrapClusterVersion has all the handshakes that it needs. A member
// may have bootstrapped the group over its own links, before this one could connect to it.
func (mb *Member) knowsBootstrapClusterVersion() bool {
	if mb.config.ClusterID != "" {
		return true // recreated coordinators need no handshake
	}

	for id := range mb.voters.Stores() {
		if _, connected := mb.handshakeOf(id); !connected && id != mb.config.ID {
			return false
		}
	}
	return true
}

// clusterVersion returns the cluster version, as far as this coordinator knows.
func (d *Discovery) clusterVersion() partition.ClusterVersion {
	return max(d.dir.record().ClusterVersion, d.fsm.Map().ClusterVersion)
}

// checkClusterVersions returns an error unless both sides of a connection know the cluster version. Followers of the
// map are exempt. If another member runs at a cluster version that is too new or too old, the coordinator stops.
func (d *Discovery) checkClusterVersions(h protocol.Handshake) error {
	if h.Role == protocol.RoleFollower {
		return nil
	}
	if err := h.ClusterVersions.Cluster.Check(); err != nil && d.IsMember(h) {
		d.scope.Fail(fmt.Errorf("join the other coordinators: %w", err))
	}
	if err := h.CheckClusterSupported(d.clusterVersion()); err != nil {
		d.scope.Fail(fmt.Errorf("join the other coordinators: %w", err))
		return err
	}
	return h.ClusterVersions.Check(d.clusterVersion())
}

// StoreClusterVersion writes the cluster version of the applied map to member.json, if it was raised. An error
// stops the coordinator.
func (mb *Member) StoreClusterVersion() {
	if err := mb.dir.raiseClusterVersion(mb.fsm.Map().ClusterVersion); err != nil {
		mb.scope.Fail(err)
	}
}

// raiseClusterVersion records the cluster version that a binary must know to read the directory.
func (d *directory) raiseClusterVersion(clusterVersion partition.ClusterVersion) error {
	if clusterVersion <= d.record().ClusterVersion {
		return nil
	}
	return d.update(func(m *memberRecord) { m.ClusterVersionMark = max(m.ClusterVersion, clusterVersion).Mark() })
}
