package dataplane

import (
	"context"
	"fmt"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
)

// joinFunc is joinCluster, or its replacement in tests.
type joinFunc func(context.Context, cluster.Config) (clusterClient, error)

func joinCluster(ctx context.Context, c cluster.Config) (clusterClient, error) {
	return cluster.Join(ctx, c)
}

// join registers the node with the coordinators, together with the replicas on its disk.
func (n *DataNode) join(ctx context.Context, join joinFunc) error {
	httpAddr, err := advertisedAddr(n.cfg.HTTPAddr, n.cfg.AdvertiseHTTPAddr, n.HTTPAddr())
	if err != nil {
		return err
	}
	peerAddr, err := advertisedAddr(n.cfg.PeerAddr, n.cfg.AdvertisePeerAddr, n.PeerAddr())
	if err != nil {
		return err
	}
	identity, recovered := n.storage.Identity(), n.recoveredReplicas()
	config := cluster.Config{
		NodeID: n.cfg.NodeID, Coordinators: n.cfg.Coordinators, Application: n.cfg.Application, Zone: n.cfg.Zone,
		HTTPAddr: httpAddr, PeerAddr: peerAddr, AnswersAddressChecks: true,
		Store: identity.StoreID, Incarnation: identity.Incarnation,
		AcceptedIncarnation: identity.Accepted, AcceptedMapVersion: identity.AcceptedMapVersion, LaterIncarnations: identity.LaterIncarnations,
		OnAccepted: n.storage.AcceptIncarnation, ClusterID: identity.ClusterID, Settings: identity.Settings,
		StoredReplicas: recovered, CurrentReplicas: func(frozenUpTo uint64) []cluster.StoredReplica { return n.currentReplicas(recovered, frozenUpTo) },
		Report: n.heartbeat, OnMap: n.cluster.setMap, OnFenced: n.setFenced, OnRefused: n.onRefused, OnCoordinatorStatus: n.setCoordinatorStatus, ManagesReplication: true,
		Certificates: n.cfg.Certificates, Insecure: n.cfg.Insecure, Network: n.cfg.Network, Logger: n.cfg.Logger,
	}
	if n.cfg.Authorization.Enabled {
		config.AccessTable, config.OnAccessTable = n.accessTable, n.setAccessTable
	}
	c, err := join(ctx, config)
	if err != nil {
		return fmt.Errorf("join the cluster: %w", err)
	}
	n.cluster.joined.Store(&c)
	if err := n.storage.BindCluster(c.ClusterID(), c.Map().Settings); err != nil {
		return fmt.Errorf("join the cluster: %w", err)
	}
	return nil
}

// recoveredReplicas returns the replicas that storage found on disk, for the registration. Lost
// ones have no lineage.
func (n *DataNode) recoveredReplicas() []cluster.StoredReplica {
	var replicas []cluster.StoredReplica
	for _, r := range n.recovered {
		replicas = append(replicas, cluster.StoredReplica{Partition: r.Partition, Epoch: r.AdoptedEpoch, Lineage: r.Lineage, Configuration: r.Configuration})
	}
	for _, l := range n.storage.LostReplicas() {
		replicas = append(replicas, cluster.StoredReplica{Partition: l.Partition})
	}
	return replicas
}

// freeze is the map version up to which the replicas must adopt no configuration, because the
// coordinators were restored from an old backup (see replica.Shard.Freeze). The executors get it when
// they start.
type freeze struct {
	sync.Mutex
	version          uint64
	executorsRunning bool
}

// currentReplicas returns the replicas for a repeated registration: the coordinators were restored
// from an old backup, and the replicas may have adopted later epochs. If frozenUpTo is not zero, the
// replicas adopt nothing from then on until a map above that version. Before the executors run,
// currentReplicas returns the recovered replicas.
func (n *DataNode) currentReplicas(recovered []cluster.StoredReplica, frozenUpTo uint64) []cluster.StoredReplica {
	n.freeze.Lock()
	n.freeze.version = max(n.freeze.version, frozenUpTo)
	running := n.freeze.executorsRunning
	n.freeze.Unlock()
	if !running {
		return recovered
	}
	return n.executors.Replicas(frozenUpTo, n.ctx.Done())
}
