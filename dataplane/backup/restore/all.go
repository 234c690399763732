package restore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// progressInterval is how often the coordinators record the progress, and how often it is reported.
const progressInterval = 5 * time.Second

// ErrComplete means that the restore is complete, although the call has not seen its last step succeed.
var ErrComplete = errors.New("the restore is already complete")

// fullRestore is the state of one call of All. Several calls may work on the same restore.
type fullRestore struct {
	*Restore
	id, previous string         // the IDs of the restore and of the one before
	user         *client.Client // an ordinary client, which may not access keys during the restore
	restorer     *client.Client // a client that sends the restore's ID, and is therefore admitted
	tags         []string       // by partition of the cluster: a hash tag, such as "{7}", that places a key there
	isResumed    bool           // an earlier call may have written keys
	written      backup.Totals
}

// All restores the backup into an empty cluster, or continues an earlier restore of it. Meanwhile the cluster
// serves no other client. All returns what this call has written. Its errors include ErrRejected and ErrComplete.
func (r *Restore) All(ctx context.Context) (backup.Totals, error) {
	var written backup.Totals
	err := r.withEmptyCluster(ctx, func(f *fullRestore, state partition.Restore) error {
		f.isResumed = state.Phase == partition.RestoreWriting
		err := f.writeAll(ctx, min(state.Partitions, len(r.Manifest.Partitions)))
		written = f.written
		if err != nil {
			return f.explain(ctx, err)
		}

		// This read only waits until a node has received the map that admits clients again. The restore is complete
		// even if the read fails.
		_, _ = firstKey(ctx, f.user, "" /* prefix */)
		return nil
	})
	return written, err
}

// Follow turns an empty cluster into a standby, whose nodes then load the source's newest base backup and follow its
// change files. If the cluster already is a standby of that source, Follow only replaces the URL and the key file.
func (r *Restore) Follow(ctx context.Context, cluster Cluster, source partition.StandbySource) error {
	current, err := cluster.Cluster(ctx)
	if err != nil {
		return err
	}

	step := partition.StandbyStep{Action: partition.StandbyFollow, ClusterID: current.ID, Source: source}
	switch {
	case current.Restore.Phase == partition.RestoreFollowing:
		return cluster.ChangeStandby(ctx, step)
	case current.Standby.IsPromoted(current.Restore):
		return fmt.Errorf("%w: the cluster was promoted, so it cannot follow again; use a new cluster", ErrRejected)
	case current.ID == source.ClusterID:
		return fmt.Errorf("%w: these are the cluster's own backups; --server must name a new cluster", ErrRejected)
	case current.ClusterVersion < r.Manifest.ClusterVersion:
		return fmt.Errorf("%w: the source has cluster version %d, and this cluster has %d. "+
			"Upgrade it and run holdfast upgrade finish",
			ErrRejected, r.Manifest.ClusterVersion, current.ClusterVersion)
	}

	return r.withEmptyCluster(ctx, func(f *fullRestore, _ partition.Restore) error {
		step.RestoreID = f.id
		return cluster.ChangeStandby(ctx, step)
	})
}

// withEmptyCluster begins or resumes the restore. It calls fill once the cluster is closed to its clients, and is known
// to contain none of their keys.
func (r *Restore) withEmptyCluster(ctx context.Context, fill func(*fullRestore, partition.Restore) error) error {
	user, err := client.New(r.Client)
	if err != nil {
		return err
	}
	defer user.Close()

	cluster, err := user.Cluster(ctx)
	if err != nil {
		return err
	}
	state, err := r.resumeOrCreate(ctx, user, cluster.Restore)
	if err != nil {
		return err
	}
	if !cluster.Restore.IsRunning() { // a resumed restore has passed these checks when it began
		if err := r.checkClusterVersion(cluster.ClusterVersion); err != nil {
			return err
		}
		if err := r.checkSettings(cluster.Settings); err != nil {
			return err
		}
	}

	f := fullRestore{
		Restore:  r,
		id:       state.ID,
		previous: cluster.Restore.ID,
		user:     user,
		tags:     hashTags(cluster.Settings.Partitions),
	}
	config := r.Client
	config.Header = http.Header{headerRestore: {f.id}}
	if f.restorer, err = client.New(config); err != nil {
		return err
	}
	defer f.restorer.Close()

	if state.Phase == partition.RestoreChecking {
		if err := f.begin(ctx); err != nil {
			return f.explain(ctx, err)
		}
	}
	return fill(&f, state)
}

// explain adds the state of the cluster, and what the operator can do about it, to the error of a restore.
func (f *fullRestore) explain(ctx context.Context, err error) error {
	switch {
	case errors.As(err, new(*backup.DamageError)):
		return fmt.Errorf("%w. All other partitions are restored and verified, but the cluster serves no clients yet. "+
			"Put back good copies of the files and retry the command, and the restore continues. "+
			"Or add --abort to serve the restored keys", err)
	case errors.Is(err, ErrDiffers):
		return fmt.Errorf("%w. The cluster serves no clients: "+
			"begin again with a new cluster, or add --abort to serve its keys", err)
	case errors.Is(err, ErrRejected):
		return err
	}

	if ended := f.checkRunning(ctx); ended != nil {
		return ended
	}
	return fmt.Errorf("%w. The cluster serves no clients until the restore is complete: "+
		"retry the command, and the restore continues", err)
}

