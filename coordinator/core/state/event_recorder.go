package state

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// The recorder derives the events of a command by comparing the maps before and after it. Because this happens in the
// same log entry, an event costs no extra write, and a change of leader can neither lose nor duplicate it.
//
// The recorder changes only the event log, so it cannot affect a decision. A release may change the wording of events
// but not which events are recorded, because coordinators of different releases must compute the same Machine.Hash.

// eventRecorder records the events of one applied command.
type eventRecorder struct {
	*eventLog
	old, next *partition.Map
	operator  string // the caller of an admin command; "" if there is none, or authorization is off
}

// mapChanged reports whether the command changed the map. Maps are immutable, so comparing the pointers suffices.
func (rec *eventRecorder) mapChanged() bool { return rec.next != rec.old }

// recordCommand records the events of a command that was not rejected.
func (rec *eventRecorder) recordCommand(c Command, r Result) {
	switch c := c.(type) {
	case ChangePartitions:
		rec.recordChanges(c.Changes, r, nil /* failure */)
	case FailNode:
		rec.failNode(c, r)
	case RecordDeletions:
		rec.recordDeletions(c)
	case BeginMoves, EndMoves:
		// recordMoves records these below.
	default:
		// A batch merges similar events of consecutive commands. The events of other commands stay separate.
		rec.endBatches()
		rec.recordUnbatched(c, r)
		rec.endBatches()
	}

	if rec.mapChanged() {
		rec.recordMoves(c)
		rec.endResolved(rec.next)
	}
}

// recordUnbatched records the events of a command that is not part of a batch.
func (rec *eventRecorder) recordUnbatched(c Command, r Result) {
	switch c := c.(type) {
	case RecordEvents:
		rec.record(rec.next, c)
	case ChangeRBACPolicy:
		subject, text := describePolicyChange(c.Change)
		rec.emit(Event{Kind: partition.EventRBAC, Subject: subject, Text: text})
	case AdoptRBACPolicy:
		rec.emit(Event{Kind: partition.EventRecovery, Subject: "RBAC policy", Text: "Taken over from a node, which had a newer one"})
	case SetClusterVersion:
		rec.setClusterVersion(c)
	case HoldClusterVersion:
		text := fmt.Sprintf("Cluster version held at %d until holdfast upgrade finish", rec.old.ClusterVersion)
		rec.emit(Event{Kind: partition.EventSetting, Subject: "upgrade", Text: text})
	case AcceptIncarnation:
		rec.emitFor(c.Node, Event{Kind: partition.EventRecovery, Text: "Data directory accepted"})
	default:
		if rec.mapChanged() {
			rec.recordMapChange(c, r)
		}
	}
}

// recordMapChange records the events of a command that changed the map.
func (rec *eventRecorder) recordMapChange(c Command, r Result) {
	switch c := c.(type) {
	case CreateCluster:
		text := fmt.Sprintf("Created with %s, replication factor %d and min-in-sync %d",
			count(c.Settings.Partitions, "partition", "partitions"), c.Settings.ReplicationFactor, c.Settings.MinInSync)
		rec.emit(Event{Kind: partition.EventSetting, Subject: "cluster", Text: text})
	case PlacePartitions:
		text := count(len(c.Configurations), "partition", "partitions") + " placed for the first time"
		rec.emit(Event{Kind: partition.EventReplica, Subject: "cluster", Text: text})
	case RegisterNode:
		rec.registerNode(&c, r)
	case SetMembership:
		rec.setMembership(c)
	case SetWeight:
		before, _ := rec.old.Node(c.Node)
		text := fmt.Sprintf("Weight changed from %v to %v", before.Weight, c.Weight)
		rec.emitFor(c.Node, Event{Kind: partition.EventSetting, Text: text})
	case SetRebalance:
		text := describeRebalance(rec.old.Rebalance, rec.next.Rebalance)
		rec.emit(Event{Kind: partition.EventSetting, Subject: "moves", Text: text})
	case ChangeSettings:
		text := describeSettings(rec.old.Settings, rec.next.Settings)
		rec.emit(Event{Kind: partition.EventSetting, Subject: "cluster", Text: text})
	case AdjustMinInSync:
		rec.adjustMinInSync()
	case LoseReplicas:
		rec.recordLosses(c.Losses, r)
	case AcceptLogs:
		rec.acceptLogs(c, r)
	case RemoveNode:
		e := Event{Text: "Removed from the cluster"}
		if c.DiskLost {
			e = Event{Severity: severityWarning, Text: "Removed with its disk: its replicas are given up"}
		}
		rec.removeNode(c.Node, e)
	case ExpireNode:
		rec.removeNode(c.Node, Event{Text: "Removed: its lease has expired"})
	default:
		rec.recordRecovery(c, r)
	}
}

