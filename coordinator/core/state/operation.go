package state

import (
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/partition"
)

// An operator's command takes effect once per operation ID. A caller that receives no response retries, and applying
// the command again could undo what another operator did in between.
//
// The result is recorded in the same log entry as the effect, so it survives a change of the leader. Rejections are
// recorded too. Otherwise a late duplicate could be applied after the operator has learned that the command failed.

const (
	// MaxOperations is how many admin commands the machine remembers with their results. The
	// ID of an older one counts as new.
	MaxOperations = 1000
	// MaxOperationID is the length of the longest operation ID, in bytes.
	MaxOperationID = 64
	// maxOperationText limits each text of an operation, in bytes.
	maxOperationText = 512
)

// OperationRecord is the recorded result of an admin command.
type OperationRecord struct {
	ID          string
	Fingerprint uint64 // the hash of the request
	// Unfinished means that more steps follow.
	Unfinished bool
	// RemovedStore identifies the data directory of the coordinator that the command removes, if any.
	RemovedStore partition.StoreID
	// Rejected is the reason why the command was not applied, or "" if it was.
	Rejected string

	// The remaining fields describe the map after the command.
	Version        uint64
	Node           partition.NodeID
	Membership     partition.Membership
	Weight         partition.Weight
	Rebalance      partition.RebalanceSettings
	Epoch          partition.Epoch // the epoch of the recovered partition
	Note           string          // the leader's human-readable text
	ClusterVersion partition.ClusterVersion
}

// Operation returns the recorded result of the admin command with an ID.
func (m *Machine) Operation(id string) (OperationRecord, bool) {
	i := m.bookkeeping.operationIndex(id)
	if i < 0 {
		return OperationRecord{}, false
	}
	return m.bookkeeping.Operations[i], true
}

// Removal reports whether an admin command has begun to remove the coordinator with this data directory, and
// whether the removal is complete.
func (m *Machine) Removal(store partition.StoreID) (begun, finished bool) {
	for i := range m.bookkeeping.Operations {
		if o := &m.bookkeeping.Operations[i]; o.RemovedStore == store {
			begun = true
			finished = finished || (!o.Unfinished && o.Rejected == "")
		}
	}
	return begun, finished
}

// ValidateOperationID returns an error if the ID cannot be an operation ID.
func ValidateOperationID(id string) error {
	isForbidden := func(r rune) bool { return r <= ' ' || r > '~' }
	if id == "" || len(id) > MaxOperationID || strings.ContainsFunc(id, isForbidden) {
		return fmt.Errorf("operation ID %q: %w: want 1 to %d printable ASCII characters without spaces",
			id, ErrInvalid, MaxOperationID)
	}
	return nil
}

// applyAdmin applies an admin command, unless a result is already recorded for its ID.
func (m *Machine) applyAdmin(index uint64, c AdminCommand) Result {
	if m.Map().ClusterID == "" {
		return Result{Err: fmt.Errorf("apply operation %q: %w", c.ID, ErrNoCluster)}
	}
	if err := ValidateOperationID(c.ID); err != nil {
		return Result{Err: err}
	}

	operation, known := m.Operation(c.ID)
	switch {
	case known && operation.Fingerprint != c.Fingerprint:
		return Result{Err: fmt.Errorf("operation ID %q: %w", c.ID, ErrOperationReused)}
	case known && (!operation.Unfinished || c.Unfinished):
		// This is a retry of a finished operation, or of the step that began an unfinished one.
		return Result{Operation: &operation}
	case !known:
		operation = OperationRecord{ID: c.ID, Fingerprint: c.Fingerprint, RemovedStore: c.RemovedStore}
	}

	operation = m.applyStep(index, &c, operation)
	m.bookkeeping.setOperation(operation)
	return Result{Operation: &operation}
}

// applyStep applies a step of an operation that is new or unfinished, and returns the operation's updated record.
func (m *Machine) applyStep(index uint64, c *AdminCommand, operation OperationRecord) OperationRecord {
	operation.Unfinished = c.Unfinished
	operation.Rejected = truncateOperationText(c.Rejected)
	operation.Node = c.Node
	operation.Note = truncateOperationText(c.Note)
	if c.Command != nil && c.Rejected == "" {
		if r := m.apply(index, c.Command, c.Operator); r.Err != nil {
			operation.Unfinished = false
			operation.Rejected = truncateOperationText(r.Err.Error())
		}
	}

	// Only a change of the coordinators' group takes several steps or carries its own event.
	if c.Unfinished || c.Event != "" {
		m.bookkeeping.raiseGeneration()
	}
	if c.Event != "" {
		recorder := eventRecorder{eventLog: &m.bookkeeping.Events, operator: c.Operator}
		recorder.emit(Event{Kind: partition.EventCoordinator, Subject: string(c.Node), Text: truncateOperationText(c.Event)})
	}

	operation.describeMap(m.Map(), c)
	return operation
}

// describeMap fills in the fields that the operator's response shows, from the map after the command.
func (o *OperationRecord) describeMap(after *partition.Map, c *AdminCommand) {
	o.Version = after.Version
	o.Rebalance = after.Rebalance
	o.ClusterVersion = after.ClusterVersion
	if n, exists := after.Node(c.Node); exists {
		o.Membership = n.Membership
		o.Weight = n.Weight
	}
	if p, placed := after.Partition(c.Partition); placed {
		o.Epoch = p.Epoch
	}
}

// truncateOperationText cuts a text to maxOperationText bytes without leaving half a character.
func truncateOperationText(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), maxOperationText)], "")
}

// operationIndex returns the position of an operation in the list, or -1.
func (b *bookkeeping) operationIndex(id string) int {
	return slices.IndexFunc(b.Operations, func(o OperationRecord) bool { return o.ID == id })
}

// setOperation adds or replaces an operation. Beyond MaxOperations, it drops the oldest. Removals of
// coordinators are dropped last, because a removed directory may return at any time.
func (b *bookkeeping) setOperation(o OperationRecord) {
	if i := b.operationIndex(o.ID); i >= 0 {
		b.Operations = slices.Clone(b.Operations)
		b.Operations[i] = o
		return
	}

	b.Operations = append(slices.Clip(b.Operations), o)
	if len(b.Operations) > MaxOperations {
		isExpendable := func(o OperationRecord) bool { return o.RemovedStore == partition.NoStore || o.Rejected != "" }
		i := slices.IndexFunc(b.Operations[:MaxOperations], isExpendable)
		if i < 0 {
			i = 0 // all are removals, so the oldest of them goes
		}
		b.Operations = slices.Delete(b.Operations, i, i+1) // this is safe in place, because append made a copy
	}
}
