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

var notRestoring = unavailable.withf("this node knows no running restore with the ID in %s. Nothing was applied",
	headerRestore)

// servingMap returns the newest map, unless its partitions are not placed yet or a restore blocks the request.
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

// checkRestore rejects ordinary requests while the map blocks them. It also rejects the requests of a restore unless
// that restore is the running one, and the caller is an administrator.
func (e *exchange) checkRestore(m *partition.Map) *problem {
	switch id := e.r.Header.Get(headerRestore); {
	case id == "" && m.BlocksClients():
		return problemOf(request.BlockedError(m))
	case id == "":
		return nil
	case !m.Restore.Admits(id):
		return notRestoring
	}

	// The request belongs to the running restore.
	return denied(e.session().Check(func(c *access.Caller) error { return c.CheckCapability(access.Admin) }))
}

// EndBlockedWatches ends the open watches, because the map blocks their clients. They must neither see a partially
// restored backup, nor keep waiting at a closed cluster.
func (g *Gateway) EndBlockedWatches(m *partition.Map) {
	g.watches.endOpen(endOf(problemOf(request.BlockedError(m))))
}

// unpackIdempotencyRecord splits the value of a Remember operation, with which a restore brings back an idempotency
// record. The value consists of an ID, a fingerprint, and the result for the replica to store.
func unpackIdempotencyRecord(op *replica.Operation) error {
	var record entry.Idempotency
	headerSize := len(record.ID) + len(record.Fingerprint)
	maxTTL := time.Duration(entry.IdempotencyRetention) * time.Millisecond
	if len(op.Value) <= headerSize || op.TTL <= 0 || op.TTL > maxTTL {
		return errors.New("a remember needs a result from a backup, and a ttl of at most 10m")
	}

	copy(record.ID[:], op.Value)
	copy(record.Fingerprint[:], op.Value[len(record.ID):])
	op.Idempotency = &record
	return op.SetBody(op.Value[headerSize:])
}
