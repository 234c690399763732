//go:build !noassertions

package replica

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/invariant"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/keyrange"
	"github.com/holdfast-io/holdfast/partition"
)

// Each case acts like a bug: it takes a step without the checks that should precede it. Before that, all replicas have
// committed two entries in epoch 1. The second one locks the key "a" for the transaction 1.
func TestAssertionsStopForbiddenSteps(t *testing.T) {
	t.Parallel()
	const last = 2
	ack := func(r *replica) { r.send("n1", Message{Kind: Ack, Last: entry.Position{Sequence: last}}) }
	commit := func(r *replica) { r.commit(last) }
	appendAt := func(sequence uint64, epoch partition.Epoch) func(*replica) {
		e := &entry.Entry{Kind: entry.Noop, Position: entry.Position{Sequence: sequence, Epoch: epoch}}
		return func(r *replica) { r.appendEntry(e) }
	}
	create := func(e *entry.Entry) func(*replica) {
		return func(r *replica) { r.appendOwnEntry(nil, e) }
	}

	try := func(number uint64) entry.Step {
		return entry.Step{ID: entry.TransactionID{Origin: 1, Counter: number}, HomeEpoch: 1}
	}
	propose := func(r *replica) { r.proposeChange(r.conf.Replicas, "n1", "test") }
	holdAllKeys := func(r *replica) { r.rangeHolds = rangeHolds{{HoldScope: &HoldScope{Keys: keyrange.Set{{}}}}} }
	addLaggingLearner := func(r *replica) {
		propose(r)
		r.progress[0].inSync = false
		r.progress[0].match = 0
	}
	bar := func(r *replica) { r.attempts.bar(try(2).ID) }
	install := func(r *replica) { r.group.FinishSnapshotInstall(r.group.now, SnapshotMeta{}, newTestState()) }

	for _, test := range []struct {
		rule        string
		node        partition.NodeID
		setUp, step func(*replica)
	}{
		{"acknowledged entry is on disk", "n2", func(r *replica) { r.durable-- }, ack},
		{"acknowledged entry matches", "n2", func(r *replica) { r.matched-- }, ack},
		{"epoch of an acknowledgement", "n2", func(r *replica) { r.adoptedDurable-- }, ack},
		{"diverged copy", "n2", func(r *replica) { r.mark = partition.Diverged }, ack},

		{"on the primary's disk", "n1", func(r *replica) { r.durable-- }, commit},
		{"no-op entry first", "n1", func(r *replica) { r.takeover.noopSequence = last + 1 }, commit},
		{"min-in-sync", "n1", func(r *replica) { r.conf.MinInSync = 4 }, commit},
		{"epoch of a commit", "n1", func(r *replica) { r.adoptedDurable-- }, commit},
		{"waits for the grants", "n1", func(r *replica) { r.commitsBlockedUntil = never }, commit},
		{"held primary", "n1", func(r *replica) { r.hold.id = 1 }, commit},
		{"every in-sync replica", "n1", func(r *replica) { r.progress[1].match-- }, commit},
		{"replicas of the change in flight", "n1", addLaggingLearner, commit},
		{"unlogged response", "n1", nil, func(r *replica) { r.respondUnderLease(waiter{sequence: last + 1}) }},

		{"no gaps", "n2", nil, appendAt(last+2, 1)},
		{"epochs of a log", "n2", nil, appendAt(last+1, 0)},
		{"future epoch", "n2", nil, appendAt(last+1, 2)},
		{"being replaced", "n2", func(r *replica) { r.installingSnapshot = true }, appendAt(last+1, 1)},
		{"only a primary", "n2", nil, create(&entry.Entry{Kind: entry.Noop})},
		{"never truncated", "n2", nil, func(r *replica) { r.truncateFrom(last) }},
		{"handed to the WAL", "n2", nil, func(r *replica) { r.group.Synced(0, 0, r.group.lastRecord+1) }},

		{"replica's epoch", "n2", nil, func(r *replica) { r.switchTo(&partition.Configuration{}) }},
		{"one change", "n1", propose, propose},
		{"never discarded", "n2", nil, (*replica).forgetCopy},
		{"accepted it", "n2", nil, install},

		{"writes a locked key", "n1", nil, create(&entry.Entry{Kind: entry.Put, Key: []byte("a")})},
		{"a list holds", "n1", holdAllKeys, create(&entry.Entry{Kind: entry.Put, Key: []byte("z")})},
		{"locks a partition once", "n1", nil, create(entry.NewPrepare(try(1), entry.Lock{}))},
		{"exclusive", "n1", nil, create(entry.NewPrepare(try(2), entry.Lock{Keys: [][]byte{[]byte("a")}}))},
		{"aborted try", "n1", bar, create(entry.NewDecide(try(2), "", nil))},
		{"epoch that it names", "n1", nil, create(entry.NewDecide(entry.Step{HomeEpoch: 2}, "", nil))},
		{"open lock", "n1", create(entry.NewFinish(try(1), nil)), create(entry.NewFinish(try(1), nil))},
		{"open commit record", "n1", nil, create(entry.NewForget(try(1)))},
	} {
		t.Run(test.rule, func(t *testing.T) {
			t.Parallel()
			c := newServingCluster(t)
			c.ask(c.step("prepare", Prepare, 1, "a"), Voted)
			c.advance(100 * time.Millisecond)
			r := c.nodes[test.node].group.replicas[0]
			if test.setUp != nil {
				test.setUp(r)
			}

			if got := invariant.Catch(func() { test.step(r) }); !strings.Contains(got, test.rule) {
				t.Errorf("got a violation of %q, want one of %q", got, test.rule)
			}
		})
	}
}

