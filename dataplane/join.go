package dataplane

import (
	"context"
	"fmt"
	"path/filepath"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/partition"
)

// joinFunc is joinCluster, or its replacement in tests.
type joinFunc func(context.Context, mapclient.Config) (clusterClient, error)

func joinCluster(ctx context.Context, c mapclient.Config) (clusterClient, error) {
	return mapclient.Join(ctx, c)
}

// join registers the node with the coordinators, together with the replicas on its disk.
func (n *DataNode) join(ctx context.Context, register joinFunc) error {
	httpAddr, err := advertisedAddr(n.cfg.HTTPAddr, n.cfg.AdvertiseHTTPAddr, n.HTTPAddr())
	if err != nil {
		return err
	}
	peerAddr, err := advertisedAddr(n.cfg.PeerAddr, n.cfg.AdvertisePeerAddr, n.PeerAddr())
	if err != nil {
		return err
	}

	identity := n.storage.Identity()
	recovered := n.recoveredReplicas()
	config := mapclient.Config{
		NodeID:              n.cfg.NodeID,
		Application:         n.cfg.Application,
		Zone:                n.cfg.Zone,
		Machine:             n.cfg.Machine,
		HTTPAddr:            httpAddr,
		PeerAddr:            peerAddr,
		Services:            n.redis.services(),
		ServesAddressChecks: true,

		Coordinators:     n.cfg.Coordinators,
		CoordinatorsFile: filepath.Join(n.cfg.DataDir, "coordinators.json"),
		Certificates:     n.cfg.Certificates,
		Insecure:         n.cfg.Insecure,
		Network:          n.cfg.Network,
		Logger:           n.cfg.Logger,
		ClusterClock:     n.clusterClock,

		Store:                identity.StoreID,
		Incarnation:          identity.Incarnation,
		AcceptedIncarnation:  identity.Accepted,
		AcceptedMapVersion:   identity.AcceptedMapVersion,
		LaterIncarnations:    identity.LaterIncarnations,
		ClusterID:            identity.ClusterID,
		Settings:             identity.Settings,
		StoredClusterVersion: n.storage.ClusterVersion,
		StoredReplicas:       recovered,

		CurrentReplicas: func(frozenUpTo uint64) []partition.StoredReplica {
			return n.currentReplicas(recovered, frozenUpTo)
		},
		Report:              func() mapclient.Report { return n.heartbeat(recovered) },
		OnAccepted:          n.storage.AcceptIncarnation,
		OnMap:               n.cluster.setMap,
		OnFenced:            n.setFenced,
		OnRejected:          n.onRejected,
		OnCoordinatorStatus: n.setCoordinatorStatus,
	}
	if n.cfg.Authorization.Enabled {
		config.RBACPolicy = n.rbacPolicy
		config.OnRBACPolicy = n.setRBACPolicy
	}

	c, err := register(ctx, config)
	if err != nil {
		return fmt.Errorf("join the cluster: %w", err)
	}
	n.cluster.joined.Store(&c)
	n.storedSettings = c.Map().Settings
	if err := n.storage.BindCluster(c.ClusterID(), n.storedSettings); err != nil {
		return fmt.Errorf("join the cluster: %w", err)
	}

	// The client calls OnMap on another goroutine, which may not have run yet.
	select {
	case <-n.cluster.firstMapStored:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("join the cluster: wait for the map: %w", context.Cause(ctx))
	}
}

// recoveredReplicas returns the replicas that storage found on disk, for the registration. A lost replica is listed
// with only its partition, which is how StoredReplica.IsLost recognizes it.
func (n *DataNode) recoveredReplicas() []partition.StoredReplica {
	var replicas []partition.StoredReplica
	for _, r := range n.recovered {
		replicas = append(replicas, partition.StoredReplica{
			Partition:     r.Partition,
			Epoch:         r.AdoptedEpoch,
			Lineage:       r.Lineage,
			Configuration: r.Configuration,
			Mark:          r.Mark,
		})
	}
	for _, l := range n.storage.LostReplicas() {
		replicas = append(replicas, partition.StoredReplica{Partition: l.Partition})
	}
	return replicas
}

// freeze is the map version up to which the replicas must adopt no configuration, because the
// coordinators were restored from an old backup (see replica.ExecutorGroup.Freeze). The executors receive the
// version when they start.
type freeze struct {
	sync.Mutex
	version          uint64 // replica.NotFrozen unless the coordinators have requested a freeze
	executorsRunning bool   // later freezes go directly to the executors
}

// currentReplicas lists the replicas for a new registration with coordinators that were restored from an old backup,
// and therefore may not know the latest epochs. Unless frozenUpTo is replica.NotFrozen, the replicas then adopt nothing
// until a map above that version arrives. Until the executors run, currentReplicas returns the recovered replicas.
func (n *DataNode) currentReplicas(recovered []partition.StoredReplica, frozenUpTo uint64) []partition.StoredReplica {
	n.freeze.Lock()
	n.freeze.version = max(n.freeze.version, frozenUpTo)
	running := n.freeze.executorsRunning
	n.freeze.Unlock()

	if !running {
		return recovered
	}
	return n.executors.Replicas(frozenUpTo)
}
