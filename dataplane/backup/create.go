package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Source is the cluster that is backed up.
type Source interface {
	// Describe returns the current state of the cluster.
	Describe(ctx context.Context) (Cluster, error)
	// Capture reads all partitions at one point in time, as capture.Run does, and passes their data to write.
	Capture(ctx context.Context, o capture.Options, write func(capture.Piece) error) (*capture.Result, error)
}

// Cluster is what a backup must know of a cluster, besides its partitions.
type Cluster struct {
	ID             string
	ClusterVersion partition.ClusterVersion
	Restore        partition.Restore
	RBACPolicy     access.Policy
	Settings       partition.Settings
}

// Options are the settings of one backup. Only Name is required.
type Options struct {
	Name        string
	Rate        int64 // the rate limit for copying, in bytes per second; 0 means no limit
	IsFull      bool  // unchanged partitions are copied too
	IsPartial   bool  // unavailable partitions are skipped
	IsScheduled bool
	IsBase      bool // the backup joins the cluster's newest chain of change files
	IsEarly     bool // see Summary
	BufferBytes int  // see capture.Options; it also scales the buffers for blocks and objects
	Logger      *slog.Logger

	recent Cursor // if it is set, a base backup searches for its chain from this point on
}

const (
	// cleanupTimeout limits the removal of what a failed backup has stored.
	cleanupTimeout = 10 * time.Second
	// cleanupGrace limits that removal after the context is done, because a node's shutdown waits for it.
	cleanupGrace = 2 * time.Second
)

// Create makes a backup. The manifest is stored last, so a backup is complete or does not exist. After an error,
// Create tries to remove what it has stored. A later deletion removes the rest, because Create begins by storing a
// claim, a file that marks the backup's objects as garbage unless a manifest refers to them.
func (r Repository) Create(ctx context.Context, source Source, o Options) (*Manifest, error) {
	s := defaultSizes
	if o.IsScheduled {
		s.object = scheduledObjectBytes
	}
	scale := (&capture.Options{BufferBytes: o.BufferBytes}).Scale
	s.object = scale(s.object)
	s.buffered = scale(s.buffered)
	s.manifest = r.manifestLimit()
	return r.create(ctx, source, o, s)
}

// create is like Create, with explicit sizes of objects and buffers.
func (r Repository) create(ctx context.Context, source Source, o Options, s sizes) (m *Manifest, err error) {
	if err := CheckName(o.Name); err != nil {
		return nil, err
	}

	encoder, err := newCompressor()
	if err != nil {
		return nil, err
	}
	c := creation{Repository: r, source: source, options: o}
	c.writer = writer{
		bucket:  r.Bucket,
		key:     r.Keys.current(),
		id:      o.Name + "-" + randomSuffix(),
		sizes:   s,
		encoder: encoder,
		blocks:  map[list][]Block{},
		buffers: map[list][]byte{},
	}

	// The pending file announces this backup to other processes. As long as it is renewed, no deletion removes objects
	// that the backup may need.
	c.renewedAt.Store(time.Now().UnixNano())
	if err := r.Bucket.Put(ctx, c.pendingPath(), nil); err != nil {
		return nil, fmt.Errorf("announce the backup: %w", err)
	}

	running, stop := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for wait.Sleep(running, pendingInterval) {
			c.renewPending(ctx)
		}
	})

	m, err = c.run(running)
	if errors.Is(err, errManifestSize) && r.manifestLimit() < maxManifestBytes {
		err = errManifestMemory // the manifest has exceeded this node's limit, which is below that of the format
	}
	stop()
	renewing.Wait()
	_ = c.writer.wait() // a Put can still be running only if run has failed

	c.cleanUp(ctx, m)
	return m, err
}

// creation is the state of one Create.
type creation struct {
	Repository
	source        Source
	options       Options
	writer        writer
	firstNew      int  // the writer's objects before this index are reused from an earlier backup
	mayBeComplete bool // the manifest may be stored, so the objects must stay

	// renewedAt is when the pending file was last renewed before it lapsed, in Unix nanoseconds. It uses the wall
	// clock, which keeps running while the machine is suspended.
	renewedAt atomic.Int64
}

// pendingPath is the empty file that shows other processes that this backup is being made.
func (c *creation) pendingPath() string { return backupsDir + c.writer.id + pendingSuffix }

func (c *creation) renewPending(ctx context.Context) {
	began := time.Now()
	if err := c.Bucket.Put(ctx, c.pendingPath(), nil); err != nil {
		if c.options.Logger != nil && ctx.Err() == nil {
			c.options.Logger.Warn("pending file of the backup not renewed; the backup fails if that lasts for 10m",
				slog.String("backup", c.options.Name), slog.Any("err", err))
		}
		return
	}
	if !c.hasLapsed() { // a lapse is final, because a deletion may have begun during it
		c.renewedAt.Store(began.UnixNano())
	}
}

