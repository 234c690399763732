package status

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access/credential"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// Report is the response of a data node to GET /v1/report: what the node knows of itself.
type Report struct {
	Node  partition.NodeID `json:"node"`
	Stats Stats            `json:"stats"`
	// Settings holds the flags that should be the same on all nodes, named without their dashes.
	Settings map[string]string `json:"settings,omitempty"`
	// Unsupported lists the Redis commands that the node rejected most recently. It is not part of Stats, whose
	// size is limited.
	Unsupported []UnsupportedCount `json:"unsupported,omitempty"`
	// DatabaseBytes estimates the size of each database on this node. It is nil unless the disk is nearly full.
	DatabaseBytes *database.Sizes   `json:"database_bytes,omitempty"`
	Certificates  CertificateExpiry `json:"certificates,omitzero"`
	// ClockOffset is how many seconds the server's wall clock is ahead of the cluster time.
	ClockOffset float64 `json:"clock_offset,omitempty"`
	// LargeCollections lists the collections of this node's replicas that are nearest to their limit.
	LargeCollections LargeCollections `json:"large_collections,omitempty"`
	// Credentials lists the most urgent tokens and certificates of the server's clients.
	Credentials []credential.Use `json:"credentials,omitempty"`
	// UnknownKeys counts, by issuer, the recent signed tokens that named an unknown key.
	UnknownKeys map[string]int64 `json:"unknown_keys,omitempty"`
	// The other parts are nil unless the parameter "with" names them.
	Traffic *NodeTraffic `json:"traffic,omitempty"`
	Load    *NodeLoad    `json:"load,omitempty"`
	HotKeys *HotKeys     `json:"hot_keys,omitempty"`
}

// UnmarshalJSON rejects a report that could harm the server that gathers it. It limits each part to about twice its
// largest real size, because a list can take over 100 times the memory of its JSON.
func (r *Report) UnmarshalJSON(text []byte) error {
	var raw struct {
		Node, Stats, Settings, Unsupported, Traffic, Load json.RawMessage
		Certificates, Credentials                         json.RawMessage
		HotKeys                                           json.RawMessage `json:"hot_keys"`
		UnknownKeys                                       json.RawMessage `json:"unknown_keys"`
		ClockOffset                                       json.RawMessage `json:"clock_offset"`
		DatabaseBytes                                     json.RawMessage `json:"database_bytes"`
		LargeCollections                                  json.RawMessage `json:"large_collections"`
	}
	if err := json.Unmarshal(text, &raw); err != nil {
		return err
	}

	var err error
	decode := func(name string, part json.RawMessage, limit int, into any) {
		if len(part) > limit {
			err = fmt.Errorf("the part %s of the report has %d bytes: want at most %d", name, len(part), limit)
		} else if part != nil && err == nil {
			err = json.Unmarshal(part, into)
		}
	}

	decode("node", raw.Node, 1<<10, &r.Node)
	decode("stats", raw.Stats, 2<<10, &r.Stats)
	decode("settings", raw.Settings, 2<<10, &r.Settings)
	decode("unsupported", raw.Unsupported, 12<<10, &r.Unsupported)
	decode("database_bytes", raw.DatabaseBytes, 1<<10, &r.DatabaseBytes)
	decode("large_collections", raw.LargeCollections, 64<<10, &r.LargeCollections)
	decode("certificates", raw.Certificates, 1<<10, &r.Certificates)
	decode("credentials", raw.Credentials, 8<<10, &r.Credentials)
	decode("unknown_keys", raw.UnknownKeys, 16<<10, &r.UnknownKeys)
	decode("clock_offset", raw.ClockOffset, 64, &r.ClockOffset)
	decode("traffic", raw.Traffic, 512<<10, &r.Traffic)
	decode("load", raw.Load, 16<<20, &r.Load)
	decode("hot_keys", raw.HotKeys, 1<<20, &r.HotKeys)

	if len(r.LargeCollections) > MaxLargeCollections {
		return fmt.Errorf("the report has %d large collections: want at most %d",
			len(r.LargeCollections), MaxLargeCollections)
	}

	// A status embeds the stats, so they must be encodable. Go parses some times that it refuses to encode.
	_, encodeErr := json.Marshal(r.Stats)
	return errors.Join(err, encodeErr)
}