// Peers and clients that ignore the protocol may ruin the data, but must not be able to trigger an assertion.
func TestArbitraryInputTriggersNoAssertion(t *testing.T) {
	t.Parallel()
	for seed := range uint64(300) {
		f := forger{Rand: rand.New(rand.NewPCG(seed, 0)), cluster: newServingCluster(t)}
		for i := range 200 {
			if rule := invariant.Catch(f.act); rule != "" {
				t.Fatalf("seed %d: input %d violates the rule %q", seed, i, rule)
			}
		}
	}
}

// forger mixes random messages and operations into a cluster's traffic. Their numbers are close to the real ones, so
// that many of them pass validation.
type forger struct {
	*rand.Rand
	cluster *cluster
}

func (f forger) act() {
	c := f.cluster
	n := f.node()
	r := n.group.replicas[0]
	switch f.IntN(4) {
	case 0:
		n.group.Step(c.now, f.node().self, f.message(r))
	case 1:
		n.group.Propose(c.now, f.operation(r))
	case 2:
		n.group.Synced(c.now, 0, n.group.lastRecord)
	default:
		c.now = c.now.Add(50 * time.Millisecond)
		n.group.Tick(c.now)
	}

	// Deliver only one round, because replicas that were lied to may never settle.
	for _, from := range c.sorted() {
		from.group.TakeOutput(&from.out)
		for _, envelope := range from.out.Messages {
			c.deliver(delivery{from.self, envelope})
		}
	}
}

func (f forger) node() *testNode { return f.cluster.sorted()[f.IntN(len(f.cluster.nodes))] }

// near usually returns n, and otherwise a neighbouring number.
func (f forger) near(n uint64) uint64 {
	if f.IntN(3) > 0 {
		return n
	}
	return max(n+f.Uint64N(4), 2) - 2
}

func (f forger) position(sequence uint64, epoch partition.Epoch) entry.Position {
	return entry.Position{Sequence: f.near(sequence), Epoch: partition.Epoch(f.near(uint64(epoch)))}
}

func (f forger) message(to *replica) *Message {
	last := to.log.last()
	kinds := []MessageKind{Append, Append, Ack, Reject, ProbeReply, FetchReply, ReleasePromise}
	m := &Message{
		Kind:      kinds[f.IntN(len(kinds))],
		Epoch:     to.conf.Epoch,
		Previous:  f.position(last.Sequence, last.Epoch),
		Last:      f.position(last.Sequence, last.Epoch),
		Committed: f.near(to.committed),
	}
	for i := range f.Uint64N(3) {
		step := entry.Step{ID: entry.TransactionID{Origin: 1, Counter: f.Uint64N(3)}}
		e := entry.NewPrepare(step, entry.Lock{Keys: [][]byte{[]byte("0")}})
		e.Place(f.position(m.Previous.Sequence+1+i, m.Epoch), 0)
		m.Entries = append(m.Entries, e)
	}

	if f.IntN(20) == 0 { // this configuration is invalid, because its learner is also in sync
		m.Configuration = to.conf.Clone()
		m.Configuration.Epoch++
		m.Configuration.Primary = f.node().self.Node
		m.Configuration.Learners = []partition.Replica{to.conf.Replicas[f.IntN(len(to.conf.Replicas))]}
	}
	return m
}

func (f forger) operation(at *replica) Operation {
	key := fmt.Sprint(f.IntN(3))
	op := f.cluster.operation("", Put, key, "")
	op.TTL = time.Millisecond
	if f.IntN(4) > 0 {
		actions := []Action{Inspect, Prepare, Decide, Resolve, Finish, Forget}
		op = f.cluster.step("", actions[f.IntN(len(actions))], f.Uint64N(3), key)
		op.Part.Step.HomeEpoch = partition.Epoch(f.near(uint64(at.conf.Epoch)))
		op.Request.Counter = f.Uint64N(50)
	}
	op.Epoch = at.conf.Epoch
	return op
}