// recordRecovery records the event of a command that recovers partitions or the map. It ignores other commands.
func (rec *eventRecorder) recordRecovery(c Command, r Result) {
	e := Event{Kind: partition.EventRecovery, Subject: "cluster"}
	switch c := c.(type) {
	case RecoverPartition:
		e.Subject = c.Partition.String()
		e.Nodes = []partition.NodeID{c.Node}
		e.Partitions = []partition.ID{c.Partition}
		e.Text = fmt.Sprintf("Recovered on %s, without loss", c.Node)
	case UnsafeRecoverPartition:
		e.Subject = c.Partition.String()
		e.Nodes = []partition.NodeID{c.Node}
		e.Partitions = []partition.ID{c.Partition}
		e.Severity = severityCritical
		e.Text = fmt.Sprintf("Recovered on %s, with possible loss of acknowledged writes", c.Node)
	case PlaceEmpty:
		for _, p := range r.Partitions {
			if p.Err == nil {
				e.Partitions = append(e.Partitions, p.Partition)
			}
		}
		e.Severity = severityWarning
		e.Text = count(len(e.Partitions), "partition has", "partitions have") + " started empty: all replicas were lost"
	case RecoverMap:
		e.Nodes = c.LostNodes
		e.Text = "The map was rebuilt from the nodes' reports"
	case SetRestore:
		e.Text = describeRestore(rec.old.Restore, rec.next.Restore)
		if e.Text == "" {
			return // the step only reported progress
		}
	case ChangeStandby:
		e.Text = describeStandbyStep(rec.old, rec.next)
		if e.Text == "" {
			return
		}
	case NewLineage:
		e.Text = "All partitions got a new lineage, so earlier ETags and cursors match nothing"
	default:
		return
	}

	rec.emit(e)
}

// emit adds an event, with the operator who caused it.
func (rec *eventRecorder) emit(e Event) {
	e.Text = rec.withOperator(e.Text)
	rec.add(e)
}

// emitFor emits an event about a node.
func (rec *eventRecorder) emitFor(node partition.NodeID, e Event) {
	e.Subject = string(node)
	e.Nodes = []partition.NodeID{node}
	rec.emit(e)
}

func (rec *eventRecorder) withOperator(text string) string {
	if rec.operator == "" {
		return text
	}
	return text + ", by " + rec.operator
}

// registerNode records that a node has joined or restarted, and which of its replicas were lost.
func (rec *eventRecorder) registerNode(c *RegisterNode, r Result) {
	id := c.Node.ID
	rec.forget(ProcessRejected, string(id))

	before, known := rec.old.Node(id)
	if !known {
		e := Event{Kind: partition.EventNode, Text: "Joined"}
		if c.Node.Zone != "" {
			e.Text += " in zone " + c.Node.Zone
		}
		rec.emitFor(id, e)
		return
	}

	sameProcess := before.Store == c.Node.Store && before.Incarnation() == c.Node.Incarnation()
	if sameProcess && before.Machine != c.Node.Machine {
		return // this is no restart: the registration only added the machine (see addMachine)
	}

	e := Event{Kind: partition.EventRestart, Text: "Restarted"}
	if down, wasDown := rec.forget(NodeDown, string(id)); wasDown {
		e.Took = rec.since(down.Since)
	}
	shouldKeepData := !c.StartsEmpty && !c.Stateless
	if shouldKeepData && before.Store != c.Node.Store {
		e.Severity = severityWarning
		e.Text = "Restarted with another data directory: all its replicas are copied again"
	}
	rec.emitFor(id, e)

	if len(r.Partitions) > 0 {
		lost := Event{Kind: partition.EventReplica, Severity: severityWarning, Code: conditionEvents[ReplicaCorrupt].code}
		for _, p := range r.Partitions {
			lost.Partitions = append(lost.Partitions, p.Partition)
		}
		lost.Text = count(len(r.Partitions), "replica is", "replicas are") +
			" corrupt or missing after the restart, and will be copied again"
		rec.emitFor(id, lost)
	}

	rec.recordAllPartitions(string(id) + " has restarted")
}

