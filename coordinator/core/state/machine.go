// Package state is the coordinators' replicated state machine: the partition map, and
// what must be remembered to change it safely. Raft applies the commands of its log to
// it, in package coordinator; the simulator does the same. Each command is checked when
// it is applied, so it may come late, twice, or from an old map. The machine is
// deterministic: it has no I/O, clock, goroutine or random source.
//
// This package is not a supported API: it may change in any release.
package state

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/internal/pack"
	"github.com/holdfast-io/holdfast/partition"
)

// After the same log entry, all coordinators are in the same state, regardless of their release and of whether they
// started from a snapshot. Otherwise a new leader could publish a different configuration for an epoch that nodes have
// already adopted. A command's effect therefore depends only on the state and on its entry, which consists of the
// command, the term, the index and the leader's time.
//
// Every command passes through apply, which enforces the rules that hold for all of them: a frozen map admits only
// certain commands, the stamp and epoch hashes of each new map are recorded, and an owner that is no longer primary is
// revoked.

// Machine is the replicated state. Any goroutine may call Map. Only the goroutine that
// applies the Raft log may call the other methods.
type Machine struct {
	current     atomic.Pointer[partition.Map]
	bookkeeping bookkeeping
}

// New returns a machine without a cluster.
func New() *Machine {
	m := &Machine{}
	m.current.Store(&partition.Map{})
	return m
}

// Map returns the current map. It is immutable: each change stores a new one.
func (m *Machine) Map() *partition.Map { return m.current.Load() }

// Override is a recovery of a partition, by an operator or by AcceptLogs. Overrides are never forgotten.
type Override struct {
	Index     uint64                  `json:"index"`  // the index of the Raft entry
	Unsafe    bool                    `json:"unsafe"` // acknowledged writes may be lost
	Partition partition.ID            `json:"partition"`
	Replica   partition.Replica       `json:"replica"` // the new primary
	Epoch     partition.Epoch         `json:"epoch"`   // the first epoch with that primary
	Lineage   uint32                  `json:"lineage"` // the lineage after the recovery
	Before    partition.Configuration `json:"before"`  // the configuration that was replaced
}

// Overrides returns all overrides, oldest first. The list is immutable.
func (m *Machine) Overrides() []Override { return m.bookkeeping.Overrides }

// RemovedStores returns the stores that were removed from the cluster, oldest first. The
// list is immutable.
func (m *Machine) RemovedStores() []partition.Replica { return m.bookkeeping.RemovedStores }

// UnsettledIncarnations returns the incarnations that wait for an operator, sorted by node
// and store. The list is immutable.
func (m *Machine) UnsettledIncarnations() []UnsettledIncarnation { return m.bookkeeping.Unsettled }

// ApplyEntry applies one entry of the Raft log, given its term, its index and the time at which the leader appended
// it. If the command is rejected, the Result contains the reason.
//
// An error means that the coordinator must stop. Either the entry could not be decoded, and nothing was changed, or
// the command raised the cluster version beyond this binary's, and the machine must not be used again.
func (m *Machine) ApplyEntry(term, index uint64, at access.Time, entry []byte) (Result, error) {
	c, err := Decode(entry)
	if err != nil {
		return Result{}, err
	}
	r := m.applyEntry(index, at, entry, WithTerm(c, term))
	return r, m.checkOwnClusterVersion(c)
}

// WithTerm returns the command with the term of its log entry, if its effect depends on that.
func WithTerm(c Command, term uint64) Command {
	switch c := c.(type) {
	case ReportRestore:
		c.Term = term
		return c
	case EndOwners:
		c.AppliedTerm = term
		return c
	case ExpireNode:
		c.AppliedTerm = term
		return c
	}
	return c
}

// Apply applies a command as if it were in the Raft log at that index. Tests and the
// simulator use it.
func (m *Machine) Apply(index uint64, c Command) Result { return m.ApplyAt(index, 0, c) }

// ApplyAt is Apply with the time of the entry.
func (m *Machine) ApplyAt(index uint64, at access.Time, c Command) Result {
	return m.applyEntry(index, at, encode(m.Map().ClusterVersion, c), c)
}

