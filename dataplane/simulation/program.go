package simulation

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/liveness"
	"github.com/holdfast-io/holdfast/coordinator/ownership"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
)

// ephemeralFaults are the kinds of fault that an ephemeral cluster has besides those of its programs.
var ephemeralFaults = []int{
	kindDelayStorm, kindLeaderChange, kindCoordinatorOutage, kindCoordinatorCrash, kindCoordinatorCutOneWay, kindCoordinatorCutBothWays,
	kindCoordinatorIsolated, kindFollowerStalled, kindLeaderStalled, kindAllCoordinatorsCrash,
}

// program is a server without a store, in an ephemeral cluster. It does what coordinator/cluster does
// for such a server: it registers, renews its lease, and proposes the changes of a primary. A restart
// begins another program.
type program struct {
	n        *node // the machine, for its network and clock
	self     liveness.NodeIncarnation
	isUp     bool
	paused   bool
	deferred []func() // events that wait for the end of the pause
	current  *partition.Map
	lease    ownership.NodeLease
	holder   *ownership.Holder
	accepted bool // some map named this incarnation
	fenced   bool // a later map did not
	// proposed has the learners that the program has proposed as replicas, by partition.
	proposed map[partition.ID]proposedLearners
}

// proposedLearners are learners that the coordinators may have added to the in-sync replicas. So a primary
// needs them for each write, until a later epoch shows the outcome.
type proposedLearners struct {
	epoch    partition.Epoch // in which they were proposed
	replicas []partition.Replica
}

// propose notes that the program proposes a learner.
func (p *program) propose(c *partition.Configuration, r partition.Replica) {
	last := p.proposed[c.ID]
	if last.epoch != c.Epoch {
		last = proposedLearners{epoch: c.Epoch}
	}
	if !slices.Contains(last.replicas, r) {
		last.replicas = append(slices.Clip(last.replicas), r)
	}
	p.proposed[c.ID] = last
}

// neededReplicas returns the replicas that a write of this primary needs.
func (p *program) neededReplicas(c *partition.Configuration) []partition.Replica {
	if last := p.proposed[c.ID]; last.epoch == c.Epoch {
		return slices.Concat(c.Replicas, last.replicas)
	}
	return c.Replicas
}

func (w *world) application() string {
	if w.profile.ephemeral {
		return "programs"
	}
	return "holdfast"
}

func (w *world) startPrograms() {
	w.programs = make([]*program, w.profile.nodes)
	for i := range w.programs {
		w.after(w.between(0, 300*time.Millisecond), func() { w.startProgram(i) })
	}
}

// startProgram starts a program on a machine, under the machine's node ID, unless one runs there.
func (w *world) startProgram(i int) {
	if old := w.programs[i]; old != nil && old.isUp {
		return
	}
	n := w.nodes[i]
	incarnation := partition.Incarnation{Number: 1, ID: partition.IncarnationID(w.random.Uint64() | 1)}
	p := &program{n: n, isUp: true, current: &partition.Map{}, proposed: map[partition.ID]proposedLearners{}}
	p.self = liveness.NodeIncarnation{Node: n.id, Store: partition.StoreID(w.random.Uint64() | 1), Incarnation: incarnation}
	p.holder = ownership.NewHolder(n.id, incarnation, w.random.Uint64)
	w.programs[i] = p
	w.logf("program %s starts: incarnation %v", n.id, incarnation)
	for _, run := range []func(){p.register, p.followMap, p.sendHeartbeat, p.renewLease, p.lead} {
		p.later(w.between(0, 50*time.Millisecond), run)
	}
}

// later runs a function in the program after a delay, unless it has ended.
func (p *program) later(d time.Duration, run func()) { p.n.w.after(d, p.whileRunning(run)) }

func (p *program) whileRunning(run func()) func() {
	return func() {
		switch {
		case !p.isUp:
		case p.paused:
			p.deferred = append(p.deferred, run)
		default:
			run()
		}
	}
}

func (p *program) now() time.Duration { return time.Duration(p.n.clock.read(p.n.w.now)) }

// ask sends a request to the leader, through a random coordinator. run handles it there.
func (p *program) ask(run func(c *coordinator, answer func(func()))) {
	w := p.n.w
	via := w.coordinators[w.pick(coordinatorCount)]
	w.net.send(p.n.index, via.index, func() {
		if via.up {
			via.forwardToLeader(func(c *coordinator) {
				run(c, func(take func()) { w.net.send(c.index, p.n.index, p.whileRunning(take)) })
			})
		}
	})
}