// Stats are the current statistics of a data node. Sizes are in bytes, and rates are per second. For the fields
// that the JSON omits when they are zero, zero means unknown.
type Stats struct {
	Started time.Time `json:"started"`
	Version string    `json:"version"`
	// Requests is the rate of requests for keys that clients have sent to this node in the last seconds.
	Requests float64 `json:"requests"`
	// Failures is nil unless the requests of this node's clients keep failing.
	Failures *Failures `json:"failures,omitempty"`
	// CPUUsed is how many cores the process has used in the last seconds, and CPULimit how many it may use.
	CPUUsed  float64 `json:"cpu_used"`
	CPULimit int     `json:"cpu_limit,omitempty"`
	// DiskUsed and DiskTotal describe the file system of the data directory.
	DiskUsed  int64 `json:"disk_used,omitempty"`
	DiskTotal int64 `json:"disk_total,omitempty"`
	// DiskOwn is the part of DiskUsed that this node's files take.
	DiskOwn int64 `json:"disk_own,omitempty"`
	// DiskSaturation is zero while the disk keeps up with the requests.
	DiskSaturation DiskSaturation `json:"disk_saturation,omitzero"`
	// SyncTime is the median time to write and sync a small commit of the WAL in the last 20 s, and at least 1 ms.
	SyncTime mapjson.Seconds `json:"sync_time,omitempty"`
	// LargestReplica is the replica with the most bytes of keys and values.
	LargestReplica ReplicaSize `json:"largest_replica,omitzero"`
	// MemoryUsed is the memory of the Go runtime, and MemoryLimit is its soft limit: the sum of the node's budgets.
	// Files that the kernel caches do not count.
	MemoryUsed  int64 `json:"memory_used,omitempty"`
	MemoryLimit int64 `json:"memory_limit,omitempty"`
	// Connections counts the open connections of HTTP clients.
	Connections    int `json:"connections"`
	MaxConnections int `json:"max_connections"`
	// RejectedConnections counts the connections that were beyond the limit in the last minute.
	RejectedConnections int `json:"rejected_connections"`
	// Watches counts the open watches, including GETs that wait for a change.
	Watches    int `json:"watches,omitempty"`
	MaxWatches int `json:"max_watches,omitempty"`
	// CertificateExpires is the earliest expiry of the node's certificates. It is zero without TLS.
	CertificateExpires time.Time `json:"certificate_expires,omitzero"`
	// HotPartition is nil unless one key is hot enough to be a finding.
	HotPartition *HotPartition `json:"hot_partition,omitempty"`
	// PreservedReplicas counts the replicas that are kept in the quarantine because they contain writes that their
	// partitions lack (rule T5). It is only a count, because a list could exceed the size limit of Stats.
	PreservedReplicas int `json:"preserved_replicas,omitempty"`
	// OldLocks describes up to MaxOldLocks partitions that this node serves as primary, the oldest lock first.
	OldLocks []OldLock `json:"old_locks,omitempty"`
}

// DiskWarningPercent is the disk usage that causes a finding. The alert HoldfastDiskNearlyFull uses the same value.
const DiskWarningPercent = 85

const (
	// OldLockAge is the age at which a transaction's lock is a finding. A failover and a recovery take less time.
	OldLockAge = 5 * time.Second
	// MaxOldLocks limits Stats.OldLocks.
	MaxOldLocks = 16
)

// DiskSaturation is the fraction of roughly the last 10 s in which requests waited for a node's disk, from 0 to 1.
type DiskSaturation struct {
	Reads  float64 `json:"reads"`  // cold reads had to queue
	Writes float64 `json:"writes"` // writes were slowed, because flushes were behind
}

// Max returns the larger share.
func (s DiskSaturation) Max() float64 { return max(s.Reads, s.Writes) }

// OldLock describes the oldest lock of a partition.
type OldLock struct {
	Partition  partition.ID    `json:"partition"`
	Home       partition.ID    `json:"home"` // the lock waits for the decision of this partition
	Age        mapjson.Seconds `json:"age"`
	LockedKeys int             `json:"locked_keys"` // the total over all locks of Partition
}

// Failures describes a series of failed requests that has not ended.
type Failures struct {
	Age      mapjson.Seconds `json:"age"` // the time since the first request began
	Count    int             `json:"count"`
	Statuses []int           `json:"statuses"` // a Redis error counts as the equivalent HTTP status
}

// HotPartition describes a hot key without naming it, since the name requires the permission to list the key.
type HotPartition struct {
	Partition partition.ID `json:"partition"`
	Requests  float64      `json:"requests"` // the key's rate at this node
	Share     float64      `json:"share"`    // the key's fraction of all operations at this node, from 0 to 1
}

// CertificateExpiry contains the validity of a server's most urgent certificates. All times are zero without TLS.
type CertificateExpiry struct {
	Own     time.Time `json:"own,omitzero"` // when the server's certificate, or an intermediate one, expires
	OwnFrom time.Time `json:"own_from,omitzero"`
	CA      time.Time `json:"ca,omitzero"` // when a certificate in ca.crt expires
	CAFrom  time.Time `json:"ca_from,omitzero"`
}

