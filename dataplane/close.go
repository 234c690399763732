package dataplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
)

// Close ends the node, and waits for all its goroutines. First it waits up to 2 s for HTTP requests
// to finish. The node stays in the map, and may start again.
func (n *DataNode) Close() error {
	n.closing.Do(func() { n.closeErr = n.close() })
	return n.closeErr
}

// close also closes a node whose start failed, so some parts may be missing. Each part closes
// before the parts that it uses.
func (n *DataNode) close() error {
	var errs []error
	note := func(part string, err error) {
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", part, err))
		}
	}
	if n.ready.Load() {
		n.cfg.Logger.Info("node closing", slog.String("node", string(n.cfg.NodeID)))
	}
	n.leaving.begun.Store(true) // fails /readyz, while requests are still served
	if n.gateway != nil {
		note("gateway", n.gateway.Close())
	}
	n.ready.Store(false)
	n.cancel()
	if c := n.cluster.client(); c != nil {
		note("coordinators", c.Close(context.Background()))
	}
	if n.snapshots.sender != nil {
		n.snapshots.sender.Wait()
	}
	if n.closeListener != nil {
		note("peer listener", n.closeListener())
	}
	if n.snapshots.receiver != nil {
		n.snapshots.receiver.Close()
	}
	if n.snapshots.compressor != nil {
		n.snapshots.compressor.Close()
	}
	close(n.stop)
	n.workers.Wait()
	if n.links != nil {
		n.links.Close()
	}
	if n.storage != nil {
		note("storage", n.storage.Close())
	}
	n.background.Wait()
	n.registry.Close()
	return errors.Join(errs...)
}