// register asks the leader to add this incarnation to the map, until some map has it.
func (p *program) register() {
	w := p.n.w
	if p.accepted || p.fenced {
		return
	}
	sentAt := p.now()
	r := w.recodeRegistration(state.RegisterNode{Node: partition.Node{
		ID: p.n.id, Store: p.self.Store, IncarnationNumber: 1, IncarnationID: p.self.Incarnation.ID, PeerAddr: fmt.Sprint(p.n.id, "-", p.self.Store), Weight: 1,
	}, Stateless: true, StartsEmpty: true})
	p.ask(func(c *coordinator, answer func(func())) {
		r.LiveNodes = c.detector.Live(c.now(), c.machine.Map())
		c.propose(r, func(done *state.Result) {
			if done != nil && errors.Is(done.Err, state.ErrOldIncarnation) {
				answer(p.restart)
			}
			if done != nil && done.Err == nil && c.lessor.Registered(c.now(), c.machine.Map(), &r.Node) {
				answer(func() {
					p.lease.Extend(sentAt)
					w.checkMember(p)
				})
			}
		})
	})
	p.later(w.between(50*time.Millisecond, 200*time.Millisecond), p.register)
}

// followMap takes the map of a random coordinator if it is newer.
func (p *program) followMap() {
	w := p.n.w
	p.later(w.between(20*time.Millisecond, 300*time.Millisecond), p.followMap)
	c := w.coordinators[w.pick(coordinatorCount)]
	if !c.up {
		return
	}
	m := c.machine.Map()
	w.net.send(c.index, p.n.index, p.whileRunning(func() {
		if m.Version <= p.current.Version {
			return
		}
		p.current = m
		isNamed := p.isNamed(m)
		p.fenced = p.fenced || p.accepted && !isNamed
		p.accepted = p.accepted || isNamed
		w.checkMember(p)
		if p.fenced {
			p.restart()
		}
	}))
}

// restart ends the program because it is not a node any more, and starts another one.
func (p *program) restart() {
	p.isUp = false
	p.n.w.after(p.n.w.between(0, time.Second), func() { p.n.w.startProgram(p.n.index) })
}

func (p *program) isNamed(m *partition.Map) bool {
	n, known := m.Node(p.n.id)
	return known && n.Incarnation() == p.self.Incarnation
}

func (p *program) sendHeartbeat() {
	w := p.n.w
	p.later(heartbeatInterval, p.sendHeartbeat)
	report := liveness.Report{MapVersion: p.current.Version, MapHistory: p.current.History}
	for _, c := range w.coordinators {
		w.net.send(p.n.index, c.index, func() {
			if c.up {
				c.compareMap(p.n.id, partition.Stamp{Version: report.MapVersion, History: report.MapHistory})
				c.detector.Heartbeat(c.now(), p.self, report)
			}
		})
	}
}

func (p *program) renewLease() {
	w := p.n.w
	p.later(w.between(ownershipInterval/5, ownershipInterval), p.renewLease)
	if p.accepted {
		p.sendRenewal(false)
	}
}

func (p *program) sendRenewal(resign bool) {
	w, r := p.n.w, p.holder.Renew(p.now())
	r.Resign = resign
	request := recode(w, protocol.RenewOwnership{Renewal: r.Renewal}).Renewal
	p.ask(func(c *coordinator, answer func(func())) {
		c.renewOwnership(&request, func(a ownership.Answer) {
			late := time.Duration(0)
			if !w.healed && w.chance(w.profile.lateAnswers) {
				late = w.between(0, ownership.Lease)
			}
			w.after(late, func() {
				answer(func() {
					if a.NodeRenewed {
						p.lease.Extend(r.SentAt)
						w.checkMember(p)
					}
				})
			})
		})
	})
}

// lead proposes the changes that the partitions of this program need: learners that have copied the
// data become replicas, and moves go on.
func (p *program) lead() {
	w := p.n.w
	p.later(w.between(50*time.Millisecond, 300*time.Millisecond), p.lead)
	if p.fenced || !p.lease.IsValid(p.now()) {
		return
	}
	var changes []partition.Change
	for i := range p.current.Partitions {
		c := &p.current.Partitions[i]
		if c.Primary != p.n.id || !p.isNamed(p.current) {
			continue
		}
		change := partition.Change{Partition: c.ID, Epoch: c.Epoch, Primary: c.Primary, Replicas: c.Replicas, Proposer: p.n.id}
		switch move, moving := p.current.Move(c.ID); {
		case len(c.Learners) > 0:
			r := c.Learners[w.pick(len(c.Learners))]
			n, _ := p.current.Node(r.Node)
			p.propose(c, r)
			change.Replicas = append(slices.Clip(change.Replicas), r)
			slices.SortFunc(change.Replicas, func(a, b partition.Replica) int { return strings.Compare(string(a.Node), string(b.Node)) })
			change.Promoted = []partition.Promoted{{Node: r.Node, Incarnation: n.Incarnation()}}
		case moving && partition.Successor(move, c) != "":
			change.Primary = partition.Successor(move, c)
		case moving && partition.OutgoingReplica(move, c, w.settings.MinInSync) != "":
			outgoing := partition.OutgoingReplica(move, c, w.settings.MinInSync)
			change.Replicas = nil
			for _, r := range c.Replicas {
				if r.Node != outgoing {
					change.Replicas = append(change.Replicas, r)
				}
			}
		default:
			continue
		}
		changes = append(changes, change)
	}
	if len(changes) > 0 {
		p.ask(func(c *coordinator, _ func(func())) { c.reviewChanges(changes) })
	}
}
