// Package loops changes the map without an operator. It feeds the pure packages liveness, rebalance and
// ownership with heartbeats and the time, and commits the commands that they return. Every coordinator
// runs the loops, so that a new leader knows the nodes; only the leader commits. The package opens no
// connection and no file.
package loops

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"log/slog"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/internal/fsm"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/internal/metrics"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/coordinator/rebalance"
	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
)

// Member is this coordinator as a member of the Raft group: see raftgroup.Member.
type Member interface {
	Leading() bool
	CanChangeMap() bool
	Commit(context.Context, state.Command) (state.Result, error)
	CommitInternal(state.Command) (state.Result, error)
	CheckRollback(seen partition.Stamp)
	ConfirmTerm(ctx context.Context, term uint64) bool
	NotLeaderReply() protocol.Reply
}

// Config has what the loops need. The durations are those of coordinator.Timings.
type Config struct {
	TickInterval time.Duration
	ReplaceAfter time.Duration

	Scope    *lifecycle.Scope
	FSM      *fsm.FSM
	Metrics  *metrics.Set
	Member   Member
	Detector *Detector
	Leases   *Leases
}

// Loops runs the failure detector, the rebalancer and the expiry of leases, and commits what they and the
// nodes propose. Its methods are safe for concurrent use.
type Loops struct {
	log          *slog.Logger
	scope        *lifecycle.Scope
	fsm          *fsm.FSM
	metrics      *metrics.Set
	member       Member
	tickInterval time.Duration

	detector         *Detector
	detectorCommands chan []state.Command // livenessLoop sends, detectorCommitLoop receives
	proposals        *proposals
	rebalancing      rebalancing
	leases           *Leases
}

// New returns loops that do not run yet.
func New(c Config) *Loops {
	l := &Loops{
		log: c.Scope.Logger(), scope: c.Scope, fsm: c.FSM, metrics: c.Metrics, member: c.Member, tickInterval: c.TickInterval,
		detector: c.Detector, detectorCommands: make(chan []state.Command), leases: c.Leases,
	}
	l.proposals = newProposals(l.commitChanges)
	l.rebalancing.rebalancer = rebalance.New(c.ReplaceAfter)
	l.rebalancing.outlook.Store(&rebalance.Outlook{})
	return l
}

// Start starts the loops. They run until the coordinator stops.
func (l *Loops) Start() {
	l.scope.Go(l.livenessLoop)
	l.scope.Go(l.detectorCommitLoop)
	l.scope.Go(l.rebalanceLoop)
	l.scope.Go(l.ownersLoop)
	l.scope.Go(func() { l.proposals.run(l.scope.Context()) })
}

// mayChangeMap reports whether this coordinator leads, and the map is known to be the newest one.
func (l *Loops) mayChangeMap() bool { return l.member.CanChangeMap() && !l.fsm.IsFrozen() }

// randomLineage returns a random number for the lineage of a partition.
func randomLineage() uint32 {
	var b [4]byte
	_, _ = rand.Read(b[:]) // rand.Read never fails
	return binary.LittleEndian.Uint32(b[:])
}