// applyEntry adds the entry to the map's history and applies its command. It hashes the bytes in the log instead of
// encoding the command again, because another release may encode the same command differently.
func (m *Machine) applyEntry(index uint64, at access.Time, entry []byte, c Command) Result {
	m.bookkeeping.History.addCommand(index, entry)
	m.bookkeeping.Events.Now = at

	if admin, ok := c.(AdminCommand); ok {
		return m.applyAdmin(index, admin)
	}
	return m.apply(index, c, "" /* operator */)
}

// apply applies a command, and records its events. operator is the caller of an admin command, or "".
func (m *Machine) apply(index uint64, c Command, operator string) Result {
	t := &txn{index: index, old: m.Map(), bookkeeping: &m.bookkeeping}
	if _, creates := c.(CreateCluster); !creates && t.old.ClusterID == "" {
		return Result{Err: fmt.Errorf("apply %T: %w", c, ErrNoCluster)}
	}
	if t.bookkeeping.Frozen.IsFrozen() && !isAllowedWhileFrozen(c) {
		return Result{Err: fmt.Errorf("apply %T: %w", c, ErrMapFrozen)}
	}

	// The transaction is committed even if the command is rejected, because commands check before they change anything.
	r := t.execute(c)
	if next := t.commit(); next != t.old {
		m.publish(t, c, next)
	}

	_, changesCoordinators := c.(RecordCoordinators)
	changesNodes := t.nodes != nil
	if changesCoordinators || changesNodes {
		m.bookkeeping.Upgrade.update(m.Map(), m.bookkeeping.Events.Now)
	}
	if changesCoordinators || changesNodes || t.partitions != nil {
		m.bookkeeping.Upgrade.updateReady(m.Map(), m.bookkeeping.Events.Now)
	}
	if t.owners != nil {
		m.bookkeeping.Owners = t.owners
	}

	for i := range r.Partitions {
		current, _ := m.Map().Partition(r.Partitions[i].Partition)
		r.Partitions[i].Current = current.Clone() // a pointer into the map would keep the whole map in memory
	}
	if r.Err == nil {
		recorder := eventRecorder{eventLog: &m.bookkeeping.Events, old: t.old, next: m.Map(), operator: operator}
		recorder.recordCommand(c, r)
	}
	return r
}

// publish makes next the current map, and updates the bookkeeping that depends on it.
func (m *Machine) publish(t *txn, c Command, next *partition.Map) {
	m.current.Store(next)
	m.bookkeeping.History.addStamp(next.Stamp())
	if t.partitions != nil {
		_, recovers := c.(RecoverMap)
		m.bookkeeping.recordEpochs(t.old, next, recovers)
	}

	// Metadata is stored with the nodes, but it does not affect the planning of moves.
	_, isMetadata := c.(SetMetadata)
	changesPlanInputs := t.nodes != nil || t.rebalance != nil || t.settings != nil
	if changesPlanInputs && !isMetadata {
		m.bookkeeping.PlanInputsVersion = next.Version
	}

	t.revokeMovedOwners(next)
}

