package dataplane

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/watchfeed"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/history"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/executor"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/snapshot"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// localReplicas are the replicas on this node, with the storage that contains them and the executors that drive them.
// They start in three steps:
//
//  1. open recovers the replicas from disk, so that the node can list them when it registers.
//  2. load hands them to new executors. This requires the number of partitions, which only the cluster knows.
//  3. run starts the executors.
//
// The ports are already open during the last two steps. No lock guards the fields that load sets. Instead, another
// goroutine reads them only after it has seen a signal that follows load: scope.isRunning or scope.hasStarted,
// clusterState.acceptsPeers for a connection of another node, or freeze.executorsRunning for a registration.
type localReplicas struct {
	scope   *scope
	cluster *clusterState

	// open sets these fields.
	storage   *storage.Engine
	history   *history.Log // the newest changes of all replicas
	self      replica.Peer
	recovered []storage.RecoveredReplica // load clears the field

	// load sets these fields, which do not change afterwards.
	executors executor.Set
	published executor.Published  // the replicas' state, which any goroutine may read without asking an executor
	cold      executor.ColdQueues // reads that miss the page cache wait here for the disk
	changes   *watchfeed.Source
	snapshots snapshots

	freeze     freeze
	observed   observations
	saturation diskSaturation
}

// snapshots groups the components that copy partitions between nodes.
type snapshots struct {
	sender     *snapshot.Sender
	receiver   *snapshot.Receiver
	throttle   *snapshot.Throttle
	compressor *snapshot.Compressor
}

// freeze is the map version up to which the replicas must adopt no configuration, because the
// coordinators were restored from an old backup (see replica.ExecutorGroup.Freeze). The executors receive the
// version when they start.
type freeze struct {
	sync.Mutex
	version          uint64 // replica.NotFrozen unless the coordinators have requested a freeze
	executorsRunning bool   // later freezes go directly to the executors
}

func (l *localReplicas) open(c *Config) error {
	l.history = history.NewLog(c.WatchHistory)
	datadir.Restrict(c.DataDir, l.scope.log)
	engine, err := storage.Open(storage.Options{
		Dir:               c.DataDir,
		NodeID:            l.scope.id,
		MemtableSize:      c.MemtableSize,
		WALRetention:      c.WALRetention,
		DiskReserve:       c.DiskReserve,
		DiskResume:        c.DiskResume,
		FreeSpace:         c.FreeSpace,
		History:           l.history,
		Logger:            l.scope.log,
		Registerer:        c.Registerer,
		OnFailure:         l.scope.fail,
		OnCorruption:      l.onCorruption,
		ScrubRate:         c.ScrubRate,
		CompactRate:       c.CompactRate,
		MaintenanceRate:   c.MaintenanceRate,
		MemoryLimit:       c.MemoryLimit,
		QuarantineLimit:   c.QuarantineLimit,
		IsFullyReplicated: l.isFullyReplicated,
		AddressSpace:      c.AddressSpace,
	})
	if err != nil {
		return fmt.Errorf("open %s: %w", c.DataDir, err)
	}

	l.storage = engine
	l.recovered = engine.TakeRecovered()
	identity := engine.Identity()
	l.self = replica.Peer{Node: l.scope.id, Store: identity.StoreID, Incarnation: identity.Incarnation}

	for _, lost := range engine.LostReplicas() {
		l.scope.log.Error("replica lost; keeping its file in the quarantine, "+
			"and copying it from another node if one has it",
			slog.String("partition", lost.Partition.String()), slog.Any("err", lost.Reason))
	}
	return nil
}

// onCorruption tells a replica that its file is damaged. Storage may call onCorruption before the
// replicas have started, and must not be blocked.
func (l *localReplicas) onCorruption(id partition.ID, err error) {
	l.scope.background.Go(func() {
		select {
		case <-l.scope.started:
			l.executors.Of(id).MarkDamaged(id, err.Error())
		case <-l.scope.stop:
		}
	})
}

// isFullyReplicated reports whether the newest map shows all replicas of a partition in sync. A map from before the
// registration does not count, because it still lists the replicas that were found lost at startup.
func (l *localReplicas) isFullyReplicated(id partition.ID) bool {
	if !l.scope.hasStarted() {
		return false
	}

	m := l.cluster.Map()
	if self, known := m.Node(l.self.Node); !known || self.Incarnation() != l.self.Incarnation {
		return false
	}
	c, placed := m.Partition(id)
	return placed && len(c.Replicas) >= m.Settings.ReplicationFactor
}

