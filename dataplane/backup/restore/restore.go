// Package restore writes a backup into a cluster, and compares a cluster with a backup. It uses the batches
// of the HTTP interface, so the cluster may have any nodes and any number of partitions. The holdfast command
// calls it. The package never changes a backup. ../DESIGN.md has the steps.
package restore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/capture"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
)

// progressInterval is how often the coordinators record the progress.
const progressInterval = 5 * time.Second

// ErrRefused means that the cluster is in no state for the restore. Nothing was changed.
var ErrRefused = errors.New("nothing was restored")

// Restore is one backup and one cluster.
type Restore struct {
	Repository backup.Repository
	Manifest   *backup.Manifest
	Client     client.Config // says how to reach the cluster
	// Step sends a command to the coordinators. Only All needs it.
	Step func(context.Context, partition.RestoreStep) error
	// BeforeEnd, if set, is called by All when the cluster has all keys, and does not serve clients yet.
	BeforeEnd func(context.Context) error
	// Progress, if set, is called by All now and then, with the number of partitions whose keys are restored.
	Progress func(partitions int)
}

// All restores the backup into an empty cluster, or continues an earlier restore of it. Meanwhile the cluster
// serves no other client. All returns what this call has written.
func (r *Restore) All(ctx context.Context) (written backup.Totals, err error) {
	config := r.Client
	config.Header = http.Header{"Holdfast-Restore": {r.Manifest.ID}}
	restorer, errRestorer := client.New(config)
	user, errUser := client.New(r.Client)
	if err := errors.Join(errRestorer, errUser); err != nil {
		return written, err
	}
	defer restorer.Close()
	defer user.Close()
	cluster, err := user.Cluster(ctx)
	if err != nil {
		return written, err
	}
	state := cluster.Restore
	if !state.IsRunning() {
		if err := r.begin(ctx, user, restorer); err != nil {
			return written, err
		}
	} else if state.Backup != r.Manifest.ID {
		return written, fmt.Errorf("%w: the restore of another backup, %s, is not complete; continue that one, or begin with a new cluster", ErrRefused, state.Backup)
	}
	err = r.writeAll(ctx, restorer, min(state.Partitions, len(r.Manifest.Partitions)), cluster.Settings.Partitions, &written)
	if err == nil {
		err = r.Step(ctx, r.step(len(r.Manifest.Partitions), false, true))
	}
	if err != nil {
		return written, fmt.Errorf("%w. The cluster serves no clients yet: repeat the command, and the restore continues", err)
	}
	_, err = firstKey(ctx, user, "") // the node answers when it has the new map
	return written, err
}

func (r *Restore) step(partitions int, begins, ends bool) partition.RestoreStep {
	return partition.RestoreStep{Restore: partition.Restore{Backup: r.Manifest.ID, Partitions: partitions}, Begins: begins, Ends: ends}
}

// begin closes an empty cluster to its clients. It looks for keys before, so that a cluster in use is not
// disturbed, and after, because a client may have written in between.
func (r *Restore) begin(ctx context.Context, user, restorer *client.Client) error {
	if err := checkEmpty(ctx, user, ""); err != nil {
		return err
	}
	if err := r.Step(ctx, r.step(0, true, false)); err != nil {
		return err
	}
	if err := checkEmpty(ctx, restorer, ""); err != nil {
		return errors.Join(err, r.Step(context.WithoutCancel(ctx), r.step(0, false, true)))
	}
	return nil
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
		return fmt.Errorf("%w: the cluster is not empty: it has the key %q. Use a new cluster, or restore a --prefix", ErrRefused, key)
	default:
		return fmt.Errorf("%w: the cluster has the key %q already. Choose another prefix with --to, or replace values with --overwrite", ErrRefused, key)
	}
}

// writeAll writes the keys of the partitions from first on, and then the results of all partitions. The results
// come last, because their time runs from when they are written.
func (r *Restore) writeAll(ctx context.Context, c *client.Client, first, partitions int, written *backup.Totals) error {
	hasNoResults := make([]bool, len(r.Manifest.Partitions))
	p := progress{restore: r, complete: first, isDone: make([]bool, len(r.Manifest.Partitions)), recordedAt: time.Now()}
	err := r.Manifest.EachPartition(ctx, first, func(ctx context.Context, id partition.ID) error {
		results, err := r.writeKeys(ctx, batcher{client: c}, id, nil, "", written)
		if hasNoResults[id] = results == 0; err == nil {
			p.add(ctx, id)
		}
		return err
	})
	p.record(context.WithoutCancel(ctx), p.complete)
	if err == nil && r.BeforeEnd != nil {
		err = r.BeforeEnd(ctx)
	}
	if err != nil {
		return err
	}
	tags := hashTags(partitions)
	return r.Manifest.EachPartition(ctx, 0, func(ctx context.Context, id partition.ID) error {
		if hasNoResults[id] {
			return nil
		}
		from, to := sharingSlots(id, len(r.Manifest.Partitions), partitions)
		return r.writeResults(ctx, c, id, tags[from:to], written)
	})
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
			own.Keys, own.Bytes = own.Keys+1, own.Bytes+int64(len(v.Key)+len(v.Value))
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
func (r *Restore) writeResults(ctx context.Context, c *client.Client, id partition.ID, tags []string, written *backup.Totals) error {
	b, own := batcher{client: c}, backup.Totals{}
	err := r.Repository.Read(ctx, r.Manifest, id, capture.Visitor{Remembered: func(m capture.Remembered) error {
		existed := byte(0)
		if m.Result.Existed {
			existed = 1
		}
		result := bytes.Join([][]byte{m.ID[:], m.Fingerprint[:], {existed}, []byte(m.Result.Details)}, nil)
		own.Results++
		for _, tag := range tags {
			key := tag + strconv.FormatInt(own.Results, 10) // the keys of a batch must differ
			if err := b.add(ctx, client.RememberOp(key, result, m.TTL), len(result)); err != nil {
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
			tags[id], missing = tag, missing-1
		}
	}
	return tags
}

// progress counts the partitions whose keys are restored. Its methods are safe for concurrent use.
type progress struct {
	restore *Restore

	mu         sync.Mutex
	isDone     []bool
	complete   int // all partitions before this one are done
	recordedAt time.Time
}

func (p *progress) add(ctx context.Context, id partition.ID) {
	p.mu.Lock()
	for p.isDone[id] = true; p.complete < len(p.isDone) && p.isDone[p.complete]; {
		p.complete++
	}
	complete, isDue := p.complete, time.Since(p.recordedAt) >= progressInterval
	if isDue {
		p.recordedAt = time.Now()
	}
	p.mu.Unlock()
	if isDue {
		p.record(ctx, complete)
		if p.restore.Progress != nil {
			p.restore.Progress(complete)
		}
	}
}

func (p *progress) record(ctx context.Context, complete int) {
	_ = p.restore.Step(ctx, p.restore.step(complete, false, false)) // without the record, the next attempt writes more again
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
		return written, fmt.Errorf("%w. Some keys may be restored: repeat the command with --overwrite", err)
	}
	return written, nil
}
