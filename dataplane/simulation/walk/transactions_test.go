package walk

import (
	"encoding/binary"
	"fmt"
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/twophase"
	"github.com/holdfast-io/holdfast/partition"
)

var transactionSteps = []step{
	{5, (*member).transact},
	{0.3, (*member).heal},
	{0.5, (*member).retryTransaction},
	{1, func(m *member) { m.request(replica.Put) }},
	{1, func(m *member) { m.request(replica.Get) }},
	{1, func(m *member) { m.request(replica.Delete) }},
	{0.5, func(m *member) { m.w.tick(10 * time.Millisecond) }}, // the tick ends routing's first backoff
	{1, func(m *member) { m.w.slowSet = nil }},
}

var transactionFaults = []step{
	{0.5, func(m *member) { m.w.lose(driverEvent) }}, // a driver dies
	{2, func(m *member) { m.w.delay(driverEvent) }},  // a driver pauses
	{0.2, func(m *member) { m.w.lose(operationEvent) }},
	{2, func(m *member) { m.w.delay(operationEvent) }},
	{3, func(m *member) { m.w.duplicate(m.w.sentOperations) }},
	{0.5, func(m *member) { m.w.slowSet = m.set }},
	{1, (*member).breakConnections},
	{4, (*member).recoverEarly},
	{1, (*member).raiseEpoch},
	{0.1, (*member).deposePrimary},
}

// workload is the state of the clients.
type workload struct {
	keys           [][]byte
	lastNumber     uint64
	retriable      *clientTransaction // the last transaction with an Idempotency-Key
	sentOperations []func()           // the deliveries that may be repeated
	results        int                // the transactions whose results were compared with the reference
}

// clientTransaction is a transaction, and its effect in the reference store.
type clientTransaction struct {
	transaction.Transaction
	number      uint64
	idempotency *entry.Idempotency
	timeout     time.Duration

	result *transaction.Result // nil until the transaction commits
	writes []*value
}

// call is one request of a client. Retries with an Idempotency-Key share their transaction.
type call struct {
	*clientTransaction
	begin        int // the instant of the request in the reference's history
	hasCommitted bool
	hasNoEffect  bool // the response says that the call never commits
	hasResult    bool
}

func (t *clientTransaction) String() string {
	text := fmt.Sprintf("transaction %d:", t.number)
	for _, c := range t.Checks {
		text += fmt.Sprintf(" check %s", c.Key)
	}
	names := [...]string{transaction.Get: "get", transaction.Put: "put", transaction.Delete: "delete", transaction.Increment: "increment"}
	for _, op := range t.Then {
		text += fmt.Sprintf(" %s %s", names[op.Action], op.Key)
	}
	for _, op := range t.Else {
		text += fmt.Sprintf(" else %s %s", names[op.Action], op.Key)
	}
	return text
}

// newNumber returns a number that is unique in the walk, and so easy to find in a trace.
func (l *workload) newNumber() uint64 {
	l.lastNumber++
	return l.lastNumber
}

// newValue returns a unique value. An increment of some of them is rejected.
func (w *walk) newValue() []byte {
	value := strconv.AppendUint(nil, 1000*w.newNumber(), 10)
	if w.IntN(10) == 0 {
		return append(value, '!')
	}
	return value
}

// maxOpenOperations limits the competing transactions of a node, so that many of them end before their deadline.
const maxOpenOperations = 3

func (n *node) acceptsClients() bool {
	return n.mapVersion > 0 && len(n.router.open) < maxOpenOperations
}

