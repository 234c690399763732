package entry

import (
	"github.com/holdfast-io/holdfast/partition"
)

// Record is one record of the WAL that a node's partitions share. Either Entry or Adopted is
// set.
type Record struct {
	Partition partition.ID
	Lineage   uint32 // the ID of the partition's history, which changes after a recovery with possible data loss
	// Entry replaces all entries of the partition's log from its sequence on.
	Entry *Entry
	// Adopted is the highest epoch that the replica has adopted, and Configuration is the
	// partition's configuration in that epoch.
	Adopted       partition.Epoch
	Configuration *partition.Configuration
	// Mark states whether the replica is known to be corrupt, from this record on. It is ignored if Entry is set.
	Mark partition.Mark
}
