package dataplane

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/console"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/executor"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/snapshot"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// startReplicas starts the executors with the replicas from disk, and then accepts maps and
// connections of other nodes.
func (n *DataNode) startReplicas(context.Context) error {
	client := n.cluster.client()
	partitions := client.Map().Settings.Partitions
	earlierPromise := n.storage.Identity().HeldPromise

	// With each reply to a beacon, a replica promises not to accept another primary for some time. A restarted node
	// must honor these promises, so their duration must be on disk before the first reply (L2).
	if err := n.storage.PersistPromise(n.cfg.Timings.Promise); err != nil {
		return fmt.Errorf("promise: %w", err)
	}

	if err := n.createReplication(partitions, earlierPromise); err != nil {
		return err
	}
	if err := n.loadReplicas(); err != nil {
		return err
	}

	n.registerGauges()
	if err := n.registry.Err(); err != nil {
		return fmt.Errorf("metrics: %w", err)
	}

	n.storage.SetOnFlushed(func(id partition.ID, sequence uint64) { n.executors.Of(id).Trim(id, sequence) })
	n.runExecutors()
	n.background.Go(n.watches.run)

	n.cluster.acceptsPeers.Store(true)
	n.cluster.follow(n.setMap)
	n.catchUp.begin(client.Map(), n.cfg.NodeID)
	n.expectClocks()
	n.ready.Store(true)

	n.startBackgroundTasks()
	if n.Fenced() != nil { // if the node was fenced before it became ready, setFenced has skipped the replicas
		n.fenceReplicas()
	}

	n.logStart()
	close(n.started)
	return nil
}

// createReplication creates the links to other nodes, the snapshots' components, the executors and the watches.
func (n *DataNode) createReplication(partitions int, earlierPromise time.Duration) error {
	n.published = make(executor.Published, partitions)
	n.links = peer.NewLinks(n.peerConfig(), func(node partition.NodeID, up bool) { n.executors.SetConnected(node, up) })
	n.executors = make(executor.Set, n.cfg.Executors) // the snapshots keep this slice, and createExecutors fills it
	if err := n.createSnapshots(); err != nil {
		return err
	}
	n.createExecutors(earlierPromise)
	n.watches = newWatches(n, partitions)
	return nil
}

// startBackgroundTasks starts the periodic work of a node that has become ready.
func (n *DataNode) startBackgroundTasks() {
	n.background.Go(n.detectIsolation)
	n.workers.Go(n.trustVerifiedWAL)
	for _, makeBackups := range []func(context.Context){n.backups.Run, n.recorder.Run} {
		n.workers.Go(func() {
			if n.clusterClock.Await(n.ctx) == nil { // until then, a wrong local clock would date the backups
				makeBackups(n.ctx)
			}
		})
	}
	n.workers.Go(n.runStandby)
	n.deletionReporter.Go(n.reportDeletions)
	if n.cfg.Authorization.PolicyTimeout > 0 {
		n.background.Go(n.confirmRBACPolicy) // the node must be ready, or the first confirmation comes a second late
	}
}

// logStart logs the addresses at which the node serves.
func (n *DataNode) logStart() {
	advertised, _ := advertisedAddr(n.cfg.HTTPAddr, n.cfg.AdvertiseHTTPAddr, n.HTTPAddr()) // join has validated these
	n.cfg.Logger.Info("node started", slog.String("node", string(n.cfg.NodeID)),
		slog.String("addr", n.HTTPAddr()), slog.String("peer_addr", n.PeerAddr()),
		slog.String("console", console.URL(advertised, n.cfg.Certificates != nil)))
	n.logRedis()
}

// createExecutors creates the executors, and divides the executor groups among them.
func (n *DataNode) createExecutors(earlierPromise time.Duration) {
	n.cold = executor.NewColdQueues(n.cfg.MaxColdReads, n.metrics)
	startedAt := n.cfg.Clock()
	for i := range n.executors {
		n.executors[i] = executor.New(executor.Config{
			InboxBytes:   n.cfg.InboxBytes,
			Now:          n.cfg.Clock,
			Metrics:      n.metrics,
			Links:        n.links,
			Published:    n.published,
			ColdQueues:   n.cold,
			Host:         replicaHost{n},
			Workers:      &n.workers,
			WAL:          n.storage,
			Coordinators: n.cluster.client(),
			Snapshots:    n.snapshots.sender,
			Throttle:     n.snapshots.throttle,
		})
	}

	detector := &sharedSlowDetector{detector: replica.NewSlowDetector(n.self, n.cfg.Timings)}
	for group := range replica.ExecutorGroups {
		config := n.executorGroupConfig(group, startedAt, earlierPromise)
		config.DetectSlow = detector.update
		n.executors[n.executors.Index(group)].AddGroup(group, replica.NewExecutorGroup(config))
	}
}

// sharedSlowDetector lets all executors of a node use one detector of slow nodes. Each executor group calls it once
// per tick.
type sharedSlowDetector struct {
	mu       sync.Mutex
	detector *replica.SlowDetector
}

func (s *sharedSlowDetector) update(now replica.Time, times replica.AckTimes) (replica.Speeds, []replica.Observation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.detector.Update(now, times)
}

// flushedLogDivisor gives the fraction of the memtables' size that stays in memory after a flush, for replicas that are
// slightly behind. The fraction is small because the entries for a missing replica are retained on disk.
const flushedLogDivisor = 64