// cleanUp removes the files that are no longer needed, even if ctx is done. m is nil after a failure.
func (c *creation) cleanUp(ctx context.Context, m *Manifest) {
	cleaning, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	stopWatching := context.AfterFunc(ctx, func() { time.AfterFunc(cleanupGrace, cancel) })
	defer stopWatching()

	isOutcomeKnown := m != nil || !c.mayBeComplete
	if isOutcomeKnown {
		c.removeUnused(cleaning, m)
	}
	_ = c.Bucket.Delete(cleaning, c.pendingPath()) // otherwise the file expires after pendingTimeout
}

// removeUnused removes the new objects that the manifest does not name, and then the claim. m is nil after a failure.
// If a removal fails, the claim stays for the next deletion.
func (c *creation) removeUnused(ctx context.Context, m *Manifest) {
	unused := map[Object]bool{}
	for _, o := range c.writer.objects[c.firstNew:] {
		unused[o] = true
	}
	if m != nil {
		for _, o := range m.Objects {
			delete(unused, o)
		}
	}

	for o := range unused {
		if c.Bucket.Delete(ctx, o.path()) != nil {
			return
		}
	}
	_ = c.Bucket.Delete(ctx, claimPath(c.writer.id)) // a claim without garbage is harmless
}

// hasLapsed reports whether the pending file has ever been so old that a deletion may ignore it.
func (c *creation) hasLapsed() bool {
	return time.Since(time.Unix(0, c.renewedAt.Load())) >= pendingTimeout
}

// run claims the backup's objects, copies the cluster's data into them, and stores the manifest.
func (c *creation) run(ctx context.Context) (*Manifest, error) {
	cluster, err := c.describe(ctx)
	if err != nil {
		return nil, err
	}
	files, err := c.checkNameIsFree(ctx)
	if err != nil {
		return nil, err
	}

	own := &claim{ClusterID: cluster.ID, Name: c.options.Name, ID: c.writer.id}
	if err := own.store(ctx, c.Bucket); err != nil {
		return nil, fmt.Errorf("claim the backup's objects: %w", err)
	}

	o := capture.Options{
		Rate:        c.options.Rate,
		IsPartial:   c.options.IsPartial,
		Logger:      c.options.Logger,
		BufferBytes: c.options.BufferBytes,
	}
	earlier, err := c.findReusable(ctx, files, cluster.ID)
	if err != nil {
		return nil, err
	}
	if earlier != nil && !c.options.IsFull {
		if o.Previous, err = c.continueFrom(ctx, earlier); err != nil {
			return nil, err
		}
	}

	result, err := c.capture(ctx, o)
	if err != nil {
		return nil, err
	}

	if cluster, err = c.describeAfterCapture(ctx, cluster.Restore); err != nil {
		return nil, err
	}

	if err := c.writer.flush(ctx); err != nil {
		return nil, fmt.Errorf("store the last objects: %w", err)
	}
	m := c.manifest(&cluster, result)
	if c.options.IsBase {
		// The chain is looked up only now, because a new one may have begun during the copy.
		if err := c.joinChain(ctx, m, c.options.recent); err != nil {
			return nil, fmt.Errorf("find the chain of change files: %w", err)
		}
	}
	if err := c.commit(ctx, m); err != nil {
		return nil, err
	}
	return m, nil
}

// describe returns the state of the cluster. It fails while a restore is running.
func (c *creation) describe(ctx context.Context) (Cluster, error) {
	cluster, err := c.source.Describe(ctx)
	if err != nil {
		return cluster, err
	}
	if cluster.Restore.IsRunning() {
		return cluster, fmt.Errorf("the cluster contains only some of its keys, "+
			"because the restore of backup %s is not complete", cluster.Restore.Backup)
	}
	return cluster, nil
}

// describeAfterCapture returns the state of the cluster again, because its cluster version may have been raised during
// the capture. It fails if a restore has run meanwhile, or if this binary does not know the cluster version.
func (c *creation) describeAfterCapture(ctx context.Context, restoreBefore partition.Restore) (Cluster, error) {
	cluster, err := c.describe(ctx)
	if err != nil {
		return Cluster{}, err
	}
	if cluster.Restore != restoreBefore {
		return Cluster{}, fmt.Errorf("backup %s was restored into the cluster meanwhile; retry the command",
			cluster.Restore.Backup)
	}

	// The version is checked only now, because a node that rejects the capture gives the better error: it also names
	// the release that is required.
	return cluster, cluster.ClusterVersion.Mark().Check()
}

// checkNameIsFree returns the listing of backupsDir, or ErrExists if the backup's name is taken.
func (c *creation) checkNameIsFree(ctx context.Context) (map[string]File, error) {
	files, err := c.Bucket.List(ctx, backupsDir)
	if err != nil {
		return nil, fmt.Errorf("list the backups: %w", err)
	}
	if _, exists := files[manifestPath(c.options.Name)]; exists {
		return nil, fmt.Errorf("%s: %w", c.options.Name, ErrExists)
	}
	return files, nil
}

