// Package fsm shares a coordinator's state machine between goroutines. Raft applies its log to an FSM,
// and all other parts of the coordinator read the result there. The package changes nothing by
// itself: package raftgroup commits the commands.
package fsm

import (
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/partition"
)

// FSM is the state that this coordinator has applied. It implements raft.FSM, and is safe for
// concurrent use.
type FSM struct {
	onFailure     func(error)
	onPolicy      func(*access.Policy)
	mapChanged    chan struct{} // see MapChanged
	policyChanged chan struct{} // see RBACPolicyChanged

	// publish writes these fields while it holds mu. Readers need no lock.
	currentMap        atomic.Pointer[partition.Map]
	policy            atomic.Pointer[access.Policy] // nil before the cluster exists
	permissionsLostAt atomic.Uint64                 // a version of the policy; see PermissionsLostAt
	generation        atomic.Uint64

	mu struct {
		sync.Mutex
		machine *state.Machine
		err     error         // after this error nothing is applied
		nextMap chan struct{} // nextMap is closed when the next map is published
		index   uint64        // the index of the last command; 0 after a snapshot, which does not record it
	}
}

// New returns a state without a cluster. onFailure is called once if an entry cannot be applied.
// onPolicy is called with each new RBAC policy before the change is acknowledged. Both run under the FSM's lock, and
// must not block.
func New(onFailure func(error), onPolicy func(*access.Policy)) *FSM {
	f := &FSM{
		mapChanged:    make(chan struct{}, 1),
		policyChanged: make(chan struct{}, 1),
		onFailure:     onFailure,
		onPolicy:      onPolicy,
	}
	f.mu.machine = state.New()
	f.mu.nextMap = make(chan struct{})
	f.currentMap.Store(f.mu.machine.Map())
	return f
}

// Map returns the newest map applied here.
func (f *FSM) Map() *partition.Map { return f.currentMap.Load() }

// MapChanged returns a channel that is signalled after a change of the map. Only the map stream
// receives from the channel.
func (f *FSM) MapChanged() <-chan struct{} { return f.mapChanged }

// RBACPolicy returns the newest RBAC policy applied here, or nil before the cluster exists.
func (f *FSM) RBACPolicy() *access.Policy { return f.policy.Load() }

// RBACPolicyChanged is like MapChanged, but for the RBAC policy and its stream.
func (f *FSM) RBACPolicyChanged() <-chan struct{} { return f.policyChanged }

// PermissionsLostAt returns the version of the last RBAC policy that may have taken a permission from a caller.
func (f *FSM) PermissionsLostAt() uint64 { return f.permissionsLostAt.Load() }

// RBACPolicyVersion returns the version of the newest RBAC policy applied here, or 0.
func (f *FSM) RBACPolicyVersion() uint64 {
	if policy := f.policy.Load(); policy != nil {
		return policy.Version
	}
	return 0
}

// NextMap returns a channel that is closed when the next map is published. Call Map after NextMap, not
// before, so that no map is missed.
func (f *FSM) NextMap() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.nextMap
}

// Apply implements raft.FSM. A command that this binary does not know stops the coordinator, because
// skipping it would make its map diverge from the others.
func (f *FSM) Apply(l *raft.Log) any {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.err != nil {
		return state.Result{Err: f.mu.err}
	}

	r, err := f.apply(l)
	if err != nil {
		f.mu.err = fmt.Errorf("apply Raft entry %d: %w", l.Index, err)
		f.onFailure(f.mu.err)
		return state.Result{Err: f.mu.err}
	}

	f.mu.index = l.Index
	f.publish(fromEntry)
	return r
}

// apply applies an entry to the state machine. It returns a panic as an error. The caller holds mu.
func (f *FSM) apply(l *raft.Log) (r state.Result, err error) {
	defer lifecycle.RecoverTo(&err)

	// Raft replicates the leader's time with the entry. An entry without a time must not yield a negative one.
	appendedAt := max(0, access.TimeOf(l.AppendedAt))
	return f.mu.machine.ApplyEntry(l.Term, l.Index, appendedAt, l.Data)
}

// stateSource is where a new state comes from.
type stateSource uint8

const (
	fromEntry    stateSource = iota
	fromSnapshot             // a snapshot hides any intermediate changes
)

// publish makes the state machine's map and RBAC policy visible to readers. The caller holds mu.
func (f *FSM) publish(source stateSource) {
	f.generation.Store(f.mu.machine.Generation())
	f.publishPolicy(source)
	f.publishMap()
}

// publishPolicy makes a changed RBAC policy visible to readers. The caller holds mu.
func (f *FSM) publishPolicy(source stateSource) {
	p := f.mu.machine.RBACPolicy()
	earlier := f.policy.Load()
	if p == earlier {
		return
	}

	// Assume that a permission was lost, unless a comparison with the policy's direct predecessor proves otherwise.
	isComparable := earlier != nil && source == fromEntry
	if p != nil && (!isComparable || !p.KeepsPermissions(earlier)) {
		f.permissionsLostAt.Store(p.Version)
	}

	// onPolicy comes first, so that no caller is authorized against an older policy than RBACPolicyVersion reports.
	f.onPolicy(p)
	f.policy.Store(p)
	select {
	case f.policyChanged <- struct{}{}:
	default: // a signal is already pending
	}
}

