// Package restore writes a backup into a cluster, and compares a cluster with a backup. It uses the batches
// of the HTTP interface, so the cluster may have any nodes and any number of partitions. The holdfast command
// calls it. The package never changes a backup. ../DESIGN.md has the steps.
//
// This package is not a supported API: it may change in any release.
package restore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// ErrRejected means that the cluster's state does not allow the restore. No key was changed.
var ErrRejected = errors.New("nothing was restored")

// Restore is one backup and one cluster.
type Restore struct {
	Repository backup.Repository
	Manifest   *backup.Manifest
	Client     client.Config // how to reach the cluster
	// Step sends a command to the coordinators. Only All needs it.
	Step func(context.Context, partition.RestoreStep) error
	// BeforeEnd, if set, is called by All when the cluster has all keys, and does not serve clients yet.
	BeforeEnd func(context.Context) error
	// Progress, if set, is called by All periodically, with the number of partitions whose keys are restored.
	Progress func(partitions int)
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
		return fmt.Errorf("%w: the cluster is not empty: it has the key %q. Use a new cluster, or restore a --prefix", ErrRejected, key)
	default:
		return fmt.Errorf("%w: the cluster has the key %q already. Choose another prefix with --to, or replace values with --overwrite", ErrRejected, key)
	}
}

// writeKeys writes the keys of a partition that have a prefix, with another prefix in its place. It returns the
// number of the partition's results.
func (r *Restore) writeKeys(ctx context.Context, b batcher, id partition.ID, prefix []byte, to string, written *backup.Totals) (results int, err error) {
	var own backup.Totals
	err = r.Repository.Read(ctx, r.Manifest, id, capture.Visitor{
		Value: func(v capture.Value) error {
			rest, isWanted := bytes.CutPrefix(v.Key, prefix)
			if !isWanted {
				return nil
			}
			own.Keys++
			own.Bytes += int64(len(v.Key) + len(v.Value))
			return b.put(ctx, to+string(rest), v)
		},
		Remembered: func(capture.Remembered) error { results++; return nil },
	})
	if err == nil {
		err = b.flush(ctx)
	}
	written.Add(own)
	return results, err
}

// writeResults writes each result of a partition to the partitions of some hash tags. The ID of a result is a
// hash, so it does not tell which of them has the request's key.
func (r *Restore) writeResults(ctx context.Context, b batcher, id partition.ID, tags []string, written *backup.Totals) error {
	var own backup.Totals
	err := r.Repository.Read(ctx, r.Manifest, id, capture.Visitor{Remembered: func(m capture.Remembered) error {
		own.Results++
		for _, tag := range tags {
			key := tag + strconv.FormatInt(own.Results, 10) // the keys of a batch must differ
			if err := b.remember(ctx, key, m); err != nil {
				return err
			}
		}
		return nil
	}})
	if err != nil {
		return err
	}
	written.Add(own)
	return b.flush(ctx)
}

// sharingSlots returns the range of the new partitions that share hash slots with an old one.
func sharingSlots(id partition.ID, old, partitions int) (from, to int) {
	from = int(id) * partitions / old
	return from, from + max(1, partitions/old)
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

// Prefix writes the keys with a prefix into a cluster that serves clients, with the prefix to in its place.
// Unless overwrite is set, the cluster must have no key with that prefix, and what clients write meanwhile stays.
// Prefix deletes no key.
func (r *Restore) Prefix(ctx context.Context, prefix, to string, overwrite bool) (written backup.Totals, err error) {
	c, err := client.New(r.Client)
	if err != nil {
		return written, err
	}
	defer c.Close()
	if !overwrite {
		if err := checkEmpty(ctx, c, to); err != nil {
			return written, err
		}
	}
	only, isInOne := partition.OfPrefix([]byte(prefix), len(r.Manifest.Partitions))
	err = r.Manifest.EachPartition(ctx, 0, func(ctx context.Context, id partition.ID) (err error) {
		if !isInOne || id == only {
			_, err = r.writeKeys(ctx, batcher{client: c, keepsValues: !overwrite}, id, []byte(prefix), to, &written)
		}
		return err
	})
	if err != nil {
		return written, fmt.Errorf("%w. Some keys may be restored: retry the command with --overwrite, which also replaces what clients have written to these keys", err)
	}
	return written, nil
}
