package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// veryBusyChance is the probability that an executor takes unusually long over a batch of inputs.
const veryBusyChance = 0.02

// executorGroup is a group of a process's replicas that one executor owns. All nodes have the same
// number of executor groups.
type executorGroup struct {
	p          *process
	number     int
	replicas   *replica.ExecutorGroup
	isBatching bool // the output of earlier inputs is not processed yet
	// responsesAllowed exempts the next output from the rule that a superseded process must not respond. It is set
	// if that output's inputs came before the map that named another incarnation of the node.
	responsesAllowed bool

	// justDropped lists the corrupt copies that were deleted or replaced since the last output. The next
	// output may still report them.
	justDropped []partition.ID
}

// newExecutorGroup makes an executor group without replicas. heldPromise is the longest time for which an earlier
// process on this disk has promised not to accept another primary.
func (p *process) newExecutorGroup(number int, heldPromise time.Duration) *executorGroup {
	w := p.n.w
	g := &executorGroup{p: p, number: number}
	g.replicas = replica.NewExecutorGroup(replica.Config{
		Self:             p.self,
		Timings:          w.timings,
		MaxAppendBytes:   w.profile.maxAppendBytes,
		MaxInflightBytes: w.profile.maxUnackedBytes,
		LogRetention:     w.profile.logRetention,
		StartedAt:        p.now(),
		EarlierPromise:   heldPromise,
		Host:             p,
		DetectSlow:       p.slowDetector.Update,
		Owns:             func(id partition.ID) bool { return p.group(id) == g },
		Reserve:          p.reserve,
		ClusterTime:      p.clusterTime,

		SessionCheckInterval: sessionCheckInterval,
	})
	return g
}

// reserve implements replica.Config.Reserve. Like an executor that is out of memory, it sometimes returns false for
// an operation that was already evaluated. A little later it proposes that operation again, or rejects it.
func (p *process) reserve(op replica.Operation, _ replica.Copies) bool {
	w := p.n.w
	if w.healed || !w.chance(w.profile.batchedInputs/10) { // only a busy executor lacks memory
		return true
	}

	p.later(w.between(0, 20*time.Millisecond), func() {
		if w.chance(0.5) {
			p.execute(op)
		} else {
			p.deliverResponse(replica.Response{Tag: op.Tag, Partition: op.Partition, Outcome: replica.Overloaded})
		}
	})
	return false
}

// group returns the executor group that owns a partition.
func (p *process) group(id partition.ID) *executorGroup {
	return p.groups[int(id)%p.n.w.profile.groups]
}

// replicasWith returns the replicas of the executor group that owns a partition.
func (p *process) replicasWith(id partition.ID) *replica.ExecutorGroup { return p.group(id).replicas }

// groupFor returns the executor group that a message is for. Beacons and their replies carry the
// number of the group in place of a partition.
func (p *process) groupFor(m *replica.Message) *executorGroup { return p.group(m.Partition) }

// isFenced reports whether the process must not act as the node any more.
func (p *process) isFenced() bool {
	return slices.ContainsFunc(p.groups, func(g *executorGroup) bool { return g.replicas.Fenced() })
}

func (p *process) statuses(visit func(s replica.Status)) {
	for _, g := range p.groups {
		g.replicas.Statuses(visit)
	}
}

// inputToAllGroups gives each executor group an input.
func (p *process) inputToAllGroups(do func(g *replica.ExecutorGroup, now replica.Time)) {
	for _, g := range p.groups {
		g.input(do)
	}
}

// input gives the replicas one input, and processes the output: at once, or after more inputs,
// as a busy executor does.
func (g *executorGroup) input(do func(g *replica.ExecutorGroup, now replica.Time)) {
	p := g.p
	w := p.n.w
	do(g.replicas, p.now())
	p.checkRenewals()

	switch {
	case g.isBatching:
		w.coverage[inputsBatched]++
	case !w.chance(w.profile.batchedInputs):
		g.processOutput()
	default:
		g.beginBatch()
	}
}