// listRecovered returns the replicas that storage found on disk, for the registration. A lost replica is listed
// with only its partition, which is how StoredReplica.IsLost recognizes it.
func (l *localReplicas) listRecovered() []partition.StoredReplica {
	var replicas []partition.StoredReplica
	for _, r := range l.recovered {
		replicas = append(replicas, partition.StoredReplica{
			Partition:     r.Partition,
			Epoch:         r.AdoptedEpoch,
			Lineage:       r.Lineage,
			Configuration: r.Configuration,
			Mark:          r.Mark,
		})
	}
	for _, lost := range l.storage.LostReplicas() {
		replicas = append(replicas, partition.StoredReplica{Partition: lost.Partition})
	}
	return replicas
}

// listCurrent lists the replicas for a new registration with coordinators that were restored from an old backup,
// and therefore may not know the latest epochs. Unless frozenUpTo is replica.NotFrozen, the replicas then adopt nothing
// until a map above that version arrives. Until the executors run, listCurrent returns the recovered replicas.
func (l *localReplicas) listCurrent(recovered []partition.StoredReplica, frozenUpTo uint64) []partition.StoredReplica {
	l.freeze.Lock()
	l.freeze.version = max(l.freeze.version, frozenUpTo)
	running := l.freeze.executorsRunning
	l.freeze.Unlock()

	if !running {
		return recovered
	}
	return l.executors.Replicas(frozenUpTo)
}

