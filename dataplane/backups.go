package dataplane

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/restore"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/gateway"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/hold"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
)

// A node has two roles in backups. When it is assigned one, it runs a job for the whole cluster: a scheduled backup, the
// change files of a continuous backup, or a standby's restore. These jobs see the cluster through backupSource. And
// whichever node runs the job, this one contributes the data of its own replicas, through captureNode.

// backupBufferDivisor gives the size of a scheduled backup's buffer, as a fraction of Config.MemtableSize.
const backupBufferDivisor = 8

// backupSpoolDir is the part of the data directory in which change files wait for their upload.
const backupSpoolDir = "backup-spool"

type backupJobs struct {
	scheduler *backup.Scheduler
	recorder  *backup.Recorder
	source    backupSource // set by start; the jobs exist earlier only to register their metrics
}

func newBackupJobs(c *Config, registry *metrics.Registry) *backupJobs {
	j := &backupJobs{}
	j.scheduler = backup.NewScheduler(c.OpenRepository, &j.source, c.Logger, registry)
	j.scheduler.BufferBytes = int(c.MemtableSize / backupBufferDivisor)
	spoolDir := filepath.Join(c.DataDir, backupSpoolDir)
	j.recorder = backup.NewRecorder(c.OpenRepository, &j.source, spoolDir, c.Logger, registry)
	j.recorder.BufferBytes = j.scheduler.BufferBytes
	return j
}

// start runs the jobs until the node closes. A standby writes the restored keys through g.
func (j *backupJobs) start(c *Config, g *gateway.Gateway, source backupSource) {
	j.source = source
	s := source.scope
	for _, makeBackups := range []func(context.Context){j.scheduler.Run, j.recorder.Run} {
		s.workers.Go(func() {
			if source.cluster.clock.Await(s.ctx) == nil { // until then, a wrong local clock would date the backups
				makeBackups(s.ctx)
			}
		})
	}

	standby := restore.Standby{
		Node:        &j.source,
		Open:        backup.NewOpener(c.OpenRepository, j.scheduler.BufferBytes),
		Transport:   gateway.StandbyTransport{Gateway: g},
		TempDir:     c.DataDir,
		BufferBytes: j.scheduler.BufferBytes,
		Log:         c.Logger,
	}
	s.workers.Go(func() { standby.Run(s.ctx) })
}

// backupSource implements backup.RecorderNode and restore.Node.
type backupSource struct {
	servingView
	storage  *storage.Engine
	captures *capture.Server
	requests *request.Service
}

func (s *backupSource) Now() time.Time { return s.cluster.clock.Now() }

func (s *backupSource) MajorityTime() (time.Time, bool) { return s.cluster.clock.MajorityTime() }

func (s *backupSource) RBACPolicy() access.Policy { return s.requests.RBACPolicy() }

func (s *backupSource) SpareDiskBytes() int64 { return s.storage.DiskSpare() }

func (s *backupSource) Describe(context.Context) (backup.Cluster, error) {
	m := s.cluster.client().Map()
	return backup.Cluster{
		ID:             m.ClusterID,
		ClusterVersion: m.ClusterVersion,
		Restore:        m.Restore,
		Settings:       m.Settings,
		RBACPolicy:     s.requests.RBACPolicy(),
	}, nil
}

func (s *backupSource) Capture(
	ctx context.Context, o capture.Options, write func(capture.Piece) error,
) (*capture.Result, error) {
	o.Now = s.MajorityTime
	return capture.Run(ctx, s.captures.Call, o, write)
}

func (s *backupSource) Follow(ctx context.Context, o capture.Options, f capture.Follower) error {
	o.Now = s.MajorityTime
	return capture.Follow(ctx, s.captures.Call, o, f)
}

func (s *backupSource) RecordBackup(ctx context.Context, r partition.BackupReport) bool {
	return s.cluster.client().RecordBackup(ctx, r)
}

func (s *backupSource) RecordStandby(ctx context.Context, r partition.StandbyReport) error {
	return s.cluster.client().RecordStandby(ctx, r)
}

// historyAfterBackup is how long a node keeps its full history after a backup request. A running backup contacts each
// node every 5 s, except while it is waiting for its bucket.
const historyAfterBackup = 5 * time.Minute

// captureNode implements capture.Node.
type captureNode struct {
	servingView
	replicas *localReplicas
	links    *peer.Links
}

func (n captureNode) IsIsolated(m *partition.Map) bool {
	isConnected := func(other partition.Node) bool { return n.links.IsConnected(other.ID) }
	hasRemotePrimary := func(c partition.Configuration) bool { return c.Primary != "" && c.Primary != n.Self() }
	return !slices.ContainsFunc(m.Nodes, isConnected) && slices.ContainsFunc(m.Partitions, hasRemotePrimary)
}

// Forward implements capture.Node. An urgent request avoids the link for snapshots, because it may end a hold, the
// interval in which primaries commit nothing for the sake of a backup.
func (n captureNode) Forward(
	ctx context.Context, to partition.NodeID, request []byte, isUrgent bool, timeout time.Duration,
) ([]byte, error) {
	class := peer.Bulk
	if isUrgent {
		class = peer.Data
	}
	return n.links.Call(ctx, to, class, request, timeout)
}

func (n captureNode) LongestRoundTrip() time.Duration { return n.cluster.clock.LongestRoundTrip() }

// Hold implements capture.Node.
func (n captureNode) Hold(q *hold.Request) []hold.Reply {
	if d := q.UndoTime(); d > 0 {
		for _, id := range q.Partitions {
			n.replicas.storage.KeepRecent(id, d)
		}
	}

	replies := n.replicas.executors.Hold(q)
	if !hold.IsDraining(replies) {
		return replies
	}

	ctx, cancel := context.WithTimeout(n.scope.ctx, q.Timeout())
	defer cancel()
	for i, id := range q.Partitions {
		n.awaitApplied(ctx, id, replies[i].Point.Position.Sequence)
	}

	repeated := *q
	repeated.IsRepeated = true
	return n.replicas.executors.Hold(&repeated)
}

// awaitApplied waits until this node's replica has applied a sequence, or ctx is done.
func (n captureNode) awaitApplied(ctx context.Context, id partition.ID, sequence uint64) {
	for {
		changed := n.replicas.history.Changed()
		if !n.replicas.published.IsBehind(id, sequence) {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

func (n captureNode) ObserveListHold(d time.Duration) { n.scope.metrics.ListHolds.Observe(d.Seconds()) }

func (n captureNode) Tail(id partition.ID) []*entry.Entry { return n.replicas.executors.Tail(id) }

func (n captureNode) Snapshot(id partition.ID) (capture.Snapshot, error) {
	n.replicas.history.KeepAllFor(historyAfterBackup)
	return n.replicas.storage.Snapshot(id)
}

// Changes implements capture.Node. A backup needs as much history as a watch.
func (n captureNode) Changes(p *watch.Poll, maxBytes int) *watch.PollResult {
	n.replicas.history.KeepAllFor(historyAfterBackup)
	r, _ := p.Read(n.replicas.changes.Read, maxBytes)
	return r
}