// resumeOrCreate returns the restore to continue, or a new one. It rejects a cluster that contains keys before the
// restore locks the clients out, so that a cluster in use is not disturbed.
func (r *Restore) resumeOrCreate(
	ctx context.Context, user *client.Client, last partition.Restore,
) (partition.Restore, error) {
	switch {
	case last.Phase == partition.RestoreUnknown:
		return last, fmt.Errorf("%w: the map was recovered, so clients may have written "+
			"since the restore of backup %s; end it with --abort", ErrRejected, last.Backup)
	case last.Phase == partition.RestoreFollowing:
		return last, fmt.Errorf("%w: the cluster is a standby; open it with holdfast backup promote", ErrRejected)
	case last.IsRunning() && last.Backup != r.Manifest.ID:
		return last, UnfinishedError(last)
	case last.IsRunning():
		return last, nil
	}

	if err := checkEmpty(ctx, user, ""); err != nil {
		isRestored := last.Phase == partition.RestoreComplete && last.Backup == r.Manifest.ID
		if isRestored && errors.Is(err, ErrRejected) {
			return last, ErrComplete
		}
		return last, err
	}
	return partition.Restore{ID: rand.Text(), Phase: partition.RestoreChecking}, nil
}

// UnfinishedError returns the ErrRejected for a cluster in which the restore of another backup or point has begun.
func UnfinishedError(other partition.Restore) error {
	return fmt.Errorf("%w: the restore of another backup, %s, is not complete. "+
		"To continue it, repeat its command with the same URL, but without a name and without --at. "+
		"To restore something else, start again with a new cluster in empty data directories", ErrRejected, other.Backup)
}

// checkSettings rejects a cluster that survives fewer failures than the backup's did.
func (r *Restore) checkSettings(target partition.Settings) error {
	source := r.Manifest.Settings
	if source.ReplicationFactor == 0 {
		return fmt.Errorf("%w: the manifest has no settings, so it is in an earlier format; "+
			`restore its keys with --prefix ""`, ErrRejected)
	}
	isAsDurable := target.ReplicationFactor >= source.ReplicationFactor && target.MinInSync >= source.MinInSync
	if r.AllowsWeaker || isAsDurable {
		return nil
	}
	return fmt.Errorf("%w: the backup's cluster had replication-factor %d and min-in-sync %d, "+
		"and this one has %d and %d. "+
		"Raise them with holdfast settings set, or add --allow-weaker",
		ErrRejected, source.ReplicationFactor, source.MinInSync, target.ReplicationFactor, target.MinInSync)
}

// recordPhase has the coordinators record the phase of the restore, and how many partitions are complete.
func (f *fullRestore) recordPhase(ctx context.Context, phase partition.RestorePhase, partitions int) error {
	return f.Step(ctx, partition.RestoreStep{
		Restore:  partition.Restore{Backup: f.Manifest.ID, Partitions: partitions, ID: f.id, Phase: phase},
		Previous: f.previous,
	})
}

// checkRunning returns an error if a node knows that the restore has ended.
func (f *fullRestore) checkRunning(ctx context.Context) error {
	cluster, err := f.user.Cluster(ctx)
	if err != nil {
		return nil // without a response, the restore counts as running
	}

	current := cluster.Restore
	isNewerRestore := current.ID != f.id && current.ID != f.previous
	switch {
	case isNewerRestore && current.IsRunning():
		return errors.New("another restore has replaced this one, " +
			"for example because an unsafe recovery has lost restored keys; retry the command")
	case current.ID != f.id: // the node may not have received the map with this restore yet
		return nil
	case current.Admits(f.id):
		return nil
	case current.Phase == partition.RestoreComplete:
		return ErrComplete
	default:
		return fmt.Errorf("the restore cannot continue, because it is in the phase %q", current.Phase)
	}
}

func (f *fullRestore) newBatcher() batcher {
	return batcher{client: f.restorer, checkRetry: f.checkRunning}
}

// begin closes the cluster to its clients, and opens it again if a client has written a key by then.
func (f *fullRestore) begin(ctx context.Context) error {
	if err := f.recordPhase(ctx, partition.RestoreChecking, 0 /* partitions */); err != nil {
		return err
	}
	if err := awaitEarlierWrites(ctx, f.newBatcher(), f.tags); err != nil {
		return err
	}

	err := checkEmpty(ctx, f.restorer, "")
	if errors.Is(err, ErrRejected) {
		errReopen := f.recordPhase(context.WithoutCancel(ctx), partition.RestoreRejected, 0 /* partitions */)
		if errReopen != nil {
			return errReopen
		}
	}
	return err
}

