package backup

import (
	"cmp"
	"context"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// An upload fails after uploadTimeout, plus the time that its file takes at minUploadRate, in bytes per second.
	// The limit is short so that a node that cannot reach the bucket passes the assignment on while the histories still
	// contain the entries.
	uploadTimeout = 10 * time.Second
	minUploadRate = 256 << 10
	// uploadRetryPause is the time between two attempts to upload a file.
	uploadRetryPause = 2 * time.Second
	// drainTimeout is how long a recording may still find its last point and upload its spool after it was superseded.
	drainTimeout = time.Minute
	// chainCheckInterval is how often a recording checks that no other node has begun a newer chain.
	chainCheckInterval = time.Minute
)

// A recording is one uninterrupted capture on one node. One goroutine captures change files into the spool, another
// one uploads them in order, and a third one watches the map.
type recording struct {
	*Recorder
	target    Repository
	clusterID string
	schedule  partition.BackupSchedule
	spool     *spool
	hasStored atomic.Bool // an upload has succeeded
	isEnding  atomic.Bool // the recording is superseded, and its next point is its last
}

// run records the changes after start, and returns the reason why it has stopped. When the capture ends, the files
// that it has finished are still uploaded.
func (r *recording) run(ctx context.Context, start *Changes) error {
	uploading, stopAll := context.WithCancelCause(ctx)
	capturing, stopCapture := context.WithCancelCause(uploading)

	var workers sync.WaitGroup
	workers.Go(func() {
		stopCapture(r.capture(capturing, start))
		close(r.spool.finished)
	})
	workers.Go(func() { stopAll(r.supervise(uploading, stopCapture)) })
	stopAll(r.uploadAll(uploading))
	workers.Wait()

	r.spooledBytes.Set(0)
	return cmp.Or(r.spool.discard(), context.Cause(capturing))
}

func (r *recording) capture(ctx context.Context, start *Changes) error {
	encoder, err := NewChangeEncoder()
	if err != nil {
		return err
	}
	encoder.Begin(r.spool, r.target.Keys)

	options := capture.Options{Logger: r.log, BufferBytes: r.BufferBytes}
	if start.Points != nil {
		options.Previous = &capture.Result{ClusterID: r.clusterID, Points: start.Points}
	}
	return r.node.Follow(ctx, options, &changeFollower{recording: r, ctx: ctx, encoder: encoder, last: start.Cursor})
}

// supervise stops the capture once it is superseded. It returns when the spool must be given up.
func (r *recording) supervise(ctx context.Context, stopCapture context.CancelCauseFunc) error {
	neededAt := time.Now()
	for wait.Sleep(ctx, assignmentInterval) {
		r.spooledBytes.Set(float64(r.spool.bytes.Load()))
		m := r.node.Map()
		isNeeded := r.isNeeded(m)
		r.isEnding.Store(!isNeeded)
		switch {
		case r.spool.isCrowdingOutData():
			return errSpoolFull
		case m != nil && m.Settings.Backup.URL != r.schedule.URL:
			return errSuperseded // the old URL must not delay the new one
		case isNeeded:
			neededAt = time.Now()
		case time.Since(neededAt) >= drainTimeout:
			return errSuperseded
		case !storesChanges(m) || m.Closure.IsClosed:
			stopCapture(errSuperseded)
		default:
			// The capture ends with one more point. After restarts or moves, the replicas may no longer have the
			// entries that it has read, so the next recording could not continue without them.
		}
	}
	return context.Cause(ctx)
}

// isNeeded reports whether the capture must continue.
func (r *recording) isNeeded(m *partition.Map) bool {
	if m == nil || !m.Settings.Backup.IsContinuous() {
		return false
	}

	// While the bucket is unreachable, the assignment goes from node to node, but only this spool prevents a gap.
	bridgesOutage := m.Backups.Continuous.Failure != "" && r.hasStored.Load() && !m.Restore.IsRunning()
	current := m.Settings.Backup
	isUnchanged := current.ChangesEvery == r.schedule.ChangesEvery &&
		current.EncryptionKeyFile == r.schedule.EncryptionKeyFile
	return bridgesOutage || (r.isAssigned(m) && isUnchanged)
}

// uploadAll uploads the finished files in order, so that the chain in the bucket never has a hole.
func (r *recording) uploadAll(ctx context.Context) error {
	checkedAt := time.Now()
	for f := range r.spool.finished {
		if err := r.uploadWithRetries(ctx, f.ChangeFile); err != nil {
			return err
		}
		r.hasStored.Store(true)
		r.storedFlushes.Store(f.flushes)
		r.storedBytes.Add(float64(f.Size))
		r.report(r.schedule.URL, partition.ChangesReport{Chain: f.Chain, Newest: f.Time.UnixMilli()})
		if err := r.spool.remove(f.ChangeFile); err != nil {
			return err
		}

		if time.Since(checkedAt) >= chainCheckInterval {
			checkedAt = time.Now()
			if r.hasNewerChain(ctx, f.Cursor) {
				return errSuperseded
			}
		}
	}
	return nil
}

// hasNewerChain reports whether another node, perhaps one that was paused, is known to have begun a later chain. New
// base backups join that chain, so the change files must go there too.
func (r *recording) hasNewerChain(ctx context.Context, stored Cursor) bool {
	ctx, cancel := context.WithTimeout(ctx, uploadTimeout)
	defer cancel()
	newest, err := r.target.NewestChainSince(ctx, r.clusterID, stored)
	return err == nil && newest > stored.Chain
}

func (r *recording) uploadWithRetries(ctx context.Context, f ChangeFile) error {
	data, err := os.Open(r.spool.pathOf(f))
	if err != nil {
		return err
	}
	defer data.Close()

	for {
		err := r.upload(ctx, f, data)
		if err == nil || ctx.Err() != nil {
			return err
		}
		r.reportFailure(r.schedule.URL, err)
		wait.Sleep(ctx, uploadRetryPause)
	}
}

func (r *recording) upload(ctx context.Context, f ChangeFile, data *os.File) error {
	ctx, cancel := context.WithTimeout(ctx, uploadTimeout+time.Duration(f.Size/minUploadRate)*time.Second)
	defer cancel()

	// After an unmount, the upload would recreate its path below the empty mount point and fill the root disk. An
	// unmount during the upload would leave a hole in the chain.
	if err := r.target.checkMounted(ctx); err != nil {
		return err
	}
	if err := r.target.Bucket.Upload(ctx, f.Path(), data, f.Size); err != nil {
		return err
	}
	return r.target.checkMounted(ctx)
}
