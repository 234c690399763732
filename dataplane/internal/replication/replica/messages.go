package replica

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// This file defines the messages between replicas, which package wire encodes. Because a message may be lost, delayed,
// reordered or duplicated, each one names what it refers to: an epoch and a log position, or the ID of a beacon. A
// replica accepts no entries or acknowledgements from another epoch, or a deposed primary could still commit (W4).
//
// Lease and Grant are durations, and each node measures them with its own clock. No node compares another node's
// reading with its own. The reasons for the other rules are in the files that handle the messages.

// Peer identifies one incarnation of a node, as it named itself in the handshake of its connection.
type Peer struct {
	Node        partition.NodeID
	Store       partition.StoreID
	Incarnation partition.Incarnation
}

// MessageKind determines which fields of a Message are set.
type MessageKind uint8

const (
	// Probe asks a replica for the end of its log (T1, K1).
	Probe MessageKind = iota + 1
	// ProbeReply reports the end of the log in Last. It also sets First and Committed.
	ProbeReply
	// Fetch asks a replica for the entries after Previous (T1).
	Fetch
	// FetchReply carries the requested entries, or sets Mismatch if Previous is not in the log.
	FetchReply
	// Append carries the entries after Previous, and Committed (W2, T2). Last is the end of the primary's log (T4).
	Append
	// Ack reports that all entries up to Last are on disk, and match the primary's log (W2).
	Ack
	// Reject reports that Previous is not in the log. Last is a hint where the logs may match (T2).
	Reject
	// WrongEpoch replies to a message from another epoch. If that epoch is lower, the reply carries the newer
	// configuration (W4).
	WrongEpoch
	// ReleasePromise ends the promises that the receiver gave to the sender and to earlier
	// primaries, for a takeover in Epoch. Last.Epoch is the last epoch in which the sender was
	// primary (L4).
	ReleasePromise
	// BeaconMessage carries a Beacon (L1).
	BeaconMessage
	// BeaconReplyMessage carries a BeaconReply.
	BeaconReplyMessage
	// HashCheck asks a replica for the hash of its state at Last.
	HashCheck
	// HashReply reports the requested hash.
	HashReply
	// MarkCorrupt tells a replica that its hash at Last differs from that of the majority.
	MarkCorrupt
	lastKind = MarkCorrupt
)

// KindCount is the number of message kinds, including zero, which is not a kind.
const KindCount = int(lastKind) + 1

var messageKindNames = [KindCount]string{
	Probe:              "probe",
	ProbeReply:         "probe_reply",
	Fetch:              "fetch",
	FetchReply:         "fetch_reply",
	Append:             "append",
	Ack:                "ack",
	Reject:             "reject",
	WrongEpoch:         "wrong_epoch",
	ReleasePromise:     "release_promise",
	BeaconMessage:      "beacon",
	BeaconReplyMessage: "beacon_reply",
	HashCheck:          "hash_check",
	HashReply:          "hash_reply",
	MarkCorrupt:        "mark_corrupt",
}

// MessageKindNames returns the names of all kinds, indexed by MessageKind. The name of zero is "".
func MessageKindNames() []string { return messageKindNames[:] }

// LargeValue is the size, in bytes, from which a value is large. Messages with large values use a
// connection of their own.
const LargeValue = 64 << 10

// Message is sent between replicas of different nodes. All messages but beacons are about one partition in one epoch.
type Message struct {
	Kind           MessageKind
	ClusterVersion partition.ClusterVersion // the sender's cluster version, which determines the encoding
	Partition      partition.ID
	Epoch          partition.Epoch
	// Configuration belongs to Epoch. Messages carry the configuration until the receiver has replied
	// in Epoch (W4). In a WrongEpoch, it is the sender's newer configuration.
	Configuration *partition.Configuration
	Previous      entry.Position
	Last          entry.Position
	First         uint64 // ProbeReply, FetchReply: the first sequence that is still in memory
	Committed     uint64
	Mismatch      bool   // FetchReply: the requested position is not in the log, and Previous is a hint
	Hash          uint64 // HashReply: the rolling hash of the entries up to Last
	// Logged is the partition's logged time at the primary, in an Append without entries (Q5).
	Logged  entry.LoggedTime
	Entries []*entry.Entry
	// Large means that an entry contains a large value, or must not overtake a large value that was sent to the
	// same node before. The host may send such messages, in order, on a connection of their own.
	// The field is not encoded.
	Large bool

	Beacon *Beacon
	Reply  *BeaconReply
}

// Beacon claims partitions for their primary's node. The receiver promises not to take the partitions over
// before the sender's lease has expired (L1, L2).
type Beacon struct {
	ID    uint64        // IDs increase within an incarnation
	Lease time.Duration // the sender's Timings.Lease, from which the receiver derives the length of its promise
	// LastReply is the ID of the newest beacon for which the sender received a reply, or zero. Grants
	// count from when that reply was sent (L6).
	LastReply uint64
	SentAt    Time // the sender's clock; it is compared only with the LoggedOrigin of the claims (R2)
	Claims    []Claim
}

// NoGrant is the Grant of a claim that gives no read grant, and ends earlier grants (L6).
const NoGrant time.Duration = 0

// Claim is one partition of a Beacon.
type Claim struct {
	Partition     partition.ID
	Epoch         partition.Epoch
	Configuration *partition.Configuration // see Message.Configuration
	Grant         time.Duration            // the read grant for the receiver, or NoGrant
	// LoggedOrigin is the reading of the sender's clock that stands for logged time zero (R2). Unlike the logged time,
	// it stays the same from beacon to beacon, so beacons can share their list of claims.
	LoggedOrigin Time
}

// BeaconReply is the reply to a Beacon. The sender promises all partitions that Rejected does not list.
type BeaconReply struct {
	ID           uint64 // the ID of the beacon
	Rejected     []RejectedClaim
	Backpressure Backpressure // the resources that the sender lacks
	// ShuttingDown means that the sender is about to exit. It has returned all read grants, and
	// accepts no more in this incarnation (L4, L6).
	ShuttingDown bool
	// Starting means that the sender started recently, and cannot take partitions over yet (L5).
	Starting bool
}

// RejectedClaim is a claimed partition that the receiver of the beacon does not promise.
type RejectedClaim struct {
	Partition     partition.ID
	Configuration *partition.Configuration // the receiver's configuration, if its epoch is higher than the claim's
}

// Envelope is a message with its destination.
type Envelope struct {
	To      partition.NodeID
	Message Message
}