// beginBatch delays the processing of the output, so that it covers all inputs that arrive meanwhile.
func (g *executorGroup) beginBatch() {
	w := g.p.n.w
	g.isBatching = true
	delay := w.between(0, 2*time.Millisecond)
	if !w.healed && w.chance(veryBusyChance) {
		delay = w.between(0, 50*time.Millisecond)
	}
	g.p.later(delay, func() {
		g.isBatching = false
		g.processOutput()
	})
}

// processOutput does what the replicas ask for: it writes their records, and sends their messages and responses.
func (g *executorGroup) processOutput() {
	p := g.p
	w := p.n.w
	var out replica.Output
	g.replicas.TakeOutput(&out)
	w.trace.mix(uint64(w.now), uint64(p.n.index), uint64(g.number), uint64(len(out.Records)),
		uint64(len(out.Messages)), uint64(len(out.Responses)))
	g.checkFencedOutput(&out)

	if len(out.Records) > 0 {
		p.n.disk.append(p, g, out.Records, out.LastRecord)
	}
	for i := range out.Messages {
		g.send(&out.Messages[i])
	}
	for _, resp := range out.Responses {
		p.checkLeaseAndDeliver(resp)
	}
	if len(out.Changes) > 0 {
		p.sendProposals(out.Changes)
	}
	for _, read := range out.RetainedReads {
		p.readRetained(read)
	}
	for _, o := range out.SnapshotRequests {
		p.sendSnapshot(o)
	}
	for _, obs := range out.Observations {
		p.handleObservation(obs)
	}
	for _, o := range out.Overdue {
		p.handleOverdue(o)
	}

	g.justDropped = nil
	w.checkCommitted()
}

// send sends a message of the group's replicas, and records it for the checks if it is an acknowledgement.
func (g *executorGroup) send(e *replica.Envelope) {
	p := g.p
	m := &e.Message
	if m.Kind == replica.BeaconMessage || m.Kind == replica.BeaconReplyMessage {
		m.Partition = partition.ID(g.number) // see groupFor
	}
	if m.Kind == replica.Ack {
		p.n.w.truth[m.Partition].recordAck(p, m.Epoch)
	}
	p.send(e)
}

// handleObservation checks and counts an observation.
func (p *process) handleObservation(o replica.Observation) {
	w := p.n.w
	n := p.n
	w.logf("%s observation %d: %s at sequence %d, %d hashes compared, corrupt node %q, slow node %q",
		n.id, o.Kind, o.Partition, o.Sequence, o.HashCount, o.CorruptNode, o.Slow)

	switch o.Kind {
	case replica.HoldEnded: // only the metrics of a node use it
	case replica.TTLsPaused:
		w.coverage[outagesNotSkipped]++
		w.truth[o.Partition].timeline.pausedAt = w.now
	case replica.HashesEqual:
		w.coverage[hashesEqual]++
	case replica.HashesDiffer:
		w.coverage[hashesDiffer]++
		if !w.hadCorruptHash(o.Partition) {
			w.fail(violation.FalseCorruption, "%s finds that copies of %s differ, but all are equal", n.id, o.Partition)
		}
	case replica.LearnerPaused:
		w.coverage[learnersPaused]++
	case replica.SlowNode:
		if o.Slow == n.id {
			w.coverage[slowDisksFound]++
		} else {
			w.coverage[slowNodesFound]++
		}
	case replica.CorruptReplica:
		w.corruptAt[o.Partition] = w.now
		wasJustDropped := slices.Contains(p.group(o.Partition).justDropped, o.Partition)
		if !n.disk.copies[o.Partition].isCorrupt() && !wasJustDropped {
			w.fail(violation.FalseCorruption, "%s gives up its copy of %s, which is not corrupt: %s", n.id, o.Partition, o.Reason)
		}
	case replica.InvalidEntries:
		w.fail(violation.Divergence, "%s sends %s entries of %s with a gap after sequence %d", o.Sender, n.id, o.Partition, o.Sequence)
	}
}
