// Package twophase drives transactions across partitions: two-phase commit with presumed abort (Mohan, Lindsay and
// Obermarck, 1986). One of the transaction's partitions, its home, decides. The others are its participants. A Driver
// says which operations to send next. The node's request layer and the simulator route them.
//
// The package is pure: it uses no goroutines, no clock and no I/O. DESIGN.md explains the rules X1 to X14.
package twophase

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// A driver holds nothing that the outcome depends on: the locks and the commit record are in the partitions' logs, and
// each of them contains the step that recovery needs. A driver may thus stop or pause after any operation (X2, X9).
//
// The first result is final. A later failure, for example of an abort, does not change what the client learns. The
// rounds after the result use their own deadlines. With the request's deadline, a transaction that has timed out
// could not remove its locks, and its keys would wait for recovery.

const (
	// LockTimeout is the age at which a lock is recovered. It doubles after each try that recovery has aborted, so
	// that a slow transaction can commit (X9).
	LockTimeout = time.Second
	// partitionsPerTimeout is how many partitions a driver can lock within LockTimeout. Wider transactions ask for a
	// multiple of that timeout.
	partitionsPerTimeout = 512
	// maxListedParticipants is how many participants a Prepare lists. Their total size grows with the square.
	maxListedParticipants = 32
	// cleanupTimeout is the time for a round that no client waits for. Recovery repeats a round that has failed.
	cleanupTimeout = 2 * replica.RecoveryInterval
)

// These constants limit the values that votes carry.
const (
	// maxUnmeasured is how many partitions may return values before the driver knows their sizes.
	maxUnmeasured = 128
	// minUnmeasuredShare is how many bytes of values each of those partitions may return, regardless of their number.
	minUnmeasuredShare = 4 << 10
	// noValues is the MaxValueSize of a vote whose values are not needed. Zero would mean no limit.
	noValues = 1
)

// Node is the driver's view of the node that runs it.
type Node interface {
	// Self returns the node's ID.
	Self() partition.NodeID
	// Now returns the node's clock.
	Now() replica.Time
	// Map returns the node's newest map, or nil if the node is fenced.
	Map() *partition.Map
	// Reaches reports whether this node is the given node, or is connected to it.
	Reaches(partition.NodeID) bool
	// NewTransactionID returns a request ID that is not open, and is never used again.
	NewTransactionID() entry.TransactionID
	// HotKey returns a key that the transaction shares with many others, or nil. Any of its keys is a safe answer.
	HotKey(*transaction.Transaction) []byte
	// IsWide reports whether a transaction with this many partitions should first take a turn, which briefly delays
	// other writes of its keys. Any answer is safe.
	IsWide(partitions int) bool
}

// Driver is the state of one transaction, or of one recovery. It works in rounds:
//
//	for ops := d.Round(); len(ops) > 0; ops = d.Round() {
//		d.Advance(route(ops))
//	}
//
// The caller routes the operations of a round concurrently, each as a write with a request ID of its own. Only a Get
// is a read, and may fail if this node's replica cannot serve it. The caller may respond as soon as there is a Result,
// and may stop at any time: recovery does the rest. A Driver is not safe for concurrent use.
type Driver struct {
	node    Node
	request replica.Operation // zero in a recovery
	members []member          // the participants in the order of partitions, and then the home

	step       entry.Step // the current try
	tries      int
	isOrdered  bool         // the try prepares one participant after the other, so it may wait for locks (X10)
	hasHotHome bool         // the try's home is the partition of a hot key (X12)
	nextHome   partition.ID // the home of the next try

	round  []replica.Operation
	next   func([]routing.Decision) // the continuation, which receives the verdicts of round
	result *Result
}

// member is a partition of the transaction.
type member struct {
	id   partition.ID
	part *transaction.Part

	// These fields belong to the current try.
	vote        *transaction.Vote
	version     entry.ETag // the lineage and the sequence that came with the vote
	mayHaveLock bool
	mayHaveTurn bool // the driver has asked for the turn, and no Prepare has ended it
}

// Result is what the client of a transaction learns.
type Result struct {
	// Decision contains the verdict and the response, as for a transaction in one partition. However, the response's
	// sequence and lineage describe only the home.
	Decision routing.Decision
	// Partition is the partition that caused the failure, or else the home.
	Partition partition.ID
	// Tries counts the tries that took locks. It is zero if a read needed none.
	Tries int
}