// continueFrom hands the blocks of an earlier backup to the writer, and returns the state of each partition in that
// backup. It leaves out any partition with a block in an object that is missing or less than half in use, so that a
// few unchanged partitions cannot keep many old objects alive.
func (c *creation) continueFrom(ctx context.Context, earlier *Manifest) (*capture.Result, error) {
	stored, err := c.Bucket.List(ctx, objectsDir)
	if err != nil {
		return nil, fmt.Errorf("list the reusable objects: %w", err)
	}

	used := earlier.usedBytes()
	isUnfit := func(b Block) bool {
		o := earlier.Objects[b.Object]
		isMissing := stored[o.path()].Size != o.Size
		isMostlyUnused := 2*used[b.Object] < o.Size
		return isMissing || isMostlyUnused
	}

	previous := &capture.Result{
		ClusterID: earlier.ClusterID,
		Time:      earlier.Time,
		Points:    make([]capture.Point, len(earlier.Partitions)),
	}
	for id, p := range earlier.Partitions {
		if !slices.ContainsFunc(p.blocks(), isUnfit) {
			previous.Points[id] = p.point()
			c.writer.blocks[snapshotList(partition.ID(id))] = p.Snapshot
			c.writer.blocks[entryList(partition.ID(id))] = p.Entries
		}
	}

	c.writer.objects = earlier.Objects
	c.firstNew = len(earlier.Objects)
	return previous, nil
}

// manifest builds the manifest from the result of the capture and the blocks that the writer has stored.
func (c *creation) manifest(cluster *Cluster, result *capture.Result) *Manifest {
	m := &Manifest{
		Summary: Summary{
			ClusterVersionMark: cluster.ClusterVersion.Mark(),
			Name:               c.options.Name,
			ID:                 c.writer.id,
			ClusterID:          result.ClusterID,
			Time:               result.Time.UTC().Truncate(time.Millisecond),
			IsScheduled:        c.options.IsScheduled,
			IsEarly:            c.options.IsEarly,
		},
		RBACPolicy:      cluster.RBACPolicy,
		Objects:         c.writer.objects,
		Decisions:       result.Decisions,
		IsTimeConfirmed: result.IsTimeConfirmed && cluster.ClusterVersion >= ConfirmedTimeVersion,
		key:             c.writer.key,
		Settings: Settings{
			ReplicationFactor: cluster.Settings.ReplicationFactor,
			MinInSync:         cluster.Settings.MinInSync,
		},
	}

	for id, at := range result.Points {
		m.Partitions = append(m.Partitions, Partition{
			Lineage:  at.Lineage,
			Sequence: at.Position.Sequence,
			Epoch:    at.Position.Epoch,
			Hash:     at.Hash,
			Now:      at.Now,
			Snapshot: c.writer.blocks[snapshotList(partition.ID(id))],
			Entries:  c.writer.blocks[entryList(partition.ID(id))],
		})
	}

	m.Missing = result.Skipped
	for _, id := range m.Missing {
		m.Partitions[id] = Partition{}
	}
	m.dropUnusedObjects(c.firstNew)
	return m
}

// commit stores the manifest after checking that the bucket contains all its objects.
func (c *creation) commit(ctx context.Context, m *Manifest) error {
	stored, err := c.Bucket.List(ctx, objectsDir)
	if err != nil {
		return fmt.Errorf("check the stored objects: %w", err)
	}
	for _, o := range m.Objects {
		if size := stored[o.path()].Size; size != o.Size {
			return fmt.Errorf("%s has %d bytes, want %d: it was deleted or changed while the backup was made",
				o.path(), size, o.Size)
		}
	}

	data, errEncode := c.encodeAndSeal(m)
	_, errName := c.checkNameIsFree(ctx) // another process may have taken the name meanwhile
	if err := errors.Join(errEncode, errName); err != nil {
		return err
	}
	if c.hasLapsed() {
		return fmt.Errorf("the backup was paused, or could not write to its repository, for %v, "+
			"so a deletion may be removing its objects", pendingTimeout)
	}

	c.mayBeComplete = true // this precedes the Put, which may store the file even if it returns an error
	if err := c.Bucket.Put(ctx, manifestPath(m.Name), data); err != nil {
		return fmt.Errorf("%w; the manifest may be stored, so the data stays: "+
			"holdfast backup delete URL removes it unless a backup needs it", err)
	}
	return nil
}

// encodeAndSeal returns the content of the manifest's file.
func (c *creation) encodeAndSeal(m *Manifest) ([]byte, error) {
	data, err := m.encode(c.writer.sizes.manifest)
	if err != nil {
		return nil, err
	}
	return m.key.sealManifest(m.Name, data)
}