func (l *localReplicas) load(c *Config, links *peer.Links, requests *request.Service) error {
	// With each reply to a beacon, a replica promises not to accept another primary for some time. A restarted node
	// must honor these promises, so their duration must be on disk before the first reply (L2).
	earlierPromise := l.storage.Identity().HeldPromise
	if err := l.storage.PersistPromise(c.Timings.Promise); err != nil {
		return fmt.Errorf("promise: %w", err)
	}

	l.published = make(executor.Published, l.cluster.client().Map().Settings.Partitions)
	l.changes = &watchfeed.Source{History: l.history, Published: l.published, Now: c.Clock}
	l.cold = executor.NewColdQueues(c.MaxColdReads, l.scope.metrics)
	l.executors = make(executor.Set, c.Executors) // the snapshots keep this slice, and createExecutors fills it
	if err := l.createSnapshots(links, c.MemtableSize); err != nil {
		return err
	}
	l.createExecutors(c, links, requests, earlierPromise)

	for _, r := range l.recovered {
		if int(r.Partition) >= len(l.published) {
			return fmt.Errorf("found %v on disk, but the cluster has only %d partitions", r.Partition, len(l.published))
		}
		l.published.Install(r.Partition, r.State)
		l.executors.Of(r.Partition).Load(replica.Copy{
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
	l.recovered = nil
	return nil
}

func (l *localReplicas) createSnapshots(links *peer.Links, memory int64) (err error) {
	s := &l.snapshots
	if s.compressor, err = snapshot.NewCompressor(); err != nil {
		return err
	}
	s.throttle = snapshot.NewThrottle()
	s.sender = snapshot.NewSender(l.scope.serving, snapshot.SenderConfig{
		Primaries:  l.executors,
		Source:     l.storage,
		Links:      links,
		Counter:    l.scope.metrics,
		Compressor: s.compressor,
		Throttle:   s.throttle,
		Logger:     l.scope.log,
	})
	s.receiver = snapshot.NewReceiver(snapshot.ReceiverConfig{
		Memory:      memory,
		Partitions:  len(l.published),
		Learners:    l.executors,
		Destination: l.storage,
		Counter:     l.scope.metrics,
		Compressor:  s.compressor,
	})
	return nil
}

// flushedLogDivisor gives the fraction of the memtables' size that stays in memory after a flush, for replicas that are
// slightly behind. The fraction is small because the entries for a missing replica are retained on disk.
const flushedLogDivisor = 64

// createExecutors creates the executors, and divides the executor groups among them.
func (l *localReplicas) createExecutors(
	c *Config, links *peer.Links, requests *request.Service, earlierPromise time.Duration,
) {
	host := &replicaHost{
		scope:         l.scope,
		storage:       l.storage,
		published:     l.published,
		executors:     l.executors,
		requests:      requests,
		observed:      &l.observed,
		learnerMemory: c.LearnerMemory,
	}
	startedAt := c.Clock()
	for i := range l.executors {
		l.executors[i] = executor.New(executor.Config{
			InboxBytes:   c.InboxBytes,
			Now:          c.Clock,
			Metrics:      l.scope.metrics,
			Links:        links,
			Published:    l.published,
			ColdQueues:   l.cold,
			Host:         host,
			Workers:      &l.scope.workers,
			WAL:          l.storage,
			Coordinators: l.cluster.client(),
			Snapshots:    l.snapshots.sender,
			Throttle:     l.snapshots.throttle,
		})
	}

	// All groups share the detectors of slow nodes, which each of them calls once per tick.
	acks := &sharedDetector{detector: replica.NewSlowDetector(l.self, c.Timings)}
	roundTrips := &sharedDetector{detector: replica.NewSlowDetector(l.self, c.Timings)}

	expiriesPerTick := int(time.Duration(c.ExpiryRate) * executor.TickInterval / time.Second)
	var groupsWithBacklog atomic.Int32
	for group := range replica.ExecutorGroups {
		e := l.executors[l.executors.Index(group)]
		e.AddGroup(group, replica.NewExecutorGroup(replica.Config{
			Reserve:        e.Reserve,
			Self:           l.self,
			Timings:        c.Timings,
			StartedAt:      startedAt,
			EarlierPromise: earlierPromise,
			LogRetention:   int(min(c.MemtableSize, c.WALRetention) / flushedLogDivisor / replica.ExecutorGroups),
			Owns:           func(id partition.ID) bool { return replica.ExecutorGroupOf(id) == group },
			Host:           host,

			ExpiryBatch:       max(1, expiriesPerTick),
			GroupsWithBacklog: &groupsWithBacklog,

			ClusterTime:       l.clusterTime,
			DetectSlow:        acks.update,
			DetectSlowNetwork: roundTrips.update,
		}))
	}
}

// clusterTime implements replica.Config.ClusterTime.
func (l *localReplicas) clusterTime() (_ time.Time, at replica.Time, isConfirmed bool) {
	// After a pause between the readings of the two clocks, they would not belong together.
	const maxPause = 10 * time.Millisecond
	for {
		at = l.scope.now()
		reading, hasMajority := l.cluster.clock.MajorityTime()
		if l.scope.now().Sub(at) <= maxPause {
			return reading, at, hasMajority
		}
	}
}

// A sharedDetector is a replica.SlowDetector that is safe for concurrent use.
type sharedDetector struct {
	mu       sync.Mutex
	detector *replica.SlowDetector
}

func (s *sharedDetector) update(now replica.Time, times replica.AckTimes) (replica.Speeds, []replica.Observation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.detector.Update(now, times)
}

// run starts the executors' goroutines. It passes on a freeze that began during the join, so that no replica
// adopts a configuration while the coordinators recover their map.
func (l *localReplicas) run() {
	l.storage.SetOnFlushed(func(id partition.ID, sequence uint64) { l.executors.Of(id).Trim(id, sequence) })

	l.freeze.Lock()
	defer l.freeze.Unlock()
	for _, e := range l.executors {
		e.Freeze(l.freeze.version)
		e.PublishStatus() // even the first heartbeat must include the corrupt and the unverified replicas
		l.scope.workers.Go(func() { e.Run(l.scope.stop) })
	}
	l.freeze.executorsRunning = true
}

// setConnected is the callback of the links. They dial only after the executors run, when they receive the first map.
func (l *localReplicas) setConnected(node partition.NodeID, up bool) {
	l.executors.SetConnected(node, up)
}

func (l *localReplicas) isStuck() bool {
	return l.scope.isRunning() && l.executors.IsStuck(l.scope.now())
}

// serves reports whether this node's replica of a partition serves requests.
func (l *localReplicas) serves(c *partition.Configuration) bool {
	return l.published.Serves(c, l.scope.id, l.scope.now())
}

// oldLocks returns the oldest locks of this node's primaries, the oldest first.
func (l *localReplicas) oldLocks() (old []status.OldLock) {
	if !l.scope.isRunning() {
		return nil
	}

	for _, e := range l.executors {
		for _, t := range e.Status().Transactions {
			if t.OldestLock >= status.OldLockAge {
				old = append(old, status.OldLock{
					Partition:  t.Partition,
					Home:       t.OldestLockHome,
					Age:        mapjson.Seconds(t.OldestLock),
					LockedKeys: t.LockedKeys,
				})
			}
		}
	}

	slices.SortFunc(old, func(a, b status.OldLock) int {
		return cmp.Or(cmp.Compare(b.Age, a.Age), cmp.Compare(a.Partition, b.Partition))
	})
	return old[:min(len(old), status.MaxOldLocks)]
}

// trustVerifiedWAL records a new or damaged WAL as intact as soon as all logs are verified, that is, compared with
// those of other replicas. Any records that the WAL lost no longer matter then (T5).
func (l *localReplicas) trustVerifiedWAL() {
	const (
		pollDelay  = 250 * time.Millisecond
		retryDelay = time.Minute
	)

	var delay time.Duration // the first check happens at once
	for !l.storage.HasIntactWAL() {
		if !wait.Sleep(l.scope.ctx, delay) {
			return
		}

		delay = pollDelay
		if l.reliesOnUnverifiedLog() {
			continue
		}
		if err := l.storage.TrustWAL(); err != nil {
			l.scope.log.Warn("WAL not recorded as intact; retrying in 1m", slog.Any("err", err))
			delay = retryDelay
		}
	}
}

// reliesOnUnverifiedLog reports whether this node has an unverified replica that is assumed to contain every
// acknowledged write, namely an in-sync or eligible one. Other replicas may stay unverified for a long time, but
// nothing relies on them until they have caught up.
func (l *localReplicas) reliesOnUnverifiedLog() bool {
	m := l.cluster.client().Map()
	isReliedOn := func(id partition.ID) bool {
		c, placed := m.Partition(id)
		return !placed || c.InSync(l.scope.id) || c.IsEligible(l.scope.id)
	}
	return slices.ContainsFunc(l.executors, func(e *executor.Executor) bool {
		return slices.ContainsFunc(e.Status().Unverified, isReliedOn)
	})
}

// verifiedLogs returns the partitions whose logs are known to be complete, so that the next start need not compare
// them with other replicas (T4). The executors must have stopped.
func (l *localReplicas) verifiedLogs() []partition.ID {
	if !l.scope.hasStarted() {
		return nil
	}
	if l.scope.fenced() != nil { // another process may have acknowledged later entries for this node
		return nil
	}
	return l.executors.VerifiedLogs()
}

func (l *localReplicas) registerGauges(registry *metrics.Registry) {
	sum := func(value func(*executor.Status) int) func() float64 {
		return func() float64 { return float64(executor.Sum(l.executors, value)) }
	}
	gauge := registry.GaugeFunc

	gauge("partitions_primary", "Partitions that this node serves as primary.",
		sum(func(s *executor.Status) int { return s.Serving }))
	gauge("primary_keys", "Keys in the partitions that this node serves as primary.",
		func() float64 { return float64(l.published.PrimaryKeys()) })
	gauge("partitions_secondary", "Partitions that have a secondary on this node.",
		sum(func(s *executor.Status) int { return s.Secondaries }))
	gauge("partitions_learner", "Partitions that have a learner on this node.",
		sum(func(s *executor.Status) int { return s.Learners }))
	gauge("partitions_not_serving", "Partitions that this node should serve as primary, and does not serve yet.",
		sum(func(s *executor.Status) int { return s.NotServing }))

	gauge("replication_log_bytes", "Bytes of the partitions' logs in memory.",
		func() float64 { return float64(l.executors.LogBytes()) })
	gauge("replication_lag_entries", "Uncommitted entries of the partition that has the most.", func() float64 {
		return float64(executor.Max(l.executors, func(s *executor.Status) uint64 { return s.Uncommitted }))
	})
	gauge("operations_waiting_bytes", "Memory of operations that are accepted and not completed.", func() float64 {
		waiting := int64(0)
		for _, e := range l.executors {
			waiting += e.HeldBytes()
		}
		return float64(waiting)
	})

	gauge("transaction_commit_records", "Commit records at this node's primaries.",
		func() float64 { return float64(l.executors.TransactionTotals().CommitRecords) })
	gauge("transaction_locks", "Locks of transactions at this node's primaries.",
		func() float64 { return float64(l.executors.TransactionTotals().Locks) })
	gauge("transaction_oldest_lock_seconds", "Age of the oldest lock at this node's primaries; 0 without locks.",
		func() float64 { return l.executors.TransactionTotals().OldestLock.Seconds() })

	gauge("watch_history_bytes", "Bytes of the newest changes that are kept for watches.",
		func() float64 { return float64(l.history.Bytes()) })
	gauge("longest_hold_seconds",
		"The longest time for which a backup has stopped the commits of a primary on this node, "+
			"since the node's start.",
		func() float64 { return time.Duration(l.observed.longestHold.Load()).Seconds() })

	gauge("slow_nodes",
		"Nodes whose disk, process or network delays this node's primaries. "+
			"This node is counted if its own disk is slow.",
		func() float64 { return float64(len(l.executors.SlowNodes())) })
	gauge("disk_saturation",
		"Share of about the last 10 s in which cold reads queued, or writes waited for flushes: "+
			"the larger of the two, from 0 to 1.",
		func() float64 { return l.saturation.get().Max() })
	gauge("corrupt_replicas", "Corrupt replicas on this node that are not replaced yet.",
		func() float64 { return float64(len(l.executors.Corrupt())) })
	gauge("map_version", "Version of the newest map that all executors have.",
		func() float64 { return float64(l.executors.MapStamp().Version) })
}