func (n *node) transact() {
	if !n.acceptsClients() {
		return
	}

	w := n.w
	t := &clientTransaction{number: w.newNumber(), timeout: pick(w, []time.Duration{300 * time.Millisecond, 2 * time.Second, 5 * time.Second})}
	t.Then = w.drawBranch(2 + w.IntN(2))
	if w.IntN(2) == 0 {
		for range 1 + w.IntN(2) {
			t.Checks = append(t.Checks, w.drawCheck())
		}
		t.Else = w.drawBranch(w.IntN(4))
		t.ReturnCurrent = !transaction.Writes(t.Else) && w.IntN(2) == 0
	}

	if !t.IsReadOnly() && w.IntN(3) == 0 {
		t.idempotency = &entry.Idempotency{ID: entry.NewIdempotencyID(binary.AppendUvarint(nil, t.number), t.HomeKey())}
		w.retriable = t
	}
	n.router.begin(t)
}

// drawBranch returns reads or writes of that many different keys.
func (w *walk) drawBranch(keys int) (branch []transaction.Op) {
	actions := []transaction.Action{transaction.Put, transaction.Delete, transaction.Increment}
	if w.IntN(2) == 0 {
		actions = []transaction.Action{transaction.Get}
	}
	for _, i := range w.Perm(len(w.keys))[:keys] {
		op := transaction.Op{Action: pick(w, actions), Key: w.keys[i]}
		switch op.Action {
		case transaction.Put:
			op.Value = w.newValue()
		case transaction.Increment:
			op.Delta = 1
		default:
		}
		branch = append(branch, op)
	}
	return branch
}

// drawCheck returns a check that often holds until its key changes.
func (w *walk) drawCheck() transaction.Check {
	key := pick(w, w.keys)
	v := w.reference.now().get(key)
	checks := []transaction.Check{{Key: key, Condition: transaction.Absent}, {Key: key, Condition: transaction.Exists}}
	if v.version() != 0 {
		checks = append(checks,
			transaction.Check{Key: key, Condition: transaction.HasValue, Value: []byte(v.data)},
			transaction.Check{Key: key, Condition: transaction.HasETag, ETag: entry.ETag{Lineage: lineage, Sequence: v.sequence}})
	}
	return pick(w, checks)
}

// retryTransaction sends a transaction again with its Idempotency-Key. The first call may still run.
func (n *node) retryTransaction() {
	if n.acceptsClients() && n.w.retriable != nil {
		n.router.begin(n.w.retriable)
	}
}

// breakConnections makes routing retry the node's attempts, which may still arrive.
func (n *node) breakConnections() {
	if n.router != nil {
		for _, q := range n.router.open {
			q.Failed(n.now, true)
		}
	}
}

// recoverEarly recovers a lock or a commit record of any age. That must be safe, because no timeout decides an outcome.
func (m *member) recoverEarly() {
	if m.router == nil || len(m.router.open) >= 2*maxOpenOperations || len(m.set.unfinished) == 0 {
		return
	}
	// Each aborted try doubles the timeout, which must stay far below progressTimeout.
	if step := pick(m.w, m.set.unfinished.Entries()).Step(); step.Timeout <= 2*twophase.LockTimeout {
		m.router.recover(replica.Overdue{Partition: m.set.id, Step: *step})
	}
}

// raiseEpoch changes nothing else, as a primary with too many requests in doubt does (Q4). The node's drivers learn the
// epoch before any replica does.
func (m *member) raiseEpoch() {
	w := m.w
	c := m.set.configuration()
	if c.Primary == "" || m.router == nil {
		return
	}
	w.apply(state.ChangePartitions{Changes: []partition.Change{{Partition: c.ID, Epoch: c.Epoch, Primary: c.Primary, Replicas: c.Replicas}}})
	for range w.pending[mapEvent] {
		w.delay(mapEvent)
	}
	m.router.setMap(w.machine.Map())
	m.transact()
}

// deposePrimary cuts a primary off, and leaves its successor the time to take over. The old primary still gets the
// operations of its own node's drivers.
func (m *member) deposePrimary() {
	if c := m.set.configuration(); c.Primary != "" && c.Primary != m.self.Node && m.set.isFullyReplicated() {
		m.w.node(c.Primary).dropInput()
		m.failOver()
		for range 12 {
			m.w.advance()
		}
	}
}
