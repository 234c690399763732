package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// metadata is the node's metadata as this process last set it.
type metadata struct {
	values   map[string]string
	revision uint64 // the number of SetMetadata calls
}

// metadataRetryInterval is the time between two attempts to change the metadata. The map usually shows
// the change a few milliseconds after the first.
const metadataRetryInterval = 500 * time.Millisecond

// SetMetadata replaces the metadata of this node. It returns once the map of this client shows
// the change. The last of several concurrent calls wins.
//
// While the coordinators cannot be reached or their map is frozen, SetMetadata retries until
// ctx is done. In that case the change may still take effect later. The error wraps ctx's error, or
// ErrFenced.
func (c *Client) SetMetadata(ctx context.Context, values map[string]string) error {
	if c.config.isFollower {
		return errors.New("set the metadata: a follower of the map is not a node")
	}
	if err := partition.ValidateMetadata(values); err != nil {
		return err
	}

	next := c.replaceMetadata(maps.Clone(values))
	for {
		changed := c.maps.Changed()
		if n, _ := c.Map().Node(c.config.NodeID); c.isSelf(n) && n.MetadataRevision >= next.revision {
			return nil
		}
		if err := c.Fenced(); err != nil {
			return fmt.Errorf("set the metadata: %w", err)
		}

		sendErr := c.sendMetadata(ctx, next)
		select {
		case <-changed:
		case <-time.After(metadataRetryInterval):
		case <-ctx.Done():
			return fmt.Errorf("set the metadata: %w", errors.Join(ctx.Err(), sendErr, c.Status().ConnectErrors()))
		case <-c.ctx.Done():
			return fmt.Errorf("set the metadata: %w", errClosed)
		}
	}
}

// replaceMetadata stores new metadata, which later registrations contain too.
func (c *Client) replaceMetadata(values map[string]string) *metadata {
	for {
		last := c.metadata.Load()
		next := &metadata{values: values, revision: last.revision + 1}
		if c.metadata.CompareAndSwap(last, next) {
			return next
		}
	}
}

// sendMetadata makes one attempt to change the metadata in the map.
func (c *Client) sendMetadata(ctx context.Context, next *metadata) error {
	reply, err := c.maps.Call(ctx, protocol.SetMetadataRequest{
		Sender:   c.incarnation(),
		Metadata: next.values,
		Revision: next.revision,
	})
	if err != nil {
		return err
	}
	if reply.Code != protocol.OK {
		return errors.New(reply.Text)
	}
	return nil
}
