package replica

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// Timings are the protocol's durations, on the node's own clock. A clock may run up to 10 % fast or
// slow, so Promise must be at least 1.1/0.9 = 1.222 times Lease.
type Timings struct {
	Lease             time.Duration // L: a lease lasts this long after its beacon was sent
	Promise           time.Duration // G: a promise lasts this long after it was given
	BeaconInterval    time.Duration // between two beacons
	SecondaryTimeout  time.Duration // a secondary that leaves an entry or a beacon unanswered for this long is removed (C3)
	ConnectionTimeout time.Duration // a secondary without a connection for this long is removed (C3)
	ResendAfter       time.Duration // messages without an answer for this long are sent again
	ChangeRetry       time.Duration // between two proposals of the same change
	ReadmitBackoff    time.Duration // a replica removed twice in a minute is readmitted after this long, doubled each time (K3)
	HashCheckInterval time.Duration // between two comparisons of the replicas' hashes
	SlowReplicaAfter  time.Duration // a replica that is slow for this long is removed, or hands over (C7, C8); negative: never
	SteadyAfter       time.Duration // a removed slow replica is readmitted after this long without being slow (C7)
}

// DefaultTimings returns the timings for a cluster in a local network.
func DefaultTimings() Timings {
	return Timings{
		Lease: time.Second, Promise: 1250 * time.Millisecond, BeaconInterval: 250 * time.Millisecond,
		SecondaryTimeout: time.Second, ConnectionTimeout: 500 * time.Millisecond,
		ResendAfter: 300 * time.Millisecond, ChangeRetry: 250 * time.Millisecond, ReadmitBackoff: 5 * time.Second,
		HashCheckInterval: time.Minute, SlowReplicaAfter: 10 * time.Second, SteadyAfter: time.Minute,
	}
}

// Config configures a Shard. Self, MinInSync, ReplicationFactor and Driver are required.
type Config struct {
	Self                 Peer
	MinInSync            int
	ReplicationFactor    int
	Timings              Timings
	MaxAppendBytes       int // most bytes of entries in one Append; default 1 MiB
	MaxInflightBytes     int // most uncommitted bytes of a partition, and most unacknowledged ones of a peer; default 8 MiB
	ExpiryBatch          int // most expired values that the group removes in one tick; default 16
	LogRetention         int // bytes of log that the group keeps in memory for replicas that return; default 64 MiB
	DegradedLogRetention int // the same while a replica of the partition is missing; default and minimum: LogRetention
	// Owns reports which partitions belong to this group; nil: all.
	Owns func(partition.ID) bool
	// StartedAt is when this incarnation started.
	StartedAt Time
	// EarlierPromise is the longest promise that an earlier incarnation may have given; zero for a
	// new store (L2, L5).
	EarlierPromise time.Duration
	// Driver keeps the states of the replicas, and gets their views.
	Driver Driver
}

// Driver is the part of a shard's driver that the shard calls during an input. All other work is in the
// Output. The methods must not block, and must not call the shard.
type Driver interface {
	// Open returns the empty state of a new replica.
	Open(id partition.ID, lineage uint32) State
	// Drop deletes a replica's data, so that the next Open starts empty. The deletion may reach the disk
	// later, but before the records that follow it.
	Drop(id partition.ID)
	// Publish hands readers the new view of a replica.
	Publish(id partition.ID, view *View)
}

// Unlimited is a number of bytes that sets no limit: see SetLearnerLogLimit and AllowCatchUp.
const Unlimited = -1

func (c *Config) setDefaults() {
	if c.Timings == (Timings{}) {
		c.Timings = DefaultTimings()
	}
	if c.Timings.HashCheckInterval == 0 {
		c.Timings.HashCheckInterval = DefaultTimings().HashCheckInterval
	}
	if c.Timings.SlowReplicaAfter == 0 {
		c.Timings.SlowReplicaAfter = DefaultTimings().SlowReplicaAfter
	}
	if c.Timings.SteadyAfter == 0 {
		c.Timings.SteadyAfter = DefaultTimings().SteadyAfter
	}
	if c.MaxAppendBytes == 0 {
		c.MaxAppendBytes = 1 << 20
	}
	if c.MaxInflightBytes == 0 {
		c.MaxInflightBytes = 8 << 20
	}
	if c.ExpiryBatch == 0 {
		c.ExpiryBatch = 16
	}
	if c.LogRetention == 0 {
		c.LogRetention = 64 << 20
	}
	c.DegradedLogRetention = max(c.DegradedLogRetention, c.LogRetention)
}
