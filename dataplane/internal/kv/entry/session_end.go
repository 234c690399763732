package entry

import (
	"encoding/binary"

	"github.com/holdfast-io/holdfast/partition"
)

// storeIDSize is the size of a store ID in the key of a Noop.
const storeIDSize = 8

// NewSessionEnd returns a Noop that deletes the results of all requests that a store has received (rule Q3). It
// requires cluster version 5.
func NewSessionEnd(origin partition.StoreID) *Entry {
	return &Entry{Kind: Noop, Key: binary.BigEndian.AppendUint64(nil, uint64(origin))}
}

// EndedSession returns the store of an entry from NewSessionEnd. ok is false for any other entry.
func (e *Entry) EndedSession() (origin partition.StoreID, ok bool) {
	if e.Kind != Noop || len(e.Key) != storeIDSize || e.ClusterVersion < partition.ClusterVersion5 {
		return partition.NoStore, false
	}
	return partition.StoreID(binary.BigEndian.Uint64(e.Key)), true
}
