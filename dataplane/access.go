package dataplane

import (
	"errors"
	"log/slog"
	"time"

	"github.com/holdfast-io/holdfast/transport/access"
)

// loadAccessTable reads the access table from the data directory. So the node judges requests before it
// reaches a coordinator, and also if it reaches none. Without a valid table it waits for one.
func (n *DataNode) loadAccessTable() {
	encoded, err := n.storage.AccessTable()
	if encoded == nil && err == nil {
		return
	}
	var t *access.Table
	if err == nil {
		t, err = access.Decode(encoded)
	}
	if err != nil {
		n.cfg.Logger.Error("stored users and tokens cannot be read; clients get 503 until a coordinator sends them", slog.Any("err", err))
		return
	}
	n.accessTable = t
}

// setAccessTable judges requests with a newer table, and stores it.
func (n *DataNode) setAccessTable(t *access.Table) error {
	n.gateway.SetAccessTable(t) // first, so that a full disk does not keep a revoked token alive
	encoded, err := t.Encode()
	return errors.Join(err, n.storage.SaveAccessTable(encoded))
}

// confirmAccessTable confirms the table while the node has contact with coordinators that have a leader.
// They send each change at once.
func (n *DataNode) confirmAccessTable() {
	ticks := time.NewTicker(time.Second)
	defer ticks.Stop()
	for {
		if status := n.coordinatorStatus(); status.Leader != "" {
			n.gateway.ConfirmAccessTable(status.LeaderAt)
		}
		select {
		case <-ticks.C:
		case <-n.ctx.Done():
			return
		}
	}
}
