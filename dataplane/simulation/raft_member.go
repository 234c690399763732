package simulation

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// notHashed is the snapshotHash of an entry after which the state was not hashed.
const notHashed = 0

// logEntry is an entry of the coordinators' log.
type logEntry struct {
	term           uint64
	time           access.Time      // the leader appended the entry at this time
	command        []byte           // the encoded command, or nil for a barrier
	registeredNode partition.NodeID // the node that the command registers

	// The state after the entry, as raftGroup computed it.
	mapStamp     partition.Stamp
	lastEvent    uint64
	snapshotHash uint64 // the hash of the whole state, or notHashed
}

// raftMember is a model of a coordinator's Raft member. It behaves like hashicorp/raft, as
// far as other processes can tell.
type raftMember struct {
	raftDirectory
	raftLeaderState
	voter        bool    // the member is in the group
	isDiskLost   bool    // the member does not start before it is added to the group again
	stalledUntil instant // the member's disk writes nothing before this instant

	isRaftLeader     bool
	raftLeader       *coordinator  // the leader that the member knows, or nil
	lastHeard        instant       // when the member last heard from a leader, or granted a vote
	electionTimeout  time.Duration // the time from lastHeard until the member stands for election
	committed        int           // number of entries that the member knows to be committed
	applied          int           // number of applied entries
	applyPausedUntil instant       // the member applies nothing before this instant
	machine          *state.Machine
}

// raftDirectory is what a coordinator's directory holds. Logs share their entries, which
// never change.
type raftDirectory struct {
	term          uint64 // the latest term that the member knows
	log           []*logEntry
	snapshot      []byte // the snapshot of the state machine
	snapshotIndex int    // number of entries that the snapshot covers
}

// raftLeaderState is the state that only a leader keeps.
type raftLeaderState struct {
	peers          [coordinatorCount]peer
	pendingWrites  []pendingWrite // the entries that are not on the leader's disk yet
	writesDoneAt   instant        // when the last pending write is on disk
	pendingResults []pendingResult
}

// peer is what a leader knows about another member.
type peer struct {
	lastHeard instant // when the follower's last reply came
	matched   int     // number of entries that both logs share
	inFlight  bool    // the log is on its way to the follower
}

// pendingWrite is an entry that the leader is writing to its disk.
type pendingWrite struct {
	entry      *logEntry
	proposedAt instant
	doneAt     instant // the write ends at this instant, unless the disk stalls
	isFirst    bool    // Raft's main loop has taken this write; the others are queued
	reply      func(*state.Result)
}

// pendingResult waits until an entry of the leader's log is applied.
type pendingResult struct {
	index int
	reply func(*state.Result)
}

// position returns the coordinator's index among the coordinators.
// The index field, in contrast, counts the machines of the nodes too.
func (c *coordinator) position() int { return c.index - len(c.w.nodes) }

// name returns the coordinator's ID.
func (c *coordinator) name() string { return fmt.Sprintf("c%d", c.position()+1) }
