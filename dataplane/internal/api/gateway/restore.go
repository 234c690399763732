package gateway

import (
	"errors"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// headerRestore marks the requests of a restore. Its value is the ID of the restore.
const headerRestore = "Holdfast-Restore"

var (
	restoring    = problemOf(request.ErrRestoring)
	notRestoring = unavailable.with("this node knows no running restore with the ID in " + headerRestore + ". Nothing was applied")
)

// servingMap is PlacedMap for a request for keys.
func (e *exchange) servingMap() (*partition.Map, *problem) {
	m, err := e.gateway.requests.PlacedMap()
	if err != nil {
		return nil, problemOf(err)
	}
	if p := e.checkRestore(m); p != nil {
		return nil, p
	}
	return m, nil
}

// checkRestore admits only the requests of a restore while it runs. At other times it rejects a restore's
// batches and lists.
func (e *exchange) checkRestore(m *partition.Map) *problem {
	switch id := e.r.Header.Get(headerRestore); {
	case id == "" && m.Restore.IsRunning():
		return restoring
	case id == "":
		return nil
	case !m.Restore.Admits(id):
		return notRestoring
	}
	return denied(e.session().Check(func(c *access.Caller) error { return c.CheckCapability(access.Admin) }))
}

// EndWatchesForRestore ends the open watches. Their clients must not see a part of a backup.
func (g *Gateway) EndWatchesForRestore() { g.watches.endOpen(endOf(restoring)) }

// splitResult completes a Remember. Its value has the ID of an Idempotency-Key, the fingerprint, and then the
// value that the replica takes.
func splitResult(op *replica.Operation) error {
	var i entry.Idempotency
	size := len(i.ID) + len(i.Fingerprint)
	if len(op.Value) <= size || op.TTL <= 0 || op.TTL > time.Duration(entry.IdempotencyRetention)*time.Millisecond {
		return errors.New("a remember needs a result from a backup, and a ttl of at most 10m")
	}
	copy(i.ID[:], op.Value)
	copy(i.Fingerprint[:], op.Value[len(i.ID):])
	op.Idempotency = &i
	op.Value = op.Value[size:]
	return nil
}
