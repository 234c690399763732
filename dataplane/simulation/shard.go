package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// shard is a group of a process's replicas that one executor owns. All nodes have the same
// number of shards.
type shard struct {
	p          *process
	number     int
	replicas   *replica.Shard
	isBatching bool // the output of earlier inputs is not processed yet
	// answersAllowed: the next output may still have answers, because its inputs came before
	// the map that superseded the process.
	answersAllowed bool

	// justDropped has the corrupt copies that were deleted or replaced since the last output. The next
	// output may still report them.
	justDropped []partition.ID
}

// degradedRetentionFactor is how many times as much of a partition's log is kept while a
// replica is missing.
const degradedRetentionFactor = 20

// newShard makes a shard without replicas. heldPromise is the longest promise that earlier
// incarnations gave.
func (p *process) newShard(number int, heldPromise time.Duration) *shard {
	w := p.n.w
	s := &shard{p: p, number: number}
	s.replicas = replica.NewShard(replica.Config{
		Self:    p.self,
		Timings: w.timings, MaxAppendBytes: w.profile.maxAppendBytes, MaxInflightBytes: w.profile.maxUnackedBytes, LogRetention: w.profile.logRetention, DegradedLogRetention: degradedRetentionFactor * w.profile.logRetention,
		StartedAt: p.now(), EarlierPromise: heldPromise, Driver: p,
		Owns: func(id partition.ID) bool { return p.shard(id) == s },
	})
	return s
}

// shard returns the shard that owns a partition.
func (p *process) shard(id partition.ID) *shard { return p.shards[int(id)%p.n.w.profile.shards] }

// replicasWith returns the replicas of the shard that owns a partition.
func (p *process) replicasWith(id partition.ID) *replica.Shard { return p.shard(id).replicas }

// shardFor returns the shard that a message is for. Beacons and their replies carry the
// number of the shard in place of a partition.
func (p *process) shardFor(m *replica.Message) *shard { return p.shard(m.Partition) }

// isFenced reports whether the process must not act as the node any more.
func (p *process) isFenced() bool {
	return slices.ContainsFunc(p.shards, func(s *shard) bool { return s.replicas.Fenced() })
}

func (p *process) statuses(visit func(s replica.Status)) {
	for _, l := range p.shards {
		l.replicas.Statuses(visit)
	}
}

// forEachShard gives each shard an input.
func (p *process) forEachShard(do func(g *replica.Shard, now replica.Time)) {
	for _, s := range p.shards {
		s.input(do)
	}
}

// input gives the replicas one input, and processes the output: at once, or after more inputs,
// as a busy executor does.
func (s *shard) input(do func(g *replica.Shard, now replica.Time)) {
	p := s.p
	w := p.n.w
	do(s.replicas, p.now())
	p.checkRenewals()
	switch {
	case s.isBatching:
		w.coverage[inputsBatched]++
	case !w.chance(w.profile.batchedInputs):
		s.processOutput()
	default:
		s.isBatching = true
		d := w.between(0, 2*time.Millisecond)
		if !w.healed && w.chance(0.02) {
			d = w.between(0, 50*time.Millisecond) // a very busy executor
		}
		p.later(d, func() {
			s.isBatching = false
			s.processOutput()
		})
	}
}

func (s *shard) processOutput() {
	p := s.p
	w := p.n.w
	var out replica.Output
	s.replicas.TakeOutput(&out)
	w.trace.mix(uint64(w.now), uint64(p.n.index), uint64(s.number), uint64(len(out.Records)), uint64(len(out.Messages)), uint64(len(out.Answers)))
	s.checkFencedOutput(&out)
	if len(out.Records) > 0 {
		p.n.disk.append(p, s, out.Records, out.LastRecord)
	}
	for i := range out.Messages {
		m := &out.Messages[i].Message
		if m.Kind == replica.BeaconMessage || m.Kind == replica.BeaconReplyMessage {
			m.Partition = partition.ID(s.number)
		}
		if m.Kind == replica.Ack {
			w.truth[m.Partition].recordAck(p, m.Epoch)
		}
		p.send(&out.Messages[i])
	}
	for _, a := range out.Answers {
		p.settleAnswer(a)
	}
	if len(out.Changes) > 0 {
		p.sendProposals(out.Changes)
	}
	for _, o := range out.SnapshotRequests {
		p.sendSnapshot(o)
	}
	for _, f := range out.Findings {
		p.handleFinding(f)
	}
	s.justDropped = nil
	w.checkCommitted(p)
}
