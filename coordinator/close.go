package coordinator

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
)

// Close stops the coordinator, and returns when its ports and its data directory are free. A leader
// first hands leadership over. Close may be called repeatedly and concurrently.
//
// If ctx ends first, Close returns its error and says what it waited for. The coordinator then goes on
// stopping. Its directory stays locked while a write may still reach it: until the disk responds, or
// the process exits.
func (c *Coordinator) Close(ctx context.Context) error {
	c.scope.Stop(ctx, nil)
	hasStopped, err := c.scope.Wait(ctx)
	if !hasStopped {
		err = c.stillInUse(c.waitedFor(ctx.Err()))
	}
	if err != nil {
		return fmt.Errorf("close coordinator %s: %w", c.config.ID, err)
	}
	return nil
}

// waitedFor adds to the end of a context which steps have not ended.
func (c *Coordinator) waitedFor(err error) error {
	if steps := c.waitingFor(); steps != "" {
		return fmt.Errorf("%w while waiting for: %s", err, steps)
	}
	return err
}

// stillInUse adds to an error that the coordinator has not ended.
func (c *Coordinator) stillInUse(err error) error {
	return fmt.Errorf("%w. The data directory %s stays in use until the disk responds, or the process exits", err, c.config.DataDir)
}

// waitingFor names what a start or an end is waiting for, or returns "".
func (c *Coordinator) waitingFor() string {
	if waiting := c.member.DiskWait(); waiting > 0 {
		return fmt.Sprintf("write Raft's log (%v)", waiting.Round(time.Millisecond))
	}
	return c.scope.PendingSteps()
}

// Done returns a channel that is closed when the coordinator stops, after Close or because of a
// failure. Then call Close to wait until its ports and its directory are free.
func (c *Coordinator) Done() <-chan struct{} { return c.scope.Context().Done() }

// Err returns why the coordinator stopped by itself, or nil.
func (c *Coordinator) Err() error { return c.scope.Err() }

// shutDown closes the ports, and waits until nothing uses the data directory. Then it unlocks the
// directory. A leader that has not failed first hands leadership over, until ctx ends.
func (c *Coordinator) shutDown(ctx context.Context) error {
	if c.Err() == nil {
		c.member.TransferLeadership(ctx)
	}
	c.scope.Cancel()
	c.metrics.Unregister()
	err := c.scope.CloseAndWait()
	return errors.Join(err, c.member.UnlockDir())
}

// ErrDataDirEmptied means that a coordinator was a member of the group and now has an empty data
// directory. It must not vote, because it no longer knows what it has acknowledged.
var ErrDataDirEmptied = raftgroup.ErrDataDirEmptied

// RestoredDir is the result of MarkRestored: the coordinator's ID, its ClusterID, and the Last entry of
// Raft's log in the backup.
type RestoredDir = raftgroup.RestoredDir

// MarkRestored marks a coordinator's data directory as restored from a backup. When the coordinator
// starts, the group freezes the map before it changes anything, and waits for recover-map. No process
// may use the directory meanwhile. A marked directory can be marked again.
func MarkRestored(dir string) (RestoredDir, error) { return raftgroup.MarkRestored(dir) }