// execute runs the command on the transaction, which apply then commits.
func (t *txn) execute(c Command) Result {
	switch c := c.(type) {
	case CreateCluster:
		return Result{Err: t.createCluster(c)}
	case RegisterNode:
		return t.registerNode(c)
	case PlacePartitions:
		return Result{Err: t.placePartitions(c)}
	case ChangePartitions:
		return Result{Partitions: t.changePartitions(c.Changes)}
	case FailNode:
		return t.failNode(c)
	case LoseReplicas:
		return Result{Partitions: t.applyLosses(c.Losses)}
	case RecoverPartition:
		return Result{Err: t.recoverPartition(c)}
	case UnsafeRecoverPartition:
		return Result{Err: t.unsafeRecoverPartition(c)}
	case AcceptLogs:
		return t.acceptLogs(c)
	case ConfirmReplicas:
		t.confirmReplicas(c)
		return Result{}
	case SetMembership:
		return Result{Err: t.setMembership(c)}
	case SetMetadata:
		return Result{Err: t.setMetadata(c)}
	case SetWeight:
		return Result{Err: t.setWeight(c)}
	case RemoveNode:
		return Result{Err: t.removeNode(c)}
	case BeginMoves:
		return t.beginMoves(c)
	case EndMoves:
		return Result{Partitions: t.endMoves(c.Moves)}
	case ReportForeignMap:
		t.reportForeignMap(c.Stamp)
		return Result{}
	case ReportRestore:
		t.reportRestore(c)
		return Result{}
	case RecoverMap:
		return Result{Err: t.recoverMap(c)}
	case NewLineage:
		return Result{Err: t.newLineage(c)}
	case SetRestore:
		return Result{Err: t.setRestore(c)}
	case ChangeStandby:
		return Result{Err: t.changeStandby(c)}
	case RecordStandby:
		return Result{Err: t.recordStandby(&c.Report)}
	case RecordBackup:
		return Result{Err: t.recordBackup(c.Report)}
	case RecordDeletions:
		return Result{Err: t.checkRecordDeletions()} // the eventRecorder applies it
	case AcceptIncarnation:
		return Result{Err: t.acceptIncarnation(c)}
	case SetRebalance:
		return Result{Err: t.setRebalance(c)}
	case ChangeSettings:
		return Result{Err: t.changeSettings(c)}
	case AdjustMinInSync:
		t.adjustMinInSync(c)
		return Result{}
	case ChangeOwners:
		t.changeOwners(c)
		return Result{}
	case EndOwners:
		return Result{Err: t.endOwners(c)}
	case ExpireNode:
		return Result{Err: t.expireNode(c)}
	case PlaceEmpty:
		return Result{Partitions: t.placeEmpty(c.Configurations)}
	case ChangeRBACPolicy:
		return Result{Err: t.changePolicy(c)}
	case AdoptRBACPolicy:
		return Result{Err: t.bookkeeping.adoptPolicy(c.Policy, t.old.ClusterVersion)}
	case RecordCoordinators:
		t.bookkeeping.Upgrade.Coordinators = c.Coordinators
		return Result{}
	case SetClusterVersion:
		return Result{Err: t.setClusterVersion(c)}
	case HoldClusterVersion:
		t.bookkeeping.Upgrade.Held = true
		return Result{}
	case RecordEvents:
		return Result{} // the eventRecorder applies it
	}
	return Result{Err: fmt.Errorf("apply %T: %w", c, ErrInvalid)}
}

func (t *txn) createCluster(c CreateCluster) error {
	existing := CreateCluster{
		ClusterID:      t.old.ClusterID,
		Application:    t.old.Application,
		Settings:       t.old.Settings,
		Recreated:      t.bookkeeping.Recreated,
		ClusterVersion: c.ClusterVersion, // the cluster version may have been raised since
	}
	switch {
	case existing == c && c.ClusterID != "":
		return nil // the command is a duplicate
	case existing.ClusterID != "":
		return fmt.Errorf("create cluster %q: %w", c.ClusterID, ErrClusterExists)
	case c.ClusterID == "" || c.Application == "":
		return fmt.Errorf("create cluster %q for application %q: %w: both need a name",
			c.ClusterID, c.Application, ErrInvalid)
	}

	if err := c.Settings.Validate(); err != nil {
		return fmt.Errorf("create cluster %q: %w: %w", c.ClusterID, ErrInvalid, err)
	}
	if c.Settings.Ephemeral && c.Application == DataNodeApplication {
		return fmt.Errorf("create cluster %q: %w: data nodes store their data, so their cluster cannot be ephemeral",
			c.ClusterID, ErrInvalid)
	}

	t.created = &c
	t.clusterVersion = c.ClusterVersion
	t.bookkeeping.raiseGeneration()
	if c.Recreated {
		t.bookkeeping.Recreated = true
		t.freeze()
	}
	return nil
}

// placePartitions accepts the first placement if it is still valid with the current nodes.
func (t *txn) placePartitions(c PlacePartitions) error {
	if t.old.Placed() {
		return fmt.Errorf("place partitions: %w", ErrAlreadyPlaced)
	}

	if len(c.Configurations) != t.old.Settings.Partitions {
		return fmt.Errorf("place partitions: %w: %d configurations for %d partitions",
			ErrInvalid, len(c.Configurations), t.old.Settings.Partitions)
	}

	for i := range c.Configurations {
		p := &c.Configurations[i]
		notInSync := len(p.Learners) + len(p.Eligible) + len(p.Unavailable)
		allInSync := len(p.Replicas) == t.old.Settings.ReplicationFactor && notInSync == 0
		if p.Epoch != 1 || p.Primary == "" || !allInSync {
			return fmt.Errorf("place %v: %w: want epoch 1, a primary, and only in-sync replicas", p.ID, ErrInvalid)
		}
	}

	next := *t.old
	next.Partitions = c.Configurations
	if err := next.Validate(); err != nil {
		return fmt.Errorf("place partitions: %w: %w", ErrStale, err)
	}

	t.partitions = c.Configurations
	t.bookkeeping.startFirstPlacement(t.old.Nodes, len(c.Configurations))
	return nil
}

