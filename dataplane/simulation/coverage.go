package simulation

import (
	"errors"
	"fmt"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// Coverage counts the events that occurred in schedules: faults, messages, responses and checks.
type Coverage [counters]uint64

// Add adds the counts of another schedule.
func (c *Coverage) Add(other *Coverage) {
	for i := range c {
		c[i] += other[i]
	}
}

// String lists one count per line, followed by the names of all events that never happened.
func (c *Coverage) String() string {
	var text, unseen strings.Builder
	for i, n := range c {
		if n == 0 {
			fmt.Fprintf(&unseen, " %s;", counterNames[i])
			continue
		}
		fmt.Fprintf(&text, "%12d %s\n", n, counterNames[i])
	}

	if unseen.Len() > 0 {
		fmt.Fprintf(&text, "never:%s\n", strings.TrimSuffix(unseen.String(), ";"))
	}
	return text.String()
}

// Faults returns how many faults had an effect.
func (c *Coverage) Faults() (n uint64) {
	for i := range lastFault + 1 {
		n += c[i]
	}
	return n
}

// Calls returns how many requests clients sent.
func (c *Coverage) Calls() uint64 { return c[callsMade] }

// Undecided returns how many key histories the linearizability check could not decide in
// time, and how many there were.
func (c *Coverage) Undecided() (undecided, all uint64) {
	return c[historiesUndecided], c[historiesChecked]
}

// Acknowledged returns how many writes a primary acknowledged.
func (c *Coverage) Acknowledged() uint64 { return c[responsesDone] }

func (c *Coverage) countResponse(resp *replica.Response) {
	switch resp.Outcome {
	case replica.Done:
		c[responsesDone]++
	case replica.Found, replica.NotFound, replica.Decided:
		c[responsesRead]++
	case replica.PreconditionFailed:
		c[responsesFailed]++
	case replica.InProgress:
		c[responsesInProgress]++
	case replica.KeyReused:
		c[responsesKeyReused]++
	case replica.NotPrimary:
		c[responsesNotPrimary]++
	case replica.TimedOut:
		c[responsesTimedOut]++
	case replica.Unknown:
		c[responsesUnknown]++
	case replica.Forgotten:
		c[responsesForgotten]++
	case replica.LeaseExpired:
		c[responsesExpired]++
	case replica.Overloaded, replica.DiskFull:
		c[responsesBackpressure]++
		if resp.Epoch == 0 {
			c[responsesSlowed]++
		}
	case replica.Voted:
		c[responsesVoted]++
	case replica.Aborted:
		c[responsesAborted]++
	case replica.Duplicate:
		c[responsesDuplicate]++
	case replica.StorageFailed: // faultDamagedFile counts this case
	}
}

func (c *Coverage) countMessage(m *replica.Message) {
	c[messagesSent]++
	switch m.Kind {
	case replica.Probe:
		c[sentProbes]++
	case replica.Fetch:
		c[sentFetches]++
	case replica.FetchReply:
		if m.Mismatch {
			c[sentMismatches]++
		}
	case replica.Reject:
		c[sentRejects]++
	case replica.WrongEpoch:
		c[sentWrongEpochs]++
	case replica.ReleasePromise:
		c[sentReleases]++
	case replica.ProbeReply, replica.Append, replica.Ack, replica.BeaconMessage, replica.BeaconReplyMessage,
		replica.HashCheck, replica.HashReply, replica.MarkCorrupt:
		// These kinds count only in the total.
	}
}

// countRejections counts a rejected command, or its rejected changes of single partitions.
func (c *Coverage) countRejections(r state.Result) {
	if r.Err != nil {
		c[commandsRejected]++
		if errors.Is(r.Err, state.ErrOldIncarnation) {
			c[incarnationsRejected]++
		}
		return
	}

	for _, v := range r.Partitions {
		if v.Err != nil {
			c[commandsRejected]++
		}
	}
}

// countMoves counts the moves that a command began, completed or cancelled, and the changes of membership behind them.
func (c *Coverage) countMoves(command state.Command, before, after *partition.Map, r state.Result) {
	if a, admin := command.(state.AdminCommand); admin {
		command = a.Command
	}

	begun := 0
	ended := 0
	for _, d := range partition.Diff(&partition.Map{Moves: before.Moves}, &partition.Map{Moves: after.Moves}).Moves {
		if d.Old != nil {
			ended++
		}
		if d.New != nil {
			begun++
		}
	}
	c[movesBegun] += uint64(begun)

	cancelled := cancelledMoves(command, r, ended)
	c[movesCancelled] += uint64(cancelled)
	c[movesDone] += uint64(ended - cancelled)
	if r.Err == nil {
		c.countMembershipChange(command)
	}
}

// cancelledMoves returns how many of the moves that a command has ended were cancelled, rather than completed.
func cancelledMoves(command state.Command, r state.Result, ended int) (cancelled int) {
	switch v := command.(type) {
	case state.SetMembership, state.RemoveNode:
		return ended
	case state.EndMoves:
		for i := range v.Moves {
			if v.Moves[i].Cancel && i < len(r.Partitions) && r.Partitions[i].Err == nil {
				cancelled++
			}
		}
	}
	return cancelled
}

// countMembershipChange counts the node that an applied command has replaced, reinstated or removed, if any.
func (c *Coverage) countMembershipChange(command state.Command) {
	switch v := command.(type) {
	case state.SetMembership:
		if v.Membership == partition.Replaced {
			c[nodesReplaced]++
		}
		if v.PreviousMembership == partition.Replaced && v.Membership == partition.Active {
			c[nodesReinstated]++
		}
	case state.RemoveNode:
		c[nodesRemoved]++
	}
}

func (c *Coverage) countPartitionChange(old, next *partition.Configuration) {
	switch {
	case next.Primary != old.Primary:
		c[primariesMoved]++
	case len(next.Replicas) < len(old.Replicas):
		c[replicasRemoved]++
	case len(next.Replicas) > len(old.Replicas):
		c[replicasAdded]++
	default:
		c[epochsRaised]++
	}
	if len(next.Eligible) > 0 {
		c[configurationsWithEligible]++
	}
	if len(next.Replicas) == 0 {
		c[configurationsWithoutReplica]++
	}
}
