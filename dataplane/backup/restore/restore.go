// Package restore writes a backup into a cluster, and compares a cluster with a backup. It uses the batches
// of the HTTP interface, so the cluster may have any nodes and any number of partitions. The holdfast command
// calls it, and so do the nodes of a standby. The package never changes a backup. DESIGN.md describes the steps.
//
// This package is not a supported API: it may change in any release.
package restore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// ErrRejected means that the cluster's state does not allow the restore. No key was changed.
var ErrRejected = errors.New("nothing was restored")

// Restore restores one backup into one cluster.
type Restore struct {
	Repository backup.Repository
	Manifest   *backup.Manifest
	Client     client.Config // how to reach the cluster
	// Step sends a command to the coordinators. Only All needs it.
	Step func(context.Context, partition.RestoreStep) error
	// BeforeKeys, if set, is called by All when the restore has begun or was resumed, before it writes a key.
	BeforeKeys func(context.Context) error
	// BeforeEnd, if set, is called by All when the cluster contains all keys but does not serve clients yet.
	BeforeEnd func(context.Context) error
	// Progress, if set, is called periodically, and by one goroutine at a time.
	Progress func(Progress)
	// FileProgress is like Progress, for AddChanges.
	FileProgress func(done, total int)
	// AllowsWeaker permits a restore into a cluster whose cluster version is lower than the backup's. For All, it also
	// permits a lower replication factor or min-in-sync.
	AllowsWeaker bool
	// KeepsExpired gives each key the TTL that it had left at the point in time, even if it has expired since.
	KeepsExpired bool

	changes *changeSet // what has changed since the backup, or nil
	aging   aging
	ttls    ttlCounts

	clockError time.Duration // how far this machine's clock is ahead of the target's cluster time
}

// checkClusterVersion rejects a cluster whose nodes may misread the backup's values.
func (r *Restore) checkClusterVersion(target partition.ClusterVersion) error {
	if r.AllowsWeaker || target >= r.Manifest.ClusterVersion {
		return nil
	}
	return fmt.Errorf("%w: the backup has cluster version %d, and this cluster has %d, "+
		"so its nodes may misread values. "+
		"Upgrade it and run holdfast upgrade finish, or add --allow-weaker",
		ErrRejected, r.Manifest.ClusterVersion, target)
}

// firstKey returns the first key with a prefix, or "".
func firstKey(ctx context.Context, c *client.Client, prefix string) (string, error) {
	for item, err := range c.List(ctx, prefix, client.PerKey(), client.PageSize(1)) {
		return item.Key, err
	}
	return "", nil
}

// checkEmpty returns ErrRejected if the cluster contains a key with the prefix.
func checkEmpty(ctx context.Context, c *client.Client, prefix string) error {
	switch key, err := firstKey(ctx, c, prefix); {
	case err != nil:
		return err
	case key == "":
		return nil
	case prefix == "":
		return fmt.Errorf("%w: the cluster is not empty: it has the key %q. "+
			"Use a new cluster, or restore a --prefix", ErrRejected, key)
	default:
		return fmt.Errorf("%w: the cluster has the key %q already. Choose another prefix with --to, "+
			"keep its values with --missing, or replace values with --overwrite", ErrRejected, key)
	}
}

// selection determines which keys are restored, and under which names. The zero value selects all keys unchanged.
type selection struct {
	prefix string // only keys with this prefix are restored
	to     string // this text replaces the prefix in the restored keys
	// skips, if set, reports whether a value that has not expired is left out.
	skips func(capture.Value) bool

	// These fields are for keys that an earlier run of the restore may have written, perhaps with other TTLs.
	isOnlyExpiring bool // writeKeys skips the keys without a TTL
	removesExpired bool // writeKeys deletes the keys that have expired
}

// tally counts the selected keys of a partition.
type tally struct {
	backup.Totals       // the keys that have not expired
	expiring      int64 // those of them that have a TTL
	expired       int64
}

// read passes the selected values of a partition to visit, with their new keys. Their TTLs count from
// aging.ttlsCountFrom. The keys of values that have expired go to visitExpired instead, which may be nil.
func (r *Restore) read(
	ctx context.Context, id partition.ID, s selection,
	visit func(key string, v capture.Value) error, visitExpired func(key string) error,
) (t tally, err error) {
	prefix := []byte(s.prefix)
	if only, isInOne := partition.OfPrefix(prefix, len(r.Manifest.Partitions)); isInOne && id != only {
		return t, nil // a hash tag in the prefix confines the keys to another partition
	}

	err = r.visitValues(ctx, id, func(v capture.Value) error {
		rest, isWanted := bytes.CutPrefix(v.Key, prefix)
		if !isWanted {
			return nil
		}

		key := s.to + string(rest)
		if hasExpired := r.aging.deduct(&v); hasExpired {
			t.expired++
			if visitExpired == nil {
				return nil
			}
			return visitExpired(key)
		}
		if s.skips != nil && s.skips(v) {
			return nil
		}

		t.Keys++
		t.Bytes += int64(len(v.Key) + len(v.Value))
		if v.TTL > 0 {
			t.expiring++
		}
		return visit(key, v)
	})
	return t, err
}

// writeKeys writes the selected keys of one of the backup's partitions. It returns their tally once it has read them
// all, even if the last batch then fails.
func (r *Restore) writeKeys(ctx context.Context, b batcher, id partition.ID, s selection) (tally, error) {
	put := func(key string, v capture.Value) error {
		if v.TTL == 0 && s.isOnlyExpiring {
			return nil
		}
		return b.put(ctx, key, v, r.aging)
	}
	var remove func(key string) error
	if s.removesExpired {
		remove = func(key string) error { return b.remove(ctx, key) }
	}

	t, err := r.read(ctx, id, s, put, remove)
	if err != nil {
		return tally{}, err
	}
	return t, b.flush(ctx)
}

// clockMargin is subtracted from a backup's age, so that no result is dropped early if a cluster's time is wrong.
const clockMargin = 5 * time.Minute

// timeLeft returns what remains now of the TTL that a result had in the backup. It is not positive after the expiry.
func (r *Restore) timeLeft(ttl time.Duration) time.Duration {
	age := max(0, time.Since(r.Manifest.Time)-r.clockError-clockMargin)
	return (ttl - age).Truncate(time.Millisecond)
}

// writeResults is like writeKeys, for the unexpired results of requests with an idempotency key. They keep a client's
// retry from being applied a second time. tags is the result of hashTags for the target cluster.
func (r *Restore) writeResults(ctx context.Context, b batcher, id partition.ID, tags []string) (backup.Totals, error) {
	var totals backup.Totals
	err := r.visitResults(ctx, id, func(result capture.Remembered) error {
		result.TTL = r.timeLeft(result.TTL)
		if result.TTL <= 0 {
			return nil
		}
		totals.Results++
		return b.restoreResult(ctx, tags, result)
	})
	if err != nil {
		return backup.Totals{}, err
	}
	return totals, b.flush(ctx)
}

// hashTags returns a hash tag for each partition: a text such as "{7}" that places every key beginning with it in that
// partition. It tries consecutive numbers until all partitions are covered.
func hashTags(partitions int) []string {
	tags := make([]string, partitions)
	for n, missing := 0, partitions; missing > 0; n++ {
		tag := "{" + strconv.Itoa(n) + "}"
		if id := partition.OfString(tag, partitions); tags[id] == "" {
			tags[id] = tag
			missing--
		}
	}
	return tags
}