// Begin returns the driver of a Transact or TakeTurn whose keys are in several partitions. It uses the operation's
// Transaction, Idempotency, MaxValueSize, Turn and Deadline. With TakeTurn, the driver only takes that turn.
func Begin(node Node, partitions int, request replica.Operation) *Driver {
	d := &Driver{node: node, request: request}
	parts := request.Transaction.Split(partitions)
	for _, id := range slices.Sorted(maps.Keys(parts)) {
		parts[id].MaxValueSize = d.unmeasuredShare(len(parts))
		d.members = append(d.members, member{id: id, part: parts[id]})
	}

	timeout := LockTimeout * time.Duration(1+len(d.members)/partitionsPerTimeout)
	d.step = entry.Step{Home: d.home().id, Timeout: timeout}
	d.isOrdered = len(d.participants()) == 1 // a single Prepare is trivially in order
	d.preferHotHome(partitions)
	d.nextHome = d.step.Home

	switch {
	case request.Action == replica.TakeTurn:
		d.awaitPartitions(d.takeClientsTurn)
	case d.mayReadLocally():
		read := &localRead{Driver: d, partitions: partitions}
		read.begin()
	default:
		d.askPrimaries()
	}
	return d
}

// unmeasuredShare returns the MaxValueSize of each part while the sizes of the values are unknown. The node reserves
// the request's MaxValueSize once in total, not once per partition.
func (d *Driver) unmeasuredShare(parts int) int {
	whole := d.request.MaxValueSize
	twiceEqualShare := 2 * whole / parts
	return min(whole, max(minUnmeasuredShare, twiceEqualShare))
}

// askPrimaries starts the transaction. If its values could exceed the node's reservation, it measures them first.
func (d *Driver) askPrimaries() {
	isLimited := d.request.MaxValueSize > 0
	hasManyValues := len(d.members) > maxUnmeasured && isLimited && d.request.Transaction.ReturnsValues()
	if d.request.MaxValueSize > replica.LargeValue || hasManyValues {
		d.measure()
	} else {
		d.start()
	}
}

// start begins the reads of a read-only transaction, or the two-phase commit of any other.
func (d *Driver) start() {
	if d.request.Transaction.IsReadOnly() {
		d.inspect()
	} else {
		d.awaitPartitions(d.beginFirstTry)
	}
}

// Round returns the operations to route now. There are none when the driver has ended.
func (d *Driver) Round() []replica.Operation { return d.round }

// Advance takes the final decision of each operation of the round, in the same order.
func (d *Driver) Advance(verdicts []routing.Decision) {
	d.round = nil
	d.next(verdicts)
}

// Result returns the result, or nil until the client may learn it. A driver from Begin always produces one before it
// ends. The rounds after the result use only the keys of the request.
func (d *Driver) Result() *Result { return d.result }

// String describes the driver in the message of a failed assertion.
func (d *Driver) String() string {
	return fmt.Sprintf("try %d across %d partitions: %+v", d.tries, len(d.members), d.step)
}

func (d *Driver) isRecovery() bool { return d.request.Transaction == nil }

func (d *Driver) home() *member { return &d.members[len(d.members)-1] }

func (d *Driver) participants() []member { return d.members[:len(d.members)-1] }

// configuration returns a partition's configuration in the node's map. It is empty if there is none.
func (d *Driver) configuration(id partition.ID) *partition.Configuration {
	m := d.node.Map()
	if m == nil || int(id) >= len(m.Partitions) {
		return new(partition.Configuration)
	}
	return &m.Partitions[id]
}

// send adds an operation to the round.
func (d *Driver) send(action replica.Action, to partition.ID, part transaction.Part) {
	part.Step = d.step
	if action == replica.Decide || (action == replica.Prepare && d.listsParticipants()) {
		for _, m := range d.participants() {
			part.Step.Participants = append(part.Step.Participants, m.id)
		}
	}

	op := replica.Operation{
		Action:      action,
		Partition:   to,
		Part:        &part,
		Transaction: &part.Transaction,
		Deadline:    d.deadline(),
	}

	if !action.EndsTransaction() {
		op.Turn = d.request.Turn
	}
	if action == replica.Prepare || action == replica.Decide {
		op.Idempotency = d.request.Idempotency // any partition may have been the home of an earlier request
	}

	d.round = append(d.round, op)
}

