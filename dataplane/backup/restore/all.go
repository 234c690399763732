package restore

import (
	"cmp"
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
var ErrComplete = errors.New("the restore is complete already")

// run is one call of All. Several calls may work on the same restore.
type run struct {
	*Restore
	id, previous   string // the IDs of the restore and of the one before
	user, restorer *client.Client
	tags           []string // one hash tag for each partition of the cluster
	written        backup.Totals
}

// All restores the backup into an empty cluster, or continues an earlier restore of it. Meanwhile the cluster
// serves no other client. All returns what this call has written. Its errors include ErrRejected and ErrComplete.
func (r *Restore) All(ctx context.Context) (backup.Totals, error) {
	user, err := client.New(r.Client)
	if err != nil {
		return backup.Totals{}, err
	}
	defer user.Close()

	cluster, err := user.Cluster(ctx)
	if err != nil {
		return backup.Totals{}, err
	}
	state, err := r.choose(ctx, user, cluster.Restore)
	if err != nil {
		return backup.Totals{}, err
	}
	if !cluster.Restore.IsRunning() {
		if err := cmp.Or(r.checkClusterVersion(cluster.ClusterVersion), r.checkSettings(cluster.Settings)); err != nil {
			return backup.Totals{}, err
		}
	}

	u := run{
		Restore:  r,
		id:       state.ID,
		previous: cluster.Restore.ID,
		user:     user,
		tags:     hashTags(cluster.Settings.Partitions),
	}
	config := r.Client
	config.Header = http.Header{"Holdfast-Restore": {u.id}}
	if u.restorer, err = client.New(config); err != nil {
		return backup.Totals{}, err
	}
	defer u.restorer.Close()

	if state.Phase == partition.RestoreChecking {
		if err := u.begin(ctx); err != nil {
			return u.written, u.explain(ctx, err)
		}
	}
	if err := u.writeAll(ctx, min(state.Partitions, len(r.Manifest.Partitions))); err != nil {
		return u.written, u.explain(ctx, err)
	}

	_, _ = firstKey(ctx, user, "") // this only waits until a node has received the new map
	return u.written, nil
}

// explain adds the state of the cluster, and what the operator can do about it, to the error of a restore.
func (u *run) explain(ctx context.Context, err error) error {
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

	if ended := u.checkRunning(ctx); ended != nil {
		return ended
	}
	return fmt.Errorf("%w. The cluster serves no clients until the restore is complete: "+
		"retry the command, and the restore continues", err)
}

// choose returns the restore to continue, or a new one. It looks for keys, so that a cluster in use is not disturbed.
func (r *Restore) choose(ctx context.Context, user *client.Client, last partition.Restore) (partition.Restore, error) {
	switch {
	case last.Phase == partition.RestoreUnknown:
		return last, fmt.Errorf("%w: the map was recovered, so clients may have written "+
			"since the restore of backup %s; end it with --abort", ErrRejected, last.Backup)
	case last.IsRunning() && last.Backup != r.Manifest.ID:
		return last, fmt.Errorf("%w: the restore of another backup, %s, is not complete; "+
			"continue that one, or begin with a new cluster", ErrRejected, last.Backup)
	case last.IsRunning():
		return last, nil
	}

	err := checkEmpty(ctx, user, "")
	if errors.Is(err, ErrRejected) && last.Phase == partition.RestoreComplete && last.Backup == r.Manifest.ID {
		err = ErrComplete
	}
	return partition.Restore{ID: rand.Text(), Phase: partition.RestoreChecking}, err
}

// checkSettings rejects a cluster that survives fewer failures than the backup's did.
func (r *Restore) checkSettings(has partition.Settings) error {
	had := r.Manifest.Settings
	if had.ReplicationFactor == 0 {
		return fmt.Errorf("%w: the manifest has no settings, so it is in an earlier format; "+
			`restore its keys with --prefix ""`, ErrRejected)
	}
	if r.AllowsWeaker || (has.ReplicationFactor >= had.ReplicationFactor && has.MinInSync >= had.MinInSync) {
		return nil
	}
	return fmt.Errorf("%w: the backup's cluster had replication-factor %d and min-in-sync %d, "+
		"and this one has %d and %d. "+
		"Raise them with holdfast settings set, or add --allow-weaker",
		ErrRejected, had.ReplicationFactor, had.MinInSync, has.ReplicationFactor, has.MinInSync)
}

func (u *run) step(ctx context.Context, phase partition.RestorePhase, partitions int) error {
	return u.Step(ctx, partition.RestoreStep{
		Restore:  partition.Restore{Backup: u.Manifest.ID, Partitions: partitions, ID: u.id, Phase: phase},
		Previous: u.previous,
	})
}

// checkRunning returns an error if a node knows that the restore has ended.
func (u *run) checkRunning(ctx context.Context) error {
	cluster, err := u.user.Cluster(ctx)
	if err != nil {
		return nil
	}

	switch now := cluster.Restore; {
	case now.ID != u.id && now.ID != u.previous && now.IsRunning():
		return errors.New("another restore has replaced this one, " +
			"for example because an unsafe recovery has lost restored keys; retry the command")
	case now.ID != u.id, now.Admits(u.id):
		return nil
	case now.Phase == partition.RestoreComplete:
		return ErrComplete
	default:
		return fmt.Errorf("the restore cannot continue, because it is in the phase %q", now.Phase)
	}
}

func (u *run) newBatcher() batcher { return batcher{client: u.restorer, mayRetry: u.checkRunning} }

// begin closes the cluster to its clients, and opens it again if a client has written a key by then.
func (u *run) begin(ctx context.Context) error {
	if err := u.step(ctx, partition.RestoreChecking, 0); err != nil {
		return err
	}
	if err := u.fenceClients(ctx); err != nil {
		return err
	}

	err := checkEmpty(ctx, u.restorer, "")
	if errors.Is(err, ErrRejected) {
		return cmp.Or(u.step(context.WithoutCancel(ctx), partition.RestoreRejected, 0), err)
	}
	return err
}

// fenceClients commits an entry without a key in each partition, in an epoch of the restore. Any write by a
// client is then committed before that entry, or never. The entry also waits for the locks of transactions.
func (u *run) fenceClients(ctx context.Context) error {
	b := u.newBatcher()
	result := capture.Remembered{TTL: time.Second}
	_, _ = rand.Read(result.ID[:]) // it never fails
	for _, tag := range u.tags {
		if err := b.remember(ctx, tag, result); err != nil {
			return err
		}
	}
	return b.flush(ctx)
}

// writeAll writes the keys of the partitions from first on, verifies all keys, writes the results, and ends the
// restore unless partitions are damaged. The results come last, because they expire soon.
func (u *run) writeAll(ctx context.Context, first int) error {
	count := len(u.Manifest.Partitions)
	if err := u.step(ctx, partition.RestoreWriting, first); err != nil {
		return err
	}

	began := time.Now()
	all := newPasses(u.Restore, u.newBatcher())
	p := progress{run: u, complete: first, isDone: make([]bool, count), recordedAt: began}
	err := all.run(ctx, stageKeys, first, func(ctx context.Context, b batcher, id partition.ID) error {
		err := u.writeKeys(ctx, b, id, selection{}, &u.written)
		if err == nil {
			p.add(ctx, id)
		}
		return err
	})
	if err == nil {
		err = u.verify(ctx, all, first, began)
	}

	// Record the progress even after a failure. The step also keeps BeforeEnd from running after another call has
	// ended the restore.
	err = cmp.Or(err, u.step(context.WithoutCancel(ctx), partition.RestoreWriting, p.complete))
	if err != nil {
		return err
	}
	if u.BeforeEnd != nil {
		if err := u.BeforeEnd(ctx); err != nil {
			return err
		}
	}

	if u.timeLeft(time.Duration(entry.IdempotencyRetention)*time.Millisecond) > 0 {
		err := all.run(ctx, stageResults, 0, func(ctx context.Context, b batcher, id partition.ID) error {
			return u.writeResults(ctx, b, id, u.tags, &u.written)
		})
		if err != nil {
			return err
		}
	}
	if all.damage != nil {
		return all.damage
	}

	return u.step(ctx, partition.RestoreComplete, count)
}

// progress counts the partitions whose keys are restored. Its methods are safe for concurrent use.
type progress struct {
	run *run

	mu         sync.Mutex
	isDone     []bool
	complete   int // all partitions before this one are done
	recordedAt time.Time
}

func (p *progress) add(ctx context.Context, id partition.ID) {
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
		_ = p.run.step(ctx, partition.RestoreWriting, complete)
	}
}
