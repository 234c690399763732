package restore

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// failurePause is how long a node waits after it has failed to reach the coordinators, or during a promotion.
	failurePause = 3 * time.Second
	// retryInterval is the time between two attempts of the whole cluster once each node has failed. A wait for a base
	// backup can last for hours, and every attempt costs several requests.
	retryInterval = 10 * time.Second
	// reportTimeout limits one attempt to reach the coordinators.
	reportTimeout = 5 * time.Second
)

// Node is the node on which a Standby runs.
type Node interface {
	Self() partition.NodeID
	// Map returns the newest map, or nil if the node must not serve.
	Map() *partition.Map
	// MajorityTime returns the cluster time, and whether a majority of all servers confirms it.
	MajorityTime() (time.Time, bool)
	// WaitMap waits for a map with a higher version.
	WaitMap(ctx context.Context, after uint64) error
	// RecordStandby sends a report to the coordinators, and waits for the map that contains it.
	RecordStandby(ctx context.Context, r partition.StandbyReport) error
}

// Standby applies the continuous backup of another cluster while its own cluster is a standby. Every node runs one,
// but the map assigns the work to a single node. All state that outlasts an assignment is in the map.
type Standby struct {
	Node        Node
	Open        backup.Opener
	Transport   http.RoundTripper // delivers batches and lists to the node's own gateway
	TempDir     string            // the directory for changes that exceed BufferBytes
	BufferBytes int
	Log         *slog.Logger

	lastFailure string // empty after a success; only a failure that differs from this one is logged
	failedAt    time.Time
	damagedBase damagedBase
}

// Run works on the node's assignments until ctx is done, or until the node must not serve.
func (s *Standby) Run(ctx context.Context) {
	for {
		m := s.awaitMap(ctx, s.isAssigned)
		if m == nil {
			return
		}
		s.runAssignment(ctx, m.Standby.Source)
	}
}

func (s *Standby) isAssigned(m *partition.Map) bool {
	return m.IsStandby() && m.StandbyNode() == s.Node.Self()
}

// awaitMap returns the first map that is wanted. It returns nil if ctx is done, or if the node must not serve.
func (s *Standby) awaitMap(ctx context.Context, isWanted func(*partition.Map) bool) *partition.Map {
	for ctx.Err() == nil {
		m := s.Node.Map()
		if m == nil || isWanted(m) {
			return m
		}
		if err := s.Node.WaitMap(ctx, m.Version); err != nil {
			wait.Sleep(ctx, failurePause)
		}
	}
	return nil
}

// runAssignment follows a source until the assignment passes or the work fails.
func (s *Standby) runAssignment(ctx context.Context, source partition.StandbySource) {
	assignment, endAssignment := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer endAssignment() // this runs first, and ends the goroutine that Wait waits for
	watching.Go(func() {
		s.awaitMap(assignment, func(m *partition.Map) bool { return !s.isAssigned(m) || m.Standby.Source != source })
		endAssignment()
	})

	s.pauseBeforeRetry(assignment)
	repository, err := s.Open(assignment, source.URL, source.EncryptionKeyFile)
	if err == nil {
		f := follower{standby: s, repository: repository, sourceID: source.ClusterID, busyAt: time.Now()}
		err = f.run(assignment)
	}
	if assignment.Err() == nil {
		s.reportFailure(ctx, err)
	}
}

// pauseBeforeRetry delays the work of a node whose last attempt has failed. The node keeps the assignment meanwhile, so
// the rate of attempts does not grow with the number of nodes. A promotion shortens the pause.
func (s *Standby) pauseBeforeRetry(ctx context.Context) {
	// Another node has succeeded since then if the map shows no failure. But this node's report may also have been lost.
	m := s.Node.Map()
	hasRecovered := m != nil && m.Standby.Failure == "" && time.Since(s.failedAt) > retryInterval
	if s.lastFailure == "" || hasRecovered {
		return
	}

	pausing, cancel := context.WithTimeout(ctx, retryInterval)
	defer cancel()
	s.awaitMap(pausing, func(m *partition.Map) bool { return m.Standby.Promotion.IsRunning })
	wait.Sleep(ctx, failurePause-time.Since(s.failedAt))
}

// reportFailure shows a failure to the operator, and passes the assignment to the next node.
func (s *Standby) reportFailure(ctx context.Context, failure error) {
	m := s.Node.Map()
	if m == nil {
		return
	}

	s.failedAt = time.Now()
	text := failure.Error()
	if text != s.lastFailure {
		s.lastFailure = text
		s.Log.Error("standby cannot apply the backup; the nodes retry in turn", slog.Any("err", failure))
	}
	text = strings.ToValidUTF8(text[:min(len(text), partition.MaxBackupText)], "")

	// If the report is lost, this node keeps the assignment and tries again.
	_ = s.report(ctx, partition.StandbyReport{Revision: m.Standby.Revision, Failure: text})
}

// errUnrecorded means that a report may not have reached the map. Another node would not fare better.
var errUnrecorded = errors.New("the coordinators have not recorded the standby's progress")

func (s *Standby) report(ctx context.Context, r partition.StandbyReport) error {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()

	r.Node = s.Node.Self()
	if err := s.Node.RecordStandby(ctx, r); err != nil {
		return errors.Join(errUnrecorded, err)
	}
	return nil
}
