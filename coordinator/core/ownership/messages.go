package ownership

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

const (
	// Lease is how long a node owns its partitions after it sent a renewal that the leader
	// replied to.
	Lease = 3 * time.Second
	// Expiry is how long the leader waits after its last reply before it ends an ownership.
	// The rates of two clocks may differ by 10 % from true time, so Expiry must be at least 1.223
	// leases.
	Expiry = Lease + Lease/4
)

// Renewal is a node's request to renew its lease, and to own other partitions.
type Renewal struct {
	Session partition.OwnerSession
	Digest  uint64 // the digest of the tokens that the node owns
	Acquire []partition.ID
	Release []partition.OwnerToken // the work of these ownerships has stopped
	Revoke  []partition.OwnerToken // the work of these ownerships may continue until the lease expires
	// Resign means that the node leaves an ephemeral cluster, and no longer acts in it.
	Resign bool
}

// Reply is the leader's reply to a renewal. The lease then lasts from when the renewal was sent.
type Reply struct {
	// Changed means that Release and Revoke are applied, and Acquire as far as possible.
	Changed bool
	Matches bool                   // the session owns what the node's digest says
	Owned   []partition.OwnerToken // Owned has all that the session owns, unless Matches is set
	// NodeRenewed means that the node may act in an ephemeral cluster until the lease expires.
	NodeRenewed bool
	// FirstToken is the lowest token of Owned with which an ownership may begin. Earlier leaders have granted
	// the lower ones. If the coordinators were restored from a backup, other owners may have followed these
	// lower tokens.
	FirstToken uint64
}

// Digest returns a number that almost certainly differs for two different sets of tokens. The
// order of the tokens does not matter.
func Digest(tokens ...uint64) (sum uint64) {
	for _, t := range tokens { // the mixing function of splitmix64
		t += 0x9e3779b97f4a7c15
		t = (t ^ t>>30) * 0xbf58476d1ce4e5b9
		t = (t ^ t>>27) * 0x94d049bb133111eb
		sum += t ^ t>>31
	}
	return sum
}
