package ownership

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

const (
	// Lease is how long a node owns its partitions, counted from when it sent the last renewal that the
	// leader answered.
	Lease = 3 * time.Second
	// Expiry is how long the leader waits after its last reply before it ends an ownership. Each clock
	// may run up to 10 % fast or slow, so Expiry must be at least 1.1/0.9 = 1.223 times Lease.
	Expiry = Lease + Lease/4
)

// Renewal is a node's request to renew its lease, and to change which partitions it owns.
type Renewal struct {
	Session partition.OwnerSession
	Digest  uint64 // the digest of the tokens that the node owns
	Acquire []partition.ID
	Release []partition.OwnerToken // the work of these ownerships has stopped
	Revoke  []partition.OwnerToken // the work of these ownerships may continue until the lease expires
	// Resign means that the node is leaving an ephemeral cluster, and has stopped acting in it.
	Resign bool
}

// Reply is the leader's reply to a renewal. The lease then lasts from when the renewal was sent.
type Reply struct {
	// Changed means that Release and Revoke were applied, and Acquire as far as possible.
	Changed bool
	// Matches means that the node's digest agrees with the leader's list.
	Matches bool
	// Owned lists everything that the session owns. It is omitted if Matches is set.
	Owned []partition.OwnerToken
	// NodeRenewed means that the node may act in an ephemeral cluster until the lease expires.
	NodeRenewed bool
	// FirstToken is the lowest token in Owned with which a new ownership may begin. Lower tokens were granted by
	// earlier leaders, and if the coordinators were restored from a backup, other owners may have succeeded them.
	FirstToken uint64
}

// Digest returns a number that almost certainly differs for two different sets of tokens. The
// order of the tokens does not matter.
func Digest(tokens ...uint64) (sum uint64) {
	for _, t := range tokens {
		// This is the mixing function of splitmix64.
		t += 0x9e3779b97f4a7c15
		t = (t ^ t>>30) * 0xbf58476d1ce4e5b9
		t = (t ^ t>>27) * 0x94d049bb133111eb
		sum += t ^ t>>31
	}
	return sum
}
