package dataplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/coordinator/ops/httprelay"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/gateway"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/history"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/executor"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
)

// ErrClosed means that the node was closed.
var ErrClosed = errors.New("node is closed")

// backupBufferDivisor gives the size of a scheduled backup's buffer, as a fraction of Config.MemtableSize.
const backupBufferDivisor = 8

// DataNode is a running data node. Its methods are safe for concurrent use.
type DataNode struct {
	cfg        Config
	self       replica.Peer
	storage    *storage.Engine
	recovered  []storage.RecoveredReplica // loadReplicas hands the replicas to the executors, and clears the field
	cluster    *clusterState
	requestIDs *requestIDs
	rbacPolicy *access.Policy // the policy of the data directory; nil if none is stored, or authorization is off
	metrics    *metrics.Counters
	history    *history.Log // the newest changes of all replicas
	registry   *metrics.Registry
	backups    *backup.Scheduler
	recorder   *backup.Recorder

	listener       *peer.Listener
	closeListener  func() error // listener.Close, called at most once
	links          *peer.Links
	snapshots      snapshots
	captures       *capture.Server // the server for backup requests
	requestService *request.Service
	gateway        *gateway.Gateway
	http           net.Listener
	redis          redisPorts
	httpClient     *httprelay.Client // the client for the HTTP ports of other servers

	// startReplicas sets these fields before it sets ready. They do not change afterwards.
	published executor.Published // the replicas' state, which any goroutine may read without asking an executor
	executors executor.Set       // the goroutines that drive the replicas
	watches   *watches

	clusterClock *clusterclock.Clock

	listSlots chan struct{} // a semaphore for the pages of keys that are being built

	cold       executor.ColdQueues // reads that miss the page cache wait here for the disk
	saturation diskSaturation

	ready   atomic.Bool   // true while the replicas run; backend.Ready checks further conditions
	started chan struct{} // startReplicas closes the channel after it has set ready
	freeze  freeze
	catchUp catchUp
	leaving leaving
	fence   fence

	isolated    atomic.Bool // the node can serve no partition, not even by forwarding
	noticeLog   noticeLog
	longestHold atomic.Int64 // the longest time.Duration for which a backup has stopped a primary's commits
	// storedSettings are the cluster's settings in the data directory. After join, only setMap uses the field.
	storedSettings partition.Settings
	copyLog        copyLog // only setMap uses the field

	failOnce  sync.Once
	failed    context.Context // fail cancels the context, with the reason as its cause
	setFailed context.CancelCauseFunc

	// joinWait is cancelled when requests no longer wait for the node to join.
	joinWait    context.Context
	endJoinWait context.CancelFunc
	ctx         context.Context // cancelled when the node closes
	cancel      context.CancelFunc

	stop       chan struct{}  // closing this channel stops the workers
	workers    sync.WaitGroup // these goroutines use storage, so they exit before storage closes
	background sync.WaitGroup // all other goroutines of the node
	// deletionReporter makes a last report after ctx is cancelled, so it exits before the coordinators' client closes.
	deletionReporter sync.WaitGroup

	closeOnce sync.Once
	closeErr  error
}

// Start starts a node, and returns once the coordinators' map names this incarnation. Until then, the HTTP interface
// responds with 503 and the reason. ctx limits only the startup, not the life of the node.
//
// Start fails if the configuration, the data directory or an address is wrong. If the coordinators
// reject the node, the error is a *cluster.RejectedError.
func Start(ctx context.Context, c Config) (*DataNode, error) { return start(ctx, c, joinCluster) }

// HTTPAddr returns the address of the HTTP interface, with its actual port.
func (n *DataNode) HTTPAddr() string { return n.http.Addr().String() }

// PeerAddr returns the address for other nodes, with its actual port.
func (n *DataNode) PeerAddr() string { return n.listener.Addr() }

// Done returns a channel that is closed when the node cannot continue: its disk failed, or the
// coordinators reject it permanently. Err then returns the reason. The caller must still close the
// node.
func (n *DataNode) Done() <-chan struct{} { return n.failed.Done() }

// Err returns nil until Done is closed, and then the reason. The reason is a *cluster.RejectedError if the
// coordinators reject the node.
func (n *DataNode) Err() error { return context.Cause(n.failed) }

// hasStarted reports whether startReplicas has succeeded. Unlike ready, it stays true when the node closes.
func (n *DataNode) hasStarted() bool {
	select {
	case <-n.started:
		return true
	default:
		return false
	}
}