// setMembership records a node's new membership, and tracks a drain as a condition until the node is empty.
func (rec *eventRecorder) setMembership(c SetMembership) {
	e := Event{Kind: partition.EventNode}
	switch c.Membership {
	case partition.Active:
		e.Text = "Active again: it gets its share of the replicas"
	case partition.Draining:
		e.Text = "Draining"
	case partition.Removing:
		e.Text = "Draining, to be removed"
	case partition.Replaced:
		e.Severity = severityWarning
		e.Text = "Down for too long: other nodes get its replicas"
	}
	rec.emitFor(c.Node, e)

	if c.Membership == partition.Draining || c.Membership == partition.Removing {
		rec.begin(rec.next, Condition{Kind: draining, Subject: string(c.Node)})
	} else {
		rec.forget(draining, string(c.Node))
	}
}

// removeNode records that a node has left the map. Its conditions end without an event.
func (rec *eventRecorder) removeNode(id partition.NodeID, e Event) {
	rec.Conditions = slices.DeleteFunc(rec.Conditions, func(c Condition) bool { return c.Subject == string(id) })
	e.Kind = partition.EventNode
	rec.emitFor(id, e)
	rec.recordAllPartitions(string(id) + " was removed")
}

// describeRebalance names the settings that differ.
func describeRebalance(old, next partition.RebalanceSettings) string {
	var parts []string
	switch {
	case next.Paused && !old.Paused:
		parts = append(parts, "Paused")
	case old.Paused && !next.Paused:
		parts = append(parts, "Resumed")
	}

	parts = appendChange(parts, "Throttle", describeRate(old.Throttle), describeRate(next.Throttle))
	parts = appendChange(parts, "Concurrent moves", old.MaxConcurrentMoves, next.MaxConcurrentMoves)
	parts = appendChange(parts, "Concurrent moves for each node",
		old.MaxConcurrentMovesPerNode, next.MaxConcurrentMovesPerNode)
	return strings.Join(parts, ". ")
}

// appendChange appends a sentence that describes the change of a setting, unless its value is the same.
func appendChange[T comparable](sentences []string, setting string, old, next T) []string {
	if old == next {
		return sentences
	}
	return append(sentences, fmt.Sprintf("%s changed from %v to %v", setting, old, next))
}

// describeRate returns a throttle in the largest unit that divides it.
func describeRate(rate int64) string {
	if rate == 0 {
		return "no limit"
	}

	units := []string{"B/s", "KiB/s", "MiB/s", "GiB/s"}
	for len(units) > 1 && rate%1024 == 0 {
		rate /= 1024
		units = units[1:]
	}
	return fmt.Sprint(rate, " ", units[0])
}

// describePolicyChange returns the subject and text of a change's event. It reveals neither secrets nor prefixes,
// because any caller with the view capability can read events.
func describePolicyChange(change access.Change) (subject, text string) {
	switch c := change.(type) {
	case access.SetUser:
		return "user " + c.User.Name, "Got role " + c.User.Role
	case access.DeleteUser:
		return "user " + c.Name, "Deleted"
	case access.CreateToken:
		return "token " + c.Token.ID, "Created with role " + c.Token.Role
	case access.RevokeToken:
		return "token " + c.ID, "Revoked"
	case access.SetRole:
		grants := count(len(c.Role.Grants), "grant", "grants")
		return "role " + c.Role.Name, fmt.Sprintf("Set to capability %s and %s", c.Role.Capability, grants)
	case access.DeleteRole:
		return "role " + c.Name, "Deleted"
	case access.SetIssuer:
		return "issuer " + c.Issuer.Name, "Set to role " + c.Issuer.Role
	case access.DeleteIssuer:
		return "issuer " + c.Name, "Deleted"
	case access.RefreshKeys:
		return "issuer " + c.Issuer.Name, "Refreshed to " + count(len(c.Keys), "key", "keys")
	case access.RevokeCertificate:
		return "certificate " + access.CertificateSubject(c.Revocation.Subject).String(), "Revoked"
	case access.UnrevokeCertificate:
		return "certificate " + access.CertificateSubject(c.Subject).String(), "Unrevoked"
	}
	return "RBAC policy", "Changed"
}

// count returns a number followed by the singular or plural form of its noun.
func count(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return strconv.Itoa(n) + " " + many
}
