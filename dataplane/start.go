package dataplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/gateway"
	"github.com/holdfast-io/holdfast/dataplane/history"
	"github.com/holdfast-io/holdfast/dataplane/metrics"
	"github.com/holdfast-io/holdfast/dataplane/peer"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/storage"
)

func start(ctx context.Context, c Config, join joinFunc) (*DataNode, error) {
	c = c.WithDefaults()
	if err := c.Validate(); err != nil {
		return nil, fmt.Errorf("node configuration: %w", err)
	}
	n := &DataNode{
		cfg: c, cluster: &clusterState{}, registry: metrics.NewRegistry(c.Registerer),
		started: make(chan struct{}), stop: make(chan struct{}), failure: failure{done: make(chan struct{})},
		leaving: leaving{done: make(chan struct{})}, lists: newListSlots(),
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.fence.ctx, n.fence.cancel = context.WithCancel(n.ctx)
	n.joinWait, n.endJoinWait = context.WithTimeout(n.fence.ctx, joinTimeout)
	defer n.endJoinWait()
	for _, step := range []func(context.Context) error{
		n.openStorage,
		n.listen, // the node listens before it joins, because it registers its actual ports
		n.serveHTTP,
		func(ctx context.Context) error { return n.join(ctx, join) },
		n.startReplicas,
	} {
		if err := step(ctx); err != nil {
			return nil, errors.Join(fmt.Errorf("start node %s: %w", c.NodeID, err), n.Close())
		}
	}
	return n, nil
}

// openStorage opens the data directory, and recovers its replicas.
func (n *DataNode) openStorage(context.Context) error {
	n.metrics = metrics.NewCounters(n.registry, replica.MessageKindNames())
	if err := n.registry.Err(); err != nil {
		return fmt.Errorf("metrics: %w", err)
	}
	n.history = history.NewLog(n.cfg.WatchHistory)
	datadir.Restrict(n.cfg.DataDir, n.cfg.Logger)
	engine, err := storage.Open(storage.Options{
		Dir: n.cfg.DataDir, NodeID: n.cfg.NodeID,
		MemtableSize: n.cfg.MemtableSize, LogRetention: n.cfg.LogRetention,
		DiskReserve: n.cfg.DiskReserve, DiskResume: n.cfg.DiskResume, FreeSpace: n.cfg.FreeSpace,
		History: n.history,
		Logger:  n.cfg.Logger, Registerer: n.cfg.Registerer,
		OnFailure:    n.fail,
		OnCorruption: n.onCorruption, ScrubRate: n.cfg.ScrubRate,
		CompactRate: n.cfg.CompactRate, QuarantineLimit: n.cfg.QuarantineLimit, AddressSpace: n.cfg.AddressSpace,
	})
	if err != nil {
		return fmt.Errorf("open %s: %w", n.cfg.DataDir, err)
	}
	n.storage, n.recovered = engine, engine.TakeRecovered()
	identity := engine.Identity()
	n.self = replica.Peer{Node: n.cfg.NodeID, Store: identity.StoreID, Incarnation: identity.Incarnation}
	n.requests = newRequestIDs(identity.StoreID, identity.Incarnation)
	if n.cfg.Authorization.Enabled {
		n.loadAccessTable()
	}
	for _, lost := range engine.LostReplicas() {
		n.cfg.Logger.Error("replica lost; copying it from another node",
			slog.String("partition", lost.Partition.String()), slog.Any("err", lost.Reason))
	}
	return nil
}

// peerConfig returns the configuration of all connections to other nodes.
func (n *DataNode) peerConfig() peer.Config {
	return peer.Config{
		Self: n.self, Cluster: n.cluster, Network: n.cfg.Network, Certificates: n.cfg.Certificates,
		Now: n.cfg.Clock, Lease: n.cfg.Timings.Lease, Metrics: n.metrics, Logger: n.cfg.Logger,
		HTTPResponse: gateway.ResponseAtPeerPort(n.cfg.NodeID),
	}
}

// listen binds the peer address. Handshakes are refused until startReplicas has run.
func (n *DataNode) listen(context.Context) (err error) {
	if n.listener, err = peer.Listen(n.cfg.PeerAddr, n.peerConfig(), peerNode{n}); err != nil {
		return fmt.Errorf("listen on peer address %s: %w", n.cfg.PeerAddr, err)
	}
	n.closeListener = sync.OnceValue(n.listener.Close)
	return nil
}

// serveHTTP starts the gateway. The gateway answers 503 until the node is ready.
func (n *DataNode) serveHTTP(context.Context) error {
	var err error
	if n.http, err = n.cfg.ListenHTTP(n.cfg.HTTPAddr); err != nil {
		return fmt.Errorf("listen on HTTP address %s: %w", n.cfg.HTTPAddr, err)
	}
	n.gateway, err = gateway.New(gateway.Options{
		Backend: backend{n}, StorageAdmin: storageAdmin{n.storage}, Limits: n.cfg.Limits, Logger: n.cfg.Logger,
		Registerer: n.cfg.Registerer, Gatherer: n.cfg.Gatherer,
		Certificates: n.cfg.Certificates, Insecure: n.cfg.Insecure, Authorization: n.cfg.Authorization,
		Hosts: slices.Concat(n.cfg.AllowedHosts, []string{n.cfg.HTTPAddr, n.cfg.AdvertiseHTTPAddr}),
	})
	if err != nil {
		return errors.Join(err, n.http.Close())
	}
	n.gateway.SetAccessTable(n.accessTable)
	n.background.Go(func() {
		if err := n.gateway.Serve(n.http); err != nil {
			n.fail(err)
		}
	})
	return nil
}