// listsParticipants reports whether the Prepares list the participants. The list spares a watch of whole transactions
// from checking all partitions for further parts (M1 in package watch).
func (d *Driver) listsParticipants() bool {
	m := d.node.Map()
	return m != nil && m.ClusterVersion >= partition.ClusterVersion6 && len(d.participants()) <= maxListedParticipants
}

// deadline returns the deadline of a new operation.
func (d *Driver) deadline() replica.Time {
	if d.result != nil || d.isRecovery() {
		return d.node.Now().Add(cleanupTimeout)
	}
	return d.request.Deadline
}

// then sets the function that receives the round's verdicts. If the round is empty, it calls the function immediately.
func (d *Driver) then(next func([]routing.Decision)) {
	d.next = next
	if len(d.round) == 0 {
		next(nil)
	}
}

// ignore ends the driver after a round.
func ignore([]routing.Decision) {}

// conclude sets the result, unless there is one.
func (d *Driver) conclude(id partition.ID, decision routing.Decision) {
	if d.result == nil {
		d.result = &Result{Decision: decision, Partition: id, Tries: d.tries}
	}
}

// fail sets the result of a transaction that certainly writes nothing, from the verdict of a failed operation.
func (d *Driver) fail(id partition.ID, verdict routing.Decision) {
	switch outcomeOf(&verdict) {
	case replica.Overloaded, replica.DiskFull, replica.InProgress, replica.KeyReused:
		d.conclude(id, verdict) // these rejections apply to the whole transaction as they are
	default:
		d.conclude(id, withoutResponse(routing.Unavailable, verdict))
	}
}

// concludeWithVotes sets the result of a transaction that has written nothing. home is the verdict that carried the
// home's vote.
func (d *Driver) concludeWithVotes(home routing.Decision) {
	votes := mergeVotes(d.members)
	result, _ := votes.Result()
	response := replica.Response{
		Outcome:   replica.Decided,
		Partition: home.Response.Partition,
		Epoch:     home.Response.Epoch,
		Lineage:   home.Response.Lineage,
	}
	if result.Rejection == transaction.NotRejected {
		response.OmittedSize = votes.OmittedSize()
	}

	hasReducedShares := len(d.members) > 2 // with only two parts, unmeasuredShare is the whole MaxValueSize
	switch {
	case response.OmittedSize == 0: // no value was omitted
		response.Value = result.Encode()
	case response.OmittedSize > minUnmeasuredShare && hasReducedShares:
		// The retry must measure the parts, because one of them may need more than its unmeasuredShare.
		// askPrimaries does so for any size above LargeValue.
		response.OmittedSize = max(response.OmittedSize, replica.LargeValue+1)
	}

	home.Response = response
	d.conclude(d.step.Home, home)
}

func mergeVotes(members []member) *transaction.Vote {
	votes := make([]*transaction.Vote, len(members))
	for i := range members {
		votes[i] = members[i].vote
	}
	return transaction.Merge(votes...)
}

// recordVote stores the vote that a verdict carries, and reports whether there was a valid one.
func (m *member) recordVote(verdict *routing.Decision) bool {
	if outcomeOf(verdict) != replica.Voted {
		return false
	}
	vote, err := transaction.DecodeVote(verdict.Response.Value)
	if err != nil {
		return false
	}

	m.vote = vote
	m.version = versionOf(verdict)
	return true
}

func versionOf(verdict *routing.Decision) entry.ETag {
	return entry.ETag{Lineage: verdict.Response.Lineage, Sequence: verdict.Response.Result.Sequence}
}

// noResponse is the outcome of an operation to which no replica has responded.
const noResponse replica.Outcome = 0

// outcomeOf returns the outcome of a verdict's response, or noResponse.
func outcomeOf(verdict *routing.Decision) replica.Outcome {
	if verdict.Verdict != routing.Responded {
		return noResponse
	}
	return verdict.Response.Outcome
}

// withoutResponse returns a final decision with the given verdict, and keeps only the reason of its cause.
func withoutResponse(verdict routing.Verdict, cause routing.Decision) routing.Decision {
	return routing.Decision{Step: routing.Finish, Verdict: verdict, Reason: cause.Reason}
}