// fail ends the node's service permanently. It does not block.
func (n *DataNode) fail(err error) {
	n.failOnce.Do(func() {
		if n.Fenced() == nil { // for a fenced node, setFenced has already logged the reason
			n.cfg.Logger.Error("node failed; its process must restart", slog.Any("err", err))
		}
		n.setFailed(err)
		if n.cfg.Failed != nil {
			n.background.Go(func() { n.cfg.Failed(err) })
		}
	})
}

// start is Start with a replaceable way to join the cluster, for tests.
func start(ctx context.Context, c Config, join joinFunc) (*DataNode, error) {
	c = c.WithDefaults()
	if err := c.Validate(); err != nil {
		return nil, fmt.Errorf("node configuration: %w", err)
	}

	n := newDataNode(c)
	defer n.endJoinWait()

	steps := []func(context.Context) error{
		n.registerMetrics,
		n.openStorage,
		n.listen, // the node listens before it joins, because it registers its actual ports
		n.startRequestService,
		n.serveHTTP,
		n.serveRedis,
		func(ctx context.Context) error { return n.join(ctx, join) },
		n.startReplicas,
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return nil, errors.Join(fmt.Errorf("start node %s: %w", c.NodeID, err), n.Close())
		}
	}
	return n, nil
}

// newDataNode returns a node that has opened neither its data directory nor any port.
func newDataNode(c Config) *DataNode {
	n := &DataNode{
		cfg:        c,
		cluster:    &clusterState{firstMapStored: make(chan struct{})},
		registry:   metrics.NewRegistry(c.Registerer),
		started:    make(chan struct{}),
		stop:       make(chan struct{}),
		leaving:    leaving{done: make(chan struct{})},
		listSlots:  newListSlots(),
		httpClient: httprelay.NewClient(c.Certificates, c.DialHTTP),
	}
	n.clusterClock = clusterclock.New(clusterclock.Server{ID: string(c.NodeID)})
	n.captures = capture.NewServer(captureNode{backend{n}})

	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.failed, n.setFailed = context.WithCancelCause(context.Background())
	n.fence.ctx, n.fence.cancel = context.WithCancel(n.ctx)
	n.joinWait, n.endJoinWait = context.WithTimeout(n.fence.ctx, joinTimeout)
	return n
}

// registerMetrics registers the node's counters. It creates the backup workers, which register their own.
func (n *DataNode) registerMetrics(context.Context) error {
	n.metrics = metrics.NewCounters(n.registry, replica.MessageKindNames())
	n.backups = backup.NewScheduler(n.cfg.OpenRepository, backupSource{backend{n}}, n.cfg.Logger, n.registry)
	n.backups.BufferBytes = int(n.cfg.MemtableSize / backupBufferDivisor)
	spoolDir := filepath.Join(n.cfg.DataDir, backupSpoolDir)
	n.recorder = backup.NewRecorder(n.cfg.OpenRepository, backupSource{backend{n}}, spoolDir, n.cfg.Logger, n.registry)
	n.recorder.BufferBytes = n.backups.BufferBytes
	if err := n.registry.Err(); err != nil {
		return fmt.Errorf("metrics: %w", err)
	}
	return nil
}

// openStorage opens the data directory, and recovers its replicas.
func (n *DataNode) openStorage(context.Context) error {
	n.history = history.NewLog(n.cfg.WatchHistory)
	datadir.Restrict(n.cfg.DataDir, n.cfg.Logger)
	engine, err := storage.Open(storage.Options{
		Dir:               n.cfg.DataDir,
		NodeID:            n.cfg.NodeID,
		MemtableSize:      n.cfg.MemtableSize,
		WALRetention:      n.cfg.WALRetention,
		DiskReserve:       n.cfg.DiskReserve,
		DiskResume:        n.cfg.DiskResume,
		FreeSpace:         n.cfg.FreeSpace,
		History:           n.history,
		Logger:            n.cfg.Logger,
		Registerer:        n.cfg.Registerer,
		OnFailure:         n.fail,
		OnCorruption:      n.onCorruption,
		ScrubRate:         n.cfg.ScrubRate,
		CompactRate:       n.cfg.CompactRate,
		MaintenanceRate:   n.cfg.MaintenanceRate,
		MemoryLimit:       n.cfg.MemoryLimit,
		QuarantineLimit:   n.cfg.QuarantineLimit,
		IsFullyReplicated: n.isFullyReplicated,
		AddressSpace:      n.cfg.AddressSpace,
	})
	if err != nil {
		return fmt.Errorf("open %s: %w", n.cfg.DataDir, err)
	}

	n.storage = engine
	n.recovered = engine.TakeRecovered()
	identity := engine.Identity()
	n.self = replica.Peer{Node: n.cfg.NodeID, Store: identity.StoreID, Incarnation: identity.Incarnation}
	n.requestIDs = newRequestIDs(identity.StoreID, identity.Incarnation)
	if n.cfg.Authorization.Enabled {
		n.loadRBACPolicy()
	}

	for _, lost := range engine.LostReplicas() {
		n.cfg.Logger.Error("replica lost; keeping its file in the quarantine, "+
			"and copying it from another node if one has it",
			slog.String("partition", lost.Partition.String()), slog.Any("err", lost.Reason))
	}
	return nil
}

