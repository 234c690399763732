package replica

import (
	"cmp"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// This file defines what an executor group requires from its driver, the code that runs it in a node or in the
// simulator: the settings, the storage, and the replicas' data (their copies) that was recovered at startup. The group
// validates little of this, and relies on the contracts below.
//
// Safety depends on one relation of the timings: Promise must exceed Lease by as much as two clocks can differ.
// Otherwise a successor could commit while the old primary still serves reads (L2). For the same reason, EarlierPromise
// must cover every promise from before the restart (L5). The other timings affect only speed and availability.

// Timings are the protocol's durations, on the node's own clock. A clock may run up to 10 % fast or
// slow, so Promise must be at least 1.1/0.9 = 1.222 times Lease.
type Timings struct {
	// Lease (L) is how long a lease lasts, counted from when its beacon was sent.
	Lease time.Duration
	// Promise (G) is how long a promise lasts, counted from when it was given.
	Promise time.Duration
	// BeaconInterval is the time between two beacons.
	BeaconInterval time.Duration
	// SecondaryTimeout is how long a secondary may take to reply to an entry or a beacon before it is removed (C3).
	SecondaryTimeout time.Duration
	// ConnectionTimeout is how long a secondary may be disconnected before it is removed (C3).
	ConnectionTimeout time.Duration
	// ResendAfter is how long a replica waits for a reply before it resends a message.
	ResendAfter time.Duration
	// ChangeRetry is the time between two proposals of the same change.
	ChangeRetry time.Duration
	// ReadmitBackoff delays the readmission of a replica that was removed twice within a minute. The delay doubles with
	// each further removal (K3).
	ReadmitBackoff time.Duration
	// HashCheckInterval is the time between two comparisons of the replicas' hashes.
	HashCheckInterval time.Duration
	// SlowReplicaAfter is the total time for which a replica may be slow before it is removed or, if it is the primary,
	// hands over (C7, C8). A negative value disables the detection.
	SlowReplicaAfter time.Duration
	// SteadyAfter is how long a slow replica must run at normal speed before it is readmitted (C7).
	SteadyAfter time.Duration
}

// DefaultTimings returns the timings for a cluster in a local network.
func DefaultTimings() Timings {
	return Timings{
		Lease:             time.Second,
		Promise:           1250 * time.Millisecond,
		BeaconInterval:    250 * time.Millisecond,
		SecondaryTimeout:  time.Second,
		ConnectionTimeout: 500 * time.Millisecond,
		ResendAfter:       300 * time.Millisecond,
		ChangeRetry:       250 * time.Millisecond,
		ReadmitBackoff:    5 * time.Second,
		HashCheckInterval: time.Minute,
		SlowReplicaAfter:  10 * time.Second,
		SteadyAfter:       time.Minute,
	}
}

// Unlimited is a number of bytes that sets no limit: see SetLearnerLogLimit and AllowCatchUp.
const Unlimited = -1

// These defaults replace the limits of a Config that are zero.
const (
	defaultMaxAppendBytes   = 1 << 20
	defaultMaxInflightBytes = 8 << 20
	defaultExpiryBatch      = 16
	defaultLogRetention     = 64 << 20
)

// Config configures an ExecutorGroup. Self and Driver are required, and the other fields have defaults.
type Config struct {
	Self    Peer
	Timings Timings

	// MaxAppendBytes limits the size of the entries in one Append.
	MaxAppendBytes int
	// MaxInflightBytes limits both a partition's uncommitted bytes and a peer's unacknowledged bytes.
	MaxInflightBytes int
	// ExpiryBatch limits the number of expired values that one tick removes.
	ExpiryBatch int
	// LogRetention is how many bytes of log are kept in memory for returning replicas.
	LogRetention int

	// Owns reports whether a partition belongs to this executor group. If it is nil, all partitions do.
	Owns func(partition.ID) bool
	// StartedAt is when this incarnation started.
	StartedAt Time
	// EarlierPromise is the longest promise that an earlier incarnation may have given; zero for a
	// new store (L2, L5).
	EarlierPromise time.Duration
	// DetectSlow calls Update on the SlowDetector that all executor groups of the node share. If it is nil, the group
	// creates its own detector.
	DetectSlow func(Time, AckTimes) (Speeds, []Observation)
	// Reserve is called before a primary copies stored values for an operation. If it returns false, the driver has
	// taken the operation back, and the group neither logs it nor responds. Reserve must not call the group.
	// If it is nil, there is no limit.
	Reserve func(Operation, Copies) bool
	// Driver stores the states of the replicas, and receives their views.
	Driver Driver
}

// Driver is the part of an executor group's driver that the group calls during an input. All other work is in the
// Output. The methods must not block, and must not call the group.
type Driver interface {
	// Open returns the empty state of a new replica. If the partition has a copy, that copy goes to the quarantine.
	// The replacement may reach the disk later, but before the records that follow it.
	Open(id partition.ID, lineage uint32) State
	// Drop deletes a replica's data, so that the next Open starts empty. The deletion may reach the disk
	// later, but before the records that follow it.
	Drop(id partition.ID)
	// Preserve begins to put the applied state into the quarantine, where it stays until an operator removes it (T5).
	// The group repeats the call until it returns true, which means that the preserved copy is durable.
	Preserve(id partition.ID) bool
	// Publish hands readers the new view of a replica.
	Publish(id partition.ID, view *View)
}

// setDefaults fills in zero timings. Those of leases and timeouts depend on each other, so they get their defaults
// only all together.
func (t *Timings) setDefaults() {
	defaults := DefaultTimings()
	if *t == (Timings{}) {
		*t = defaults
	}
	t.HashCheckInterval = cmp.Or(t.HashCheckInterval, defaults.HashCheckInterval)
	t.SlowReplicaAfter = cmp.Or(t.SlowReplicaAfter, defaults.SlowReplicaAfter)
	t.SteadyAfter = cmp.Or(t.SteadyAfter, defaults.SteadyAfter)
}

func (c *Config) setDefaults() {
	c.Timings.setDefaults()
	if c.DetectSlow == nil {
		c.DetectSlow = NewSlowDetector(c.Self, c.Timings).Update
	}

	c.MaxAppendBytes = cmp.Or(c.MaxAppendBytes, defaultMaxAppendBytes)
	c.MaxInflightBytes = cmp.Or(c.MaxInflightBytes, defaultMaxInflightBytes)
	c.ExpiryBatch = cmp.Or(c.ExpiryBatch, defaultExpiryBatch)
	c.LogRetention = cmp.Or(c.LogRetention, defaultLogRetention)
}

// State is the applied state of one partition. Storage implements State, and so does the simulator's
// model of storage. Only the executor group's owner calls the methods.
type State interface {
	// Lookup returns the version of a key's value, or false if there is no value.
	Lookup(key []byte) (entry.Version, bool, error)
	// Get is like Lookup, but also returns the value, which the caller must not modify.
	Get(key []byte) ([]byte, entry.Version, bool, error)
	// ValueSize returns the length of a key's value without reading the value, or zero if there is none.
	ValueSize(key []byte) (int, error)
	// Request returns the result of an applied request. If forgotten is set, the request's sender has declared it
	// finished (see Operation.LowestOpen), so its result is no longer kept.
	Request(id entry.RequestID) (result entry.Result, applied, forgotten bool)
	// IdempotencyResult returns the result of an applied request with an Idempotency-Key, for
	// entry.IdempotencyRetention.
	IdempotencyResult(id entry.IdempotencyID) (entry.IdempotencyResult, bool, error)
	// Unfinished returns the locks and commit records: see entry.Unfinished. It reads no file.
	Unfinished() []*entry.Entry
	// NextExpiry returns a logged time before which no value expires, or entry.Never if no value has a
	// TTL. Ticks call NextExpiry, so the call must be cheap.
	NextExpiry() entry.LoggedTime
	// Expired returns up to limit keys whose values may have expired at that time. Repeated calls
	// go through all such keys, and then start again.
	Expired(at entry.LoggedTime, limit int) ([][]byte, error)
	// Apply applies committed entries, in order and without gaps. The entries are readable when Apply
	// returns.
	Apply(entries []*entry.Entry)
	// SetLoggedNow publishes the partition's current logged time, for readers outside the executor group. At a
	// replica that returns, the time of the last entry may be far in the past.
	SetLoggedNow(t entry.LoggedTime)
	// Hash returns the rolling hash of all applied entries. Replicas that applied the same entries
	// have the same hash.
	Hash() uint64
	// ForgetDamage is called when an operator accepts a corrupt copy. Keys that are not found count as absent again.
	ForgetDamage()
	// RetainLog sets whether the entries that are applied from now on stay on disk after their flush (K4). Turning it
	// off discards them. Storage may also discard them at any time.
	RetainLog(retain bool)
	// IsRetained reports whether a RetainedRead would find the entry with that sequence. It reads no file.
	IsRetained(sequence uint64) bool
}

// Copy is a replica's data on disk, as storage recovered it.
type Copy struct {
	Partition     partition.ID
	Lineage       uint32
	Adopted       partition.Epoch          // the highest epoch that the copy adopted, or zero
	Configuration *partition.Configuration // the configuration of that epoch, or nil
	Applied       entry.Position           // the last entry that State contains
	LoggedAt      entry.LoggedTime         // the logged time of State
	Log           []*entry.Entry           // the entries after Applied, without gaps, all of them synced
	State         State
	Mark          partition.Mark // whether the data is known to be corrupt
	Verified      bool           // the log was verified at a clean stop, and has lost nothing since (T4)
}

// Stored describes the copy for the node's registration with the coordinators.
func (c *Copy) Stored() partition.StoredReplica {
	return partition.StoredReplica{
		Partition:     c.Partition,
		Epoch:         c.Adopted,
		Lineage:       c.Lineage,
		Configuration: c.Configuration,
		Mark:          c.Mark,
	}
}