// awaitEarlierWrites ensures that no write without the restore's ID is still in flight. In each partition, it commits
// an entry without a key, under a configuration that already excludes such writes. Each of them is then committed
// before that entry, or never. The entry also waits for the locks of transactions.
func awaitEarlierWrites(ctx context.Context, b batcher, tags []string) error {
	// Storing the result of a random idempotency key produces such an entry.
	result := capture.Remembered{TTL: time.Second}
	_, _ = rand.Read(result.ID[:]) // it never fails
	for _, tag := range tags {
		if err := b.remember(ctx, tag, result); err != nil {
			return err
		}
	}
	return b.flush(ctx)
}

// writeAll writes the keys of the partitions from first on, verifies all keys, writes the results of idempotency keys,
// and ends the restore unless partitions are damaged. The results come last, because they expire soon.
func (f *fullRestore) writeAll(ctx context.Context, first int) error {
	count := len(f.Manifest.Partitions)
	if err := f.recordPhase(ctx, partition.RestoreWriting, first); err != nil {
		return err
	}

	if f.BeforeKeys != nil {
		if err := f.BeforeKeys(ctx); err != nil {
			return err
		}
	}
	if err := f.measureAge(ctx, f.user); err != nil {
		return err
	}

	all := newPasses(f.Restore, f.newBatcher())
	complete, errKeys := f.writeAndVerifyKeys(ctx, all, first)

	// Record the progress even after a failure. This also keeps BeforeEnd from running after another call has ended
	// the restore.
	errStep := f.recordPhase(context.WithoutCancel(ctx), partition.RestoreWriting, complete)
	if errKeys != nil {
		return errKeys
	}
	if errStep != nil {
		return errStep
	}

	if f.BeforeEnd != nil {
		if err := f.BeforeEnd(ctx); err != nil {
			return err
		}
	}

	mayHaveLiveResults := f.timeLeft(time.Duration(entry.IdempotencyRetention)*time.Millisecond) > 0
	if mayHaveLiveResults {
		err := all.run(ctx, stageResults, 0 /* first */, func(ctx context.Context, b batcher, id partition.ID) error {
			totals, err := f.writeResults(ctx, b, id, f.tags)
			f.written.Add(totals)
			return err
		})
		if err != nil {
			return err
		}
	}
	if all.damage != nil {
		return all.damage
	}

	return f.recordPhase(ctx, partition.RestoreComplete, count)
}

// writeAndVerifyKeys writes the keys of the partitions from first on, and verifies all keys. Even with an error, it
// returns how many consecutive partitions, counted from partition 0, are completely written.
func (f *fullRestore) writeAndVerifyKeys(ctx context.Context, all *passes, first int) (complete int, err error) {
	began := f.aging.ttlsCountFrom()
	p := resumePoint{run: f, complete: first, isDone: make([]bool, len(f.Manifest.Partitions)), recordedAt: time.Now()}
	err = all.run(ctx, stageKeys, first, func(ctx context.Context, b batcher, id partition.ID) error {
		t, err := f.writeKeys(ctx, b, id, selection{removesExpired: f.isResumed})
		f.written.Add(t.Totals)
		f.ttls.add(t)
		if err != nil {
			return err
		}
		p.markDone(ctx, id)
		return nil
	})
	if err != nil {
		return p.complete, err
	}
	if err := f.rewriteExpiring(ctx, all, first); err != nil {
		return p.complete, err
	}
	return p.complete, f.verify(ctx, all, began)
}

// rewriteExpiring writes the keys with a TTL again in the partitions before end, which an earlier call has completed.
// That call may have treated TTLs differently, because of KeepsExpired or for lack of a confirmed time.
func (f *fullRestore) rewriteExpiring(ctx context.Context, all *passes, end int) error {
	return all.run(ctx, stageTTLs, 0 /* first */, func(ctx context.Context, b batcher, id partition.ID) error {
		if int(id) >= end {
			return nil
		}
		t, err := f.writeKeys(ctx, b, id, selection{isOnlyExpiring: true, removesExpired: true})
		f.ttls.add(t)
		return err
	})
}

// resumePoint tracks the partition at which an interrupted restore can continue, while the partitions finish in any
// order. Its methods are safe for concurrent use.
type resumePoint struct {
	run *fullRestore

	mu         sync.Mutex
	isDone     []bool
	complete   int // all partitions before this one are done
	recordedAt time.Time
}

// markDone notes that a partition's keys are written, and periodically has the coordinators record the resume point.
func (p *resumePoint) markDone(ctx context.Context, id partition.ID) {
	p.mu.Lock()
	p.isDone[id] = true
	for p.complete < len(p.isDone) && p.isDone[p.complete] {
		p.complete++
	}
	complete := p.complete
	isDue := time.Since(p.recordedAt) >= progressInterval
	if isDue {
		p.recordedAt = time.Now()
	}
	p.mu.Unlock()

	if isDue {
		// If this fails, a later attempt merely repeats more work.
		_ = p.run.recordPhase(ctx, partition.RestoreWriting, complete)
	}
}