// peerConfig returns the configuration of all connections to other nodes.
func (n *DataNode) peerConfig() peer.Config {
	return peer.Config{
		Self:         n.self,
		Cluster:      n.cluster,
		Network:      n.cfg.Network,
		Certificates: n.cfg.Certificates,
		Now:          n.cfg.Clock,
		ClusterClock: n.clusterClock,
		Lease:        n.cfg.Timings.Lease,
		Metrics:      n.metrics,
		Logger:       n.cfg.Logger,
		HTTPResponse: gateway.ResponseAtPeerPort(n.cfg.NodeID),
		BufferBytes:  n.cfg.InboxBytes,
	}
}

// listen binds the peer address. Handshakes are rejected until startReplicas has run.
func (n *DataNode) listen(context.Context) (err error) {
	if n.listener, err = peer.Listen(n.cfg.PeerAddr, n.peerConfig(), peerNode{n}); err != nil {
		return fmt.Errorf("listen on peer address %s: %w", n.cfg.PeerAddr, err)
	}
	n.closeListener = sync.OnceValue(n.listener.Close)
	return nil
}

// startRequestService creates the service that the HTTP and Redis ports share.
func (n *DataNode) startRequestService(context.Context) (err error) {
	n.requestService, err = request.New(request.Options{
		Backend:       backend{n},
		Limits:        n.cfg.Limits,
		Logger:        n.cfg.Logger,
		Registerer:    n.cfg.Registerer,
		Certificates:  n.cfg.Certificates,
		Authorization: n.cfg.Authorization,
		SavedHour:     n.loadHour(),
		ClusterClock:  n.clusterClock,
	})
	if err != nil {
		return err
	}

	n.requestService.Authorizer.SetPolicy(n.rbacPolicy)
	n.workers.Go(n.saveHourLoop)
	return nil
}

// listenForClients opens a port whose socket buffers fit the node's memory limit.
func (n *DataNode) listenForClients(addr string) (net.Listener, error) {
	l, err := n.cfg.ListenHTTP(addr)
	if err != nil {
		return nil, err
	}
	n.cfg.Limits.ConnLimits().LimitBuffers(l)
	return l, nil
}

// serveHTTP starts the gateway. The gateway returns 503 until the node is ready.
func (n *DataNode) serveHTTP(context.Context) error {
	var err error
	if n.http, err = n.listenForClients(n.cfg.HTTPAddr); err != nil {
		return fmt.Errorf("listen on HTTP address %s: %w", n.cfg.HTTPAddr, err)
	}

	n.gateway, err = gateway.New(gateway.Options{
		Backend:        backend{n},
		Requests:       n.requestService,
		HTTPClient:     n.httpClient,
		NodeConfig:     n.cfg,
		StorageAdmin:   storageAdmin{n.storage},
		Capture:        n.captures.Call,
		Logger:         n.cfg.Logger,
		Registerer:     n.cfg.Registerer,
		Gatherer:       n.cfg.Gatherer,
		Version:        n.cfg.Version,
		Origins:        n.cfg.AllowedOrigins,
		Insecure:       n.cfg.Insecure,
		OldLocks:       n.oldLocks,
		DiskSaturation: n.saturation.get,
		Hosts:          slices.Concat(n.cfg.AllowedHosts, []string{n.cfg.HTTPAddr, n.cfg.AdvertiseHTTPAddr}),
		SharedSettings: n.cfg.sharedSettings(),
	})
	if err != nil {
		return errors.Join(err, n.http.Close())
	}

	n.background.Go(func() {
		if err := n.gateway.Serve(n.http); err != nil {
			n.fail(err)
		}
	})
	return nil
}