func (t *txn) confirmReplicas(c ConfirmReplicas) {
	for _, r := range c.Nodes {
		t.bookkeeping.confirmNode(r)
	}
}

// snapshot is the whole state of a machine.
type snapshot struct {
	Map         *partition.Map
	Bookkeeping *bookkeeping
}

// Snapshot returns the encoded state of the machine, in the format of its cluster version. Machines that applied the
// same commands return the same bytes, except that human-readable texts may differ between releases (see Hash).
func (m *Machine) Snapshot() []byte {
	format := formatFor(m.bookkeeping.RBACPolicy, m.Map().ClusterVersion)
	for i := range m.bookkeeping.Frozen.Reports {
		format = max(format, m.bookkeeping.Frozen.Reports[i].Settings.FormatVersion())
	}
	return pack.Append(pack.Begin(format), snapshot{Map: m.Map(), Bookkeeping: &m.bookkeeping})
}

// Hash returns a hash of the state, which is the same in all releases after the same commands. It omits the wording
// of events and rejections, which any release may change because no decision depends on it.
func (m *Machine) Hash() uint64 {
	plain := Machine{bookkeeping: m.bookkeeping}
	plain.current.Store(m.Map())

	// Copy the lists, so that blanking their texts leaves the real machine intact.
	b := &plain.bookkeeping
	l := &plain.bookkeeping.Events
	b.Operations = slices.Clone(b.Operations)
	l.Events = slices.Clone(l.Events)
	l.Batches = slices.Clone(l.Batches)

	for i := range b.Operations {
		if o := &b.Operations[i]; o.Rejected != "" {
			o.Rejected = "rejected"
		}
	}
	for i := range l.Events {
		l.Events[i].Text = ""
	}
	for i := range l.Batches {
		l.Batches[i].Many = ""
		l.Batches[i].Event.Text = ""
	}
	return xxhash.Sum64(plain.Snapshot())
}

// Restore returns the machine of which a snapshot was taken. The machine does not alias b. Restore fails if the
// snapshot is damaged, or uses a cluster version that this binary does not know.
func Restore(b []byte) (*Machine, error) {
	var s snapshot
	d := pack.NewDecoder(b)
	d.Read(&s)
	if err := finishDecoding(d); err != nil {
		return nil, fmt.Errorf("restore snapshot of %d bytes: %w", len(b), err)
	}
	if s.Map == nil || s.Bookkeeping == nil {
		return nil, fmt.Errorf("restore snapshot of %d bytes: %w: the machine is absent", len(b), ErrUnknown)
	}
	if err := errors.Join(s.Map.Validate(), s.Bookkeeping.validate(s.Map)); err != nil {
		return nil, fmt.Errorf("restore snapshot: %w", err)
	}

	m := &Machine{bookkeeping: *s.Bookkeeping}
	m.current.Store(s.Map)
	m.bookkeeping.Upgrade.updateReady(s.Map, m.bookkeeping.Events.Now)
	return m, nil
}

// validate checks what the machine relies on when it applies commands.
func (b *bookkeeping) validate(m *partition.Map) error {
	if len(b.Adopted) != (len(m.Partitions)+bitsPerWord-1)/bitsPerWord {
		return fmt.Errorf("%w: the marks of adopted partitions have %d words for %d partitions",
			ErrInvalid, len(b.Adopted), len(m.Partitions))
	}
	if err := errors.Join(b.History.validate(m), b.validateEpochHashes(m), b.validateOwners(m)); err != nil {
		return err
	}

	byNode := func(x, y RecoveryReport) int { return cmp.Compare(x.Node.ID, y.Node.ID) }
	if !slices.IsSortedFunc(b.Frozen.Reports, byNode) {
		return fmt.Errorf("%w: reports of nodes are not sorted", ErrInvalid)
	}
	return nil
}
