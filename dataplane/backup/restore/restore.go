// Package restore writes a backup into a cluster, and compares a cluster with a backup. It uses the batches
// of the HTTP interface, so the cluster may have any nodes and any number of partitions. The holdfast command
// calls it. The package never changes a backup. ../DESIGN.md describes the steps.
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
	// BeforeEnd, if set, is called by All when the cluster contains all keys but does not serve clients yet.
	BeforeEnd func(context.Context) error
	// Progress, if set, is called periodically, and by one goroutine at a time.
	Progress func(Progress)
	// AllowsWeaker accepts a cluster with a lower cluster version than the backup's. It also lets All fill one with a
	// lower replication factor or min-in-sync.
	AllowsWeaker bool
}

// checkClusterVersion rejects a cluster whose nodes may misread the backup's keys. For example, those of cluster
// version 2 mistake a set for a string.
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
	for item, err := range c.List(ctx, prefix, client.PageSize(1)) {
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

// selection selects the keys that begin with prefix, and replaces that prefix with to. The zero value selects all keys.
type selection struct{ prefix, to string }

// read passes the selected values of a partition to visit, with their new keys. It returns their totals.
func (r *Restore) read(
	ctx context.Context, id partition.ID, s selection, visit func(key string, v capture.Value) error,
) (totals backup.Totals, err error) {
	prefix := []byte(s.prefix)
	if only, isInOne := partition.OfPrefix(prefix, len(r.Manifest.Partitions)); isInOne && id != only {
		return totals, nil // a hash tag in the prefix confines the keys to another partition
	}

	err = r.Repository.Read(ctx, r.Manifest, id, capture.Visitor{Value: func(v capture.Value) error {
		rest, isWanted := bytes.CutPrefix(v.Key, prefix)
		if !isWanted {
			return nil
		}
		totals.Keys++
		totals.Bytes += int64(len(v.Key) + len(v.Value))
		return visit(s.to+string(rest), v)
	}})
	return totals, err
}

// writeKeys writes the selected keys of a partition.
func (r *Restore) writeKeys(
	ctx context.Context, b batcher, id partition.ID, s selection, written *backup.Totals,
) error {
	own, err := r.read(ctx, id, s, func(key string, v capture.Value) error { return b.put(ctx, key, v) })
	if err != nil {
		return err
	}
	written.Add(own)
	return b.flush(ctx)
}

// clockMargin is how far this machine's clock may be ahead of the one that has dated the backup.
const clockMargin = 5 * time.Minute

// timeLeft returns how long a client may still retry a request whose result had a TTL at the backup's point in time.
func (r *Restore) timeLeft(ttl time.Duration) time.Duration {
	age := max(0, time.Since(r.Manifest.Time)-clockMargin)
	return (ttl - age).Truncate(time.Millisecond)
}

// writeResults writes a partition's results of idempotency keys, as far as clients may still retry their requests.
// tags holds a hash tag for each partition of the cluster.
func (r *Restore) writeResults(
	ctx context.Context, b batcher, id partition.ID, tags []string, written *backup.Totals,
) error {
	var own backup.Totals
	err := r.Repository.Read(ctx, r.Manifest, id, capture.Visitor{Remembered: func(m capture.Remembered) error {
		m.TTL = r.timeLeft(m.TTL)
		if m.TTL <= 0 {
			return nil
		}
		own.Results++
		tag := tags[m.ID.Partition(len(tags))]
		return b.remember(ctx, tag+strconv.FormatInt(own.Results, 10), m) // the keys of a batch must differ
	}})
	if err != nil {
		return err
	}
	written.Add(own)
	return b.flush(ctx)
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
