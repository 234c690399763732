package coordinator

import (
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/access"
)

// fsm adapts coordinator/state to raft.FSM, and publishes each new map.
type fsm struct {
	current       atomic.Pointer[partition.Map]
	changed       chan struct{}                // has an element after a change, for the map stream
	access        atomic.Pointer[access.Table] // nil before the cluster exists
	rightsLostAt  atomic.Uint64                // version of the last access table with which a caller may have lost a right
	accessChanged chan struct{}                // has an element after a change, for the access stream
	onFailure     func(error)                  // called once if the coordinator cannot continue
	// onAccess is called with each access table, before the change that made it has a result. It must
	// not block.
	onAccess func(*access.Table)

	mu struct {
		sync.Mutex
		machine *state.Machine
		err     error         // after this error nothing is applied
		nextMap chan struct{} // closed when the next map is published
	}
}

func newFSM(onFailure func(error)) *fsm {
	f := &fsm{changed: make(chan struct{}, 1), accessChanged: make(chan struct{}, 1), onFailure: onFailure, onAccess: func(*access.Table) {}}
	f.mu.machine = state.New()
	f.mu.nextMap = make(chan struct{})
	f.current.Store(f.mu.machine.Map())
	return f
}

// Map returns the newest map applied here.
func (f *fsm) Map() *partition.Map { return f.current.Load() }

// accessVersion returns the version of the newest access table applied here, or 0.
func (f *fsm) accessVersion() uint64 {
	if t := f.access.Load(); t != nil {
		return t.Version
	}
	return 0
}

// nextMap returns a channel that is closed when the next map is published. Call Map after nextMap, not
// before, so that no map is missed.
func (f *fsm) nextMap() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.nextMap
}

// Apply implements raft.FSM. A command that this version does not know stops the coordinator. If it
// skipped the command, its map would differ from the others.
func (f *fsm) Apply(l *raft.Log) any {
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
	f.publish(false)
	return r
}

// apply applies an entry to the state machine. It returns a panic as an error.
func (f *fsm) apply(l *raft.Log) (r state.Result, err error) {
	defer recoverTo(&err)
	return f.mu.machine.ApplyEntry(l.Term, l.Index, l.Data)
}

// publish makes the state machine's map and access table visible to readers. isRestored means that they come from a
// snapshot, which does not show the changes before. The caller holds mu.
func (f *fsm) publish(isRestored bool) {
	if t := f.mu.machine.Access(); t != f.access.Load() {
		if earlier := f.access.Load(); t != nil && (earlier == nil || isRestored || !t.KeepsRights(earlier)) {
			f.rightsLostAt.Store(t.Version)
		}
		f.onAccess(t) // first, so that no caller is judged by an older table than accessVersion says
		f.access.Store(t)
		select {
		case f.accessChanged <- struct{}{}:
		default:
		}
	}
	m := f.mu.machine.Map()
	if m == f.current.Load() {
		return
	}
	f.current.Store(m)
	close(f.mu.nextMap)
	f.mu.nextMap = make(chan struct{})
	select {
	case f.changed <- struct{}{}:
	default:
	}
}

// Snapshot implements raft.FSM.
func (f *fsm) Snapshot() (s raft.FSMSnapshot, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer recoverTo(&err)
	if f.mu.err != nil {
		return nil, f.mu.err
	}
	return fsmSnapshot(f.mu.machine.Snapshot()), nil
}

// Restore implements raft.FSM.
func (f *fsm) Restore(r io.ReadCloser) (err error) {
	defer r.Close()
	defer recoverTo(&err)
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
	f.publish(true)
	return nil
}

// removedStores returns the nodes that were removed, with their data directories. The list is immutable.
func (f *fsm) removedStores() []partition.Replica {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.RemovedStores()
}

// operation returns the recorded admin command with that operation ID.
func (f *fsm) operation(id string) (state.OperationRecord, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.Operation(id)
}

// overrides returns the recoveries by operators.
func (f *fsm) overrides() []state.Override {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]state.Override{}, f.mu.machine.Overrides()...)
}

// unsettled returns the incarnations that wait for the operator.
func (f *fsm) unsettled() []state.UnsettledIncarnation {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]state.UnsettledIncarnation{}, f.mu.machine.UnsettledIncarnations()...)
}

// owners returns the owner of each partition. The list is immutable.
func (f *fsm) owners() []state.Owner {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.Owners()
}

// neededOwnerChanges returns the parts of a command that would have an effect now, and whether there
// are any.
func (f *fsm) neededOwnerChanges(c state.ChangeOwners) (state.ChangeOwners, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.NeededOwnerChanges(c)
}

// checkLease returns why a registration must wait for the lease of the node's earlier incarnation, or nil.
func (f *fsm) checkLease(c *state.RegisterNode) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.CheckLease(c)
}

// frozenMap returns since when the map is frozen, and what the nodes have reported. Since is 0 if it
// is not frozen.
func (f *fsm) frozenMap() state.FrozenMap {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.FrozenMap()
}

// compareStamp returns how another process's map relates to the maps applied here.
func (f *fsm) compareStamp(s partition.Stamp) state.StampRelation {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.CompareStamp(s)
}

// hasLostAccess reports whether the coordinators cannot recognise their own access tables.
func (f *fsm) hasLostAccess() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.HasLostAccess()
}

// checkAdoptAccess returns why the access table of a node would not be adopted now, or nil.
func (f *fsm) checkAdoptAccess(t *access.Table) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.CheckAdoptAccess(t)
}

// planRecovery returns what recover-map would change now.
func (f *fsm) planRecovery(lost []partition.NodeID) (state.RecoveryPlan, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.machine.PlanRecovery(lost)
}

type fsmSnapshot []byte

// Persist implements raft.FSMSnapshot.
func (s fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(s); err != nil {
		_ = sink.Cancel()
		return fmt.Errorf("write Raft snapshot: %w", err)
	}
	return sink.Close()
}

// Release implements raft.FSMSnapshot.
func (s fsmSnapshot) Release() {}