// publishMap makes a changed map visible to readers, and wakes those that wait for it. The caller holds mu.
func (f *FSM) publishMap() {
	m := f.mu.machine.Map()
	if m == f.currentMap.Load() {
		return
	}

	f.currentMap.Store(m)
	close(f.mu.nextMap)
	f.mu.nextMap = make(chan struct{})
	select {
	case f.mapChanged <- struct{}{}:
	default: // a signal is already pending
	}
}

// Snapshot implements raft.FSM.
func (f *FSM) Snapshot() (s raft.FSMSnapshot, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer lifecycle.RecoverTo(&err)

	if f.mu.err != nil {
		return nil, f.mu.err
	}
	return snapshot(f.mu.machine.Snapshot()), nil
}

// Restore implements raft.FSM.
func (f *FSM) Restore(r io.ReadCloser) (err error) {
	defer r.Close()
	defer lifecycle.RecoverTo(&err)

	raw, err := io.ReadAll(r)
	if err != nil {
		return fmt.Errorf("read Raft snapshot: %w", err)
	}
	m, err := state.Restore(raw)
	if err != nil {
		return fmt.Errorf("restore Raft snapshot: %w", err)
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.machine = m
	f.mu.index = 0
	f.publish(fromSnapshot)
	return nil
}

// IsRemoved reports whether a node was removed with its data directory.
func (f *FSM) IsRemoved(node partition.NodeID, store partition.StoreID) bool {
	f.mu.Lock()
	removed := f.mu.machine.RemovedStores() // the list is immutable
	f.mu.Unlock()
	return slices.Contains(removed, partition.Replica{Node: node, Store: store})
}

// Operation returns the recorded admin command with that operation ID.
func (f *FSM) Operation(id string) (state.OperationRecord, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.Operation(id)
}

// Generation returns the newest generation applied here. It increases with each change or restore of the Raft group.
func (f *FSM) Generation() uint64 { return f.generation.Load() }

// Removal reports whether the removal of a coordinator's data directory has begun, and whether it is complete.
func (f *FSM) Removal(store partition.StoreID) (begun, finished bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.Removal(store)
}

// Overrides returns the recoveries by operators. The list is never nil, so that it does not become null in JSON.
func (f *FSM) Overrides() []state.Override {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]state.Override{}, f.mu.machine.Overrides()...)
}

// Unsettled returns the incarnations of nodes that could not register, because their data directory disagrees with the
// map or an earlier incarnation may still run. The list is never nil.
func (f *FSM) Unsettled() []state.UnsettledIncarnation {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]state.UnsettledIncarnation{}, f.mu.machine.UnsettledIncarnations()...)
}

// Events returns the events, oldest first.
func (f *FSM) Events() []state.Event {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.Events()
}

// LastEvent returns the ID of the newest event, or 0.
func (f *FSM) LastEvent() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.LastEvent()
}

// EventState returns the active conditions, and the other state that a leader needs to record events.
func (f *FSM) EventState() state.EventState {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.EventState()
}

// Upgrade returns the state that decides when the cluster version is raised.
func (f *FSM) Upgrade() state.Upgrade {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.Upgrade()
}

// Owners returns the owner of each partition. The list is immutable.
func (f *FSM) Owners() []state.Owner {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.Owners()
}

// NeededOwnerChanges returns the parts of a command that would have an effect now, and whether there
// are any.
func (f *FSM) NeededOwnerChanges(c state.ChangeOwners) (state.ChangeOwners, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.NeededOwnerChanges(c)
}

// CheckLease returns an error if a registration must wait for the lease of the node's earlier incarnation.
func (f *FSM) CheckLease(c *state.RegisterNode) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.CheckLease(c)
}

// IsFrozen reports whether the map may be older than the nodes' maps, and is therefore frozen until an operator runs
// "holdfast recover map".
func (f *FSM) IsFrozen() bool { return f.FrozenMap().IsFrozen() }

// FrozenMap returns when the map was frozen, and what the nodes have reported since.
func (f *FSM) FrozenMap() state.FrozenMap {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.FrozenMap()
}

// CompareStamp returns how another process's map relates to the maps applied here.
func (f *FSM) CompareStamp(s partition.Stamp) state.StampRelation {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.CompareStamp(s)
}

// LastCommand returns the index of the last command applied here, and the hash of all commands up to it. The index is
// 0 until a command follows the start or a snapshot.
func (f *FSM) LastCommand() (index, history uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.index, f.mu.machine.History()
}

// HasLostRBACPolicy reports whether the coordinators lack the key that signed their RBAC policies, and thus cannot
// tell a node's copy from a forgery.
func (f *FSM) HasLostRBACPolicy() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.HasLostRBACPolicy()
}

// RBACPolicyForNodes returns the RBAC policy that nodes may store, or nil before the cluster exists.
func (f *FSM) RBACPolicyForNodes() *access.Policy {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.RBACPolicyForNodes()
}

// CheckAdoptRBACPolicy returns an error if a node's RBAC policy would not be adopted now.
func (f *FSM) CheckAdoptRBACPolicy(p *access.Policy) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.CheckAdoptRBACPolicy(p)
}

// PlanRecovery returns what "holdfast recover map" would change now.
func (f *FSM) PlanRecovery(lost []partition.NodeID) (state.RecoveryPlan, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.PlanRecovery(lost)
}

// snapshot is an encoded state machine.
type snapshot []byte

// Persist implements raft.FSMSnapshot.
func (s snapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(s); err != nil {
		_ = sink.Cancel() // the write error is the one to report
		return fmt.Errorf("write Raft snapshot: %w", err)
	}
	return sink.Close()
}

// Release implements raft.FSMSnapshot.
func (s snapshot) Release() {}
