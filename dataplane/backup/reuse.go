package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// findReusable returns the backup whose blocks the new one may reuse, or nil. That is the cluster's newest backup, provided
// that it uses the current key. findReusable fails if the keys match none of the backups, because a forgotten or wrong key
// must not produce a backup that is unencrypted or unreadable.
func (c *creation) findReusable(ctx context.Context, files map[string]File, clusterID string) (*Manifest, error) {
	for _, name := range backupNames(files) {
		m, err := c.open(ctx, files, name)
		if err != nil {
			continue // reuse only saves work, and checkKeys below reports wrong keys
		}
		isKnownVersion := m.Check() == nil
		if m.ClusterID != clusterID || !isKnownVersion {
			continue
		}
		if !bytes.Equal(m.key, c.writer.key) {
			return nil, nil // the key was rotated, and all blocks of a backup must use the key of its manifest
		}
		return m, nil
	}

	if err := c.checkKeys(ctx, files); err != nil {
		return nil, fmt.Errorf("encrypted and plain backups, or those of different key files, "+
			"need separate URLs: %w", err)
	}
	return nil, nil
}

// capture reads the cluster. Only then is it known which earlier blocks the backup reuses. If some of them are
// bad, a second capture continues the first one, and copies their partitions again.
func (c *creation) capture(ctx context.Context, o capture.Options) (*capture.Result, error) {
	write := func(p capture.Piece) error { return c.writer.add(ctx, p) }
	result, err := c.source.Capture(ctx, o, write)
	if err != nil {
		return nil, err
	}

	isBad, cause := c.verifyReused(ctx, len(result.Points))
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if cause == nil {
		return result, nil
	}
	if o.Logger != nil {
		o.Logger.Warn("earlier backups have unreadable blocks; copying their partitions again",
			slog.String("backup", c.options.Name), slog.Any("err", cause))
	}

	for id := range result.Points {
		if isBad[id] {
			result.Points[id] = capture.Point{} // without a previous state, the partition is copied in full
		}
	}
	o.Previous = result
	return c.source.Capture(ctx, o, write)
}

// verifyReused reads the blocks that the writer has kept of the earlier backup. It returns which partitions
// must be copied again, and the first reason.
func (c *creation) verifyReused(ctx context.Context, partitions int) ([]bool, error) {
	isBad := make([]bool, partitions)
	var isDown atomic.Bool // the bucket fails, and each further read could take minutes
	var group errgroup.Group
	group.SetLimit(parallelPartitions / 2) // reading holds each block in memory twice

	for id := range partition.ID(partitions) {
		group.Go(func() error {
			for _, b := range slices.Concat(c.writer.blocks[snapshotList(id)], c.writer.blocks[entryList(id)]) {
				if b.Object >= c.firstNew {
					continue // this backup has written the block
				}
				if isDown.Load() {
					isBad[id] = true
					return nil
				}
				if _, err := c.readBlock(ctx, c.writer.key, c.writer.objects[b.Object], b); err != nil {
					isBad[id] = true
					if !errors.Is(err, ErrCorrupt) {
						isDown.Store(true)
					}
					return err
				}
			}
			return nil
		})
	}
	cause := group.Wait()
	return isBad, cause
}
