package simulation

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// A second process replaces a node while the first one runs, is paused or is cut off. Once
// the first one has the new map it must neither serve, read nor acknowledge anything:
// checkFencedOutput and checkFencedRead check that.
func TestSupersededProcessIsSilent(t *testing.T) {
	t.Parallel()
	for name, cloned := range map[string]bool{"with another store": false, "on a clone of the directory": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			superseded := 0
			calls := 0
			runScript(t, 8, func(w *world) {
				primary, secondaries, _, ready := w.roles()
				if !ready || (cloned && w.coverage[processesFenced] > 0) {
					return // a node that a clone has replaced does not return
				}

				n := primary
				if w.chance(0.5) {
					n = secondaries[0]
				}

				for range 200 {
					w.after(w.between(0, 3*time.Second), func() {
						action := replica.Get
						if w.chance(0.5) {
							action = replica.Put
						}
						at := n
						if w.chance(0.3) {
							at = primary
						}
						if n.up && n.process.superseded {
							calls++
						}
						w.callNode(at, action, replica.Condition{})
					})
				}

				w.after(time.Second, func() {
					w.pauseOrIsolate(n)
					w.registerSecondProcess(n, cloned)
				})
				before := w.coverage[processesFenced]
				w.after(3500*time.Millisecond, func() { superseded += int(w.coverage[processesFenced] - before) })
			})

			if superseded < 4 || calls < 20 {
				t.Errorf("%d superseded processes got %d calls, want at least 4 and 20", superseded, calls)
			}
		})
	}
}

// If the registration of a second process was lost, the operator has no reason to kill the first one when it leaves
// the in-sync set later. That would turn a clean stop into a crash.
func TestLostRegistrationStopsNoPrimary(t *testing.T) {
	t.Parallel()
	checked := 0
	runScript(t, 2, func(w *world) {
		n, _, _, ready := w.roles()
		if !ready {
			return
		}

		n.replacedPID = n.pid
		only := []partition.Replica{{Node: n.id, Store: n.disk.store}}
		w.stopReplacedSolePrimary(&partition.Configuration{Replicas: only}, &partition.Configuration{Eligible: only})
		w.after(time.Millisecond, func() {
			checked++
			if !n.up {
				t.Errorf("seed %d: %s was stopped, although the map still names its disk", w.seed, n.id)
			}
		})
	})

	if checked == 0 {
		t.Error("no schedule had a primary")
	}
}

// A node that counted as replaced forever would rule out the loss of any other disk for the rest of the schedule.
func TestLostRegistrationReplacesNoNode(t *testing.T) {
	t.Parallel()
	checked := 0
	runScript(t, 1, func(w *world) {
		n, _, _, ready := w.roles()
		if !ready {
			return
		}

		n.replacedPID = n.pid // no coordinator receives the registration
		checked++
		if n.isReplaced() {
			t.Errorf("%s counts as replaced, although the map still names its disk", n.id)
		}
	})

	if checked == 0 {
		t.Error("no schedule had a primary")
	}
}

// Until a second process has registered, the node's copies are about to stop counting. So no other copy may be lost,
// also after a restart of the node.
func TestNoDiskIsLostBeforeSecondProcessRegisters(t *testing.T) {
	t.Parallel()
	checked := 0
	runScript(t, 2, func(w *world) {
		primary, secondaries, _, ready := w.roles()
		if !ready || !w.canWipe(primary) {
			return
		}

		n := secondaries[0]
		n.replacedPID = n.pid
		w.registerSecondProcess(n, false)
		n.crash(processExit)
		n.startAfter(0)

		w.after(0, func() {
			if n.pid == n.replacedPID || !w.raft.isRegistrationPending(n.id) {
				return
			}
			checked++
			if w.canWipe(primary) {
				t.Error("another disk may be lost")
			}
		})
	})

	if checked == 0 {
		t.Error("no registration was pending after a restart")
	}
}

// The registration of a stopped clone is committed after a second clone has started. The coordinators then reject both
// the node's directory and the second clone. The node returns only with the directory of the first clone.
func TestEarlierCloneRegistersLate(t *testing.T) {
	t.Parallel()
	adopted := 0
	runScript(t, 2, func(w *world) {
		primary, secondaries, _, ready := w.roles()
		if !ready || w.coverage[faultClonedDirectory] > 0 {
			return
		}

		n := secondaries[0]
		s := w.spare()
		w.startClone(n)
		if s.isIdle() {
			return
		}

		s.start()
		first := s.disk
		late := s.process.registration()
		w.resolveClone()

		w.startClone(n)
		s.start()
		late.SilentIncarnation = n.process.self.Incarnation
		late.LiveNodes = []partition.NodeID{primary.id}
		w.raft.propose(late)

		w.after(faultsEnd, func() {
			if n.disk == first && w.coverage[clonesStopped] == 2 {
				adopted++
			}
		})
	})

	if adopted != 2 {
		t.Errorf("the node runs on its first clone in %d schedules, want 2", adopted)
	}
}

// registerSecondProcess registers a second process with the node's ID: on a clone of the
// directory at another address, or with a disk of its own at the node's address.
func (w *world) registerSecondProcess(n *node, isClone bool) {
	if !isClone {
		w.raft.propose(w.duplicateRegistration(n))
		return
	}

	w.mapNamesMissingProcess = true
	mapped, _ := w.raft.machine.Map().Node(n.id)
	r := w.secondRegistration(n)
	r.AcceptedIncarnation = mapped.Incarnation()
	r.SilentIncarnation = mapped.Incarnation()
	r.Node.IncarnationNumber++
	r.Node.PeerAddr = "elsewhere:7071"
	for _, c := range n.process.reportedCopies {
		stored := partition.StoredReplica{Partition: c.Partition, Epoch: c.Epoch, Lineage: c.Lineage}
		r.Replicas = append(r.Replicas, stored)
	}
	w.raft.propose(r)
}