// OwnValidity returns the period from OwnFrom to Own.
func (e CertificateExpiry) OwnValidity() certs.Validity {
	return certs.Validity{From: e.OwnFrom, Until: e.Own}
}

// CAValidity returns the period from CAFrom to CA.
func (e CertificateExpiry) CAValidity() certs.Validity {
	return certs.Validity{From: e.CAFrom, Until: e.CA}
}

// Near returns when the most urgent certificate expires, or zero if that is too far away to warrant a finding.
func (e CertificateExpiry) Near(now time.Time) time.Time {
	if v := certs.MostUrgent(now, e.OwnValidity(), e.CAValidity()); v.StageAt(now) != certs.StageValid {
		return v.Until
	}
	return time.Time{}
}

// ExpiryOf describes the certificates in a store. The store is nil in a cluster without TLS.
func ExpiryOf(store *certs.Store) CertificateExpiry {
	if store == nil {
		return CertificateExpiry{}
	}

	now := time.Now()
	var own, ca certs.Validity
	for certificate, validity := range store.Validities() {
		if certificate.File == certs.CAFile {
			ca = certs.MostUrgent(now, ca, validity)
		} else {
			own = certs.MostUrgent(now, own, validity)
		}
	}
	return CertificateExpiry{Own: own.Until, OwnFrom: own.From, CA: ca.Until, CAFrom: ca.From}
}

const (
	// MaxUnsupported limits Report.Unsupported.
	MaxUnsupported = 16
	// UnsupportedLifetime is how long a node reports a command after its last rejection.
	UnsupportedLifetime = 15 * time.Minute
	// OtherCommand stands for all names that Holdfast does not know. Such a name could be a key or a secret.
	OtherCommand = "other"
)

// UnsupportedReason explains why a Redis command failed with UNSUPPORTED.
type UnsupportedReason string

// The values of UnsupportedReason.
const (
	UnsupportedCommand  UnsupportedReason = "command"
	UnsupportedDatabase UnsupportedReason = "database"
	UnsupportedDisabled UnsupportedReason = "disabled"
	UnsupportedKey      UnsupportedReason = "undeclared-key"
	UnsupportedLimit    UnsupportedReason = "limit"
	UnsupportedNested   UnsupportedReason = "nested"
)

// UnsupportedUse identifies a rejected Redis command and the role of the clients that send it.
type UnsupportedUse struct {
	Command string            `json:"command"` // in lower case, such as "client|tracking"
	Reason  UnsupportedReason `json:"reason"`
	Role    string            `json:"role,omitempty"` // empty without authorization, and before AUTH
}

// UnsupportedCount counts the rejections at a node. It restarts after UnsupportedLifetime without a rejection.
type UnsupportedCount struct {
	UnsupportedUse
	Count int `json:"count"`
}

// LargeCollection is a Redis collection that exceeds half of its size limit. Key is empty unless the caller may
// list it.
type LargeCollection struct {
	mapjson.Key
	Partition partition.ID `json:"partition"`
	Bytes     int          `json:"bytes"`
}

// StoredKey returns the key including the prefix of its database, or "" if the key is hidden from the caller.
func (c LargeCollection) StoredKey() string { return c.Text + string(c.Base64) }

// MaxLargeCollections limits the length of LargeCollections.
const MaxLargeCollections = 8

// LargeCollections lists the largest collections in descending order.
type LargeCollections []LargeCollection

// Add adds a collection if it is among the largest. If replicas report several sizes for a key, the largest counts.
func (l *LargeCollections) Add(c LargeCollection) {
	all := *l
	sameKey := func(other LargeCollection) bool { return other.StoredKey() == c.StoredKey() }
	if i := slices.IndexFunc(all, sameKey); i >= 0 {
		all[i].Bytes = max(all[i].Bytes, c.Bytes)
	} else {
		all = append(all, c)
	}

	slices.SortStableFunc(all, func(a, b LargeCollection) int { return cmp.Compare(b.Bytes, a.Bytes) })
	*l = all[:min(len(all), MaxLargeCollections)]
}

// VisibleTo returns a copy without the keys that a caller may not list.
func (l LargeCollections) VisibleTo(mayList func(key string) bool) LargeCollections {
	visible := slices.Clone(l)
	for i, c := range visible {
		if !mayList(c.StoredKey()) {
			visible[i].Key = mapjson.Key{}
		}
	}
	return visible
}