// executorGroupConfig returns the configuration of one of the groups into which the node divides its partitions.
func (n *DataNode) executorGroupConfig(group int, startedAt replica.Time, earlierPromise time.Duration) replica.Config {
	return replica.Config{
		Reserve:        n.executors[n.executors.Index(group)].Reserve,
		Self:           n.self,
		Timings:        n.cfg.Timings,
		StartedAt:      startedAt,
		EarlierPromise: earlierPromise,
		LogRetention:   int(min(n.cfg.MemtableSize, n.cfg.WALRetention) / flushedLogDivisor / replica.ExecutorGroups),
		ExpiryBatch:    expiryBatch(n.cfg.ExpiryRate),
		Owns:           func(id partition.ID) bool { return replica.ExecutorGroupOf(id) == group },
		Driver:         replicaHost{n},
	}
}

// expiryBatch converts a node's values per second to an executor group's values per tick. It is at least one.
func expiryBatch(rate int) int {
	return max(1, int(time.Duration(rate)*executor.TickInterval/(replica.ExecutorGroups*time.Second)))
}

// loadReplicas hands the recovered replicas to the executors.
func (n *DataNode) loadReplicas() error {
	for _, r := range n.recovered {
		if int(r.Partition) >= len(n.published) {
			return fmt.Errorf("found %v on disk, but the cluster has only %d partitions", r.Partition, len(n.published))
		}
		n.published.Install(r.Partition, r.State)
		n.executors.Of(r.Partition).Load(replica.Copy{
			Partition:     r.Partition,
			Lineage:       r.Lineage,
			Adopted:       r.AdoptedEpoch,
			Configuration: r.Configuration,
			Applied:       r.Applied,
			LoggedAt:      r.Logged,
			Log:           r.Log,
			State:         r.State,
			Mark:          r.Mark,
			Verified:      r.Verified,
		})
	}
	n.recovered = nil
	return nil
}

// runExecutors starts the executors' goroutines. It passes on a freeze that began during the join, so that no replica
// adopts a configuration while the coordinators recover their map.
func (n *DataNode) runExecutors() {
	n.freeze.Lock()
	defer n.freeze.Unlock()
	for _, e := range n.executors {
		e.Freeze(n.freeze.version)
		e.PublishStatus() // even the first heartbeat must include the corrupt and the unverified replicas
		n.workers.Go(func() { e.Run(n.stop) })
	}
	n.freeze.executorsRunning = true
}

// trustVerifiedWAL records a new or damaged WAL as intact as soon as all logs are verified, that is, compared with
// those of other replicas. Any records that the WAL lost no longer matter then (T5).
func (n *DataNode) trustVerifiedWAL() {
	const (
		pollDelay  = 250 * time.Millisecond
		retryDelay = time.Minute
	)

	var delay time.Duration // the first check happens at once
	for !n.storage.HasIntactWAL() {
		if !wait.Sleep(n.ctx, delay) {
			return
		}

		delay = pollDelay
		if n.reliesOnUnverifiedLog() {
			continue
		}
		if err := n.storage.TrustWAL(); err != nil {
			n.cfg.Logger.Warn("WAL not recorded as intact; retrying in 1m", slog.Any("err", err))
			delay = retryDelay
		}
	}
}

// reliesOnUnverifiedLog reports whether this node has an unverified replica that is assumed to contain every
// acknowledged write, namely an in-sync or eligible one. Other replicas may stay unverified for a long time, but
// nothing relies on them until they have caught up.
func (n *DataNode) reliesOnUnverifiedLog() bool {
	m := n.cluster.client().Map()
	isReliedOn := func(id partition.ID) bool {
		c, placed := m.Partition(id)
		return !placed || c.InSync(n.cfg.NodeID) || c.IsEligible(n.cfg.NodeID)
	}
	return slices.ContainsFunc(n.executors, func(e *executor.Executor) bool {
		return slices.ContainsFunc(e.Status().Unverified, isReliedOn)
	})
}

// snapshots groups the components that copy partitions between nodes.
type snapshots struct {
	sender     *snapshot.Sender
	receiver   *snapshot.Receiver
	throttle   *snapshot.Throttle
	compressor *snapshot.Compressor
}

// createSnapshots creates the components in n.snapshots. It does not copy any partition yet.
func (n *DataNode) createSnapshots() (err error) {
	s := &n.snapshots
	if s.compressor, err = snapshot.NewCompressor(); err != nil {
		return err
	}
	s.throttle = snapshot.NewThrottle()
	s.sender = snapshot.NewSender(n.fence.ctx, snapshot.SenderConfig{
		Primaries:  n.executors,
		Source:     n.storage,
		Links:      n.links,
		Counter:    n.metrics,
		Compressor: s.compressor,
		Throttle:   s.throttle,
		Logger:     n.cfg.Logger,
	})
	s.receiver = snapshot.NewReceiver(snapshot.ReceiverConfig{
		Memory:      n.cfg.MemtableSize,
		Partitions:  len(n.published),
		Learners:    n.executors,
		Destination: n.storage,
		Counter:     n.metrics,
		Compressor:  s.compressor,
	})
	return nil
}

// onCorruption tells a replica that its file is damaged. Storage may call onCorruption before the
// replicas have started, and must not be blocked.
func (n *DataNode) onCorruption(id partition.ID, err error) {
	n.background.Go(func() {
		select {
		case <-n.started:
			n.executors.Of(id).MarkDamaged(id, err.Error())
		case <-n.stop:
		}
	})
}

// isFullyReplicated reports whether the newest map shows all replicas of a partition in sync. A map from before the
// registration does not count, because it still lists the replicas that were found lost at startup.
func (n *DataNode) isFullyReplicated(id partition.ID) bool {
	if !n.hasStarted() {
		return false
	}

	m := n.cluster.Map()
	if self, known := m.Node(n.self.Node); !known || self.Incarnation() != n.self.Incarnation {
		return false
	}
	c, placed := m.Partition(id)
	return placed && len(c.Replicas) >= m.Settings.ReplicationFactor
}
