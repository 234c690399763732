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
	"sync/atomic"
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
func (r *Restore) checkClusterVersion(has partition.ClusterVersion) error {
	if r.AllowsWeaker || has >= r.Manifest.ClusterVersion {
		return nil
	}
	return fmt.Errorf("%w: the backup has cluster version %d, and this cluster has %d, "+
		"so its nodes may misread values. "+
		"Upgrade it and run holdfast upgrade finish, or add --allow-weaker",
		ErrRejected, r.Manifest.ClusterVersion, has)
}

// firstKey returns the first key with a prefix, or "".
func firstKey(ctx context.Context, c *client.Client, prefix string) (string, error) {
	for item, err := range c.List(ctx, prefix, client.PageSize(1)) {
		return item.Key, err
	}
	return "", nil
}

func checkEmpty(ctx context.Context, c *client.Client, prefix string) error {
	switch key, err := firstKey(ctx, c, prefix); {
	case err != nil || key == "":
		return err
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
		return totals, nil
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
	return (ttl - max(0, time.Since(r.Manifest.Time)-clockMargin)).Truncate(time.Millisecond)
}

// writeResults writes the results of a partition that a client may still ask for. tags holds a hash tag for each
// partition of the cluster.
func (r *Restore) writeResults(
	ctx context.Context, b batcher, id partition.ID, tags []string, written *backup.Totals,
) error {
	var own backup.Totals
	err := r.Repository.Read(ctx, r.Manifest, id, capture.Visitor{Remembered: func(m capture.Remembered) error {
		if m.TTL = r.timeLeft(m.TTL); m.TTL <= 0 {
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

// hashTags returns a hash tag for each partition.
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

// Existing determines what Prefix does if the cluster already contains keys with the prefix.
type Existing uint8

// These are the choices. Only OverwriteExisting replaces a value: the others write each key on the condition that it is
// absent, which its primary checks.
const (
	RejectExisting Existing = iota
	KeepExisting
	OverwriteExisting
)

// Prefix restores the keys that begin with prefix into a cluster that is serving clients, replacing the prefix with
// to. It never deletes a key. selected counts the matching keys in the backup, and kept counts those that were not
// written because they already had a value.
//
// At the end, Prefix checks that each key exists. It skips this check with KeepExisting, because clients are using
// those keys: some expire or are deleted in the meantime, and a retry would bring them back.
func (r *Restore) Prefix(
	ctx context.Context, prefix, to string, existing Existing,
) (selected backup.Totals, kept int64, err error) {
	c, err := client.New(r.Client)
	if err != nil {
		return selected, kept, err
	}
	defer c.Close()

	cluster, err := c.Cluster(ctx)
	if err != nil {
		return selected, kept, err
	}
	if err := r.checkClusterVersion(cluster.ClusterVersion); err != nil {
		return selected, kept, err
	}
	if existing == RejectExisting {
		if err := checkEmpty(ctx, c, to); err != nil {
			return selected, kept, err
		}
	}

	s := selection{prefix, to}
	began := time.Now()
	var keptKeys atomic.Int64
	p := newPasses(r, batcher{client: c, keepsValues: existing != OverwriteExisting, kept: &keptKeys})
	err = p.run(ctx, stageKeys, 0, func(ctx context.Context, b batcher, id partition.ID) error {
		return r.writeKeys(ctx, b, id, s, &selected)
	})
	kept = keptKeys.Load()

	if err == nil && existing != KeepExisting {
		err = p.run(ctx, stageVerification, 0, func(ctx context.Context, b batcher, id partition.ID) error {
			_, err := r.compareKeys(ctx, b, id, s, func(got *client.Value, want capture.Value) error {
				if got != nil { // a client may have written any value
					return nil
				}
				return compareValue(nil, want, time.Since(began))
			})
			return err
		})
	}

	if errors.Is(err, ErrDiffers) {
		err = fmt.Errorf("%w: the cluster has lost it, or a client has deleted it", err)
	}
	switch {
	case err != nil && existing == RejectExisting:
		err = fmt.Errorf("%w. Some keys may be restored: retry the command with --missing", err)
	case err != nil:
		err = fmt.Errorf("%w. Some keys may be restored: retry the command", err)
	case p.damage != nil:
		err = fmt.Errorf("%w. The keys of all other partitions are restored", p.damage)
	}
	return selected, kept, err
}
