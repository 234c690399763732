package executor

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// minUnsyncedBytes leaves room in the WAL's queue for the large writes of eight primaries, however small the inbox is.
const minUnsyncedBytes = 8 * maxLargeBytes

// admitMessage reports whether a message may be passed to its replica. Each primary limits only its own entries in
// flight, so the primaries of a large cluster could together fill the memory of a node with a slow disk. The protocol
// treats a dropped message as lost, and resends it. Small entries are allowed more room, so that one partition's
// catch-up does not interrupt the others.
func (e *Executor) admitMessage(m *replica.Message) bool {
	limit := max(e.InboxBytes, minUnsyncedBytes)
	unsynced := e.unsynced.Load()
	if len(m.Entries) == 0 || unsynced < limit {
		return true
	}

	bytes := 0
	for _, en := range m.Entries {
		bytes += en.Size()
	}
	return bytes < replica.LargeValue && unsynced < limit+e.InboxBytes
}

func recordBytes(records []entry.Record) (bytes int64) {
	for i := range records {
		if en := records[i].Entry; en != nil {
			bytes += int64(en.Size())
		}
	}
	return bytes
}
