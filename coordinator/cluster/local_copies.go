package cluster

import (
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/partition"
)

// localCopies tracks the partitions for which this process may hold data, and whether the application
// is currently using or deleting that data.
type localCopies struct {
	mu struct {
		sync.Mutex
		byID map[partition.ID]*localCopy
		// keepUpToVersion is the map version up to which no copy may be dropped. It is set when this node reports its
		// copies to coordinators that have gone back to an old map, because their next map may rely on the copies.
		keepUpToVersion uint64
	}
}

// localCopy is the application's data of one partition.
type localCopy struct {
	state copyState
	// epoch is the highest epoch that this process has accepted or stored a copy of. It need not be
	// durable, because the map that names the next incarnation will contain higher epochs.
	epoch partition.Epoch

	// A lineage is the ID of a partition's history, which changes when the partition is recovered with data loss.
	// lineage is the last one in which this node had a role, or noLineage if the copy is corrupt.
	lineage uint32
	// copiedLineage is the lineage of the data that came from a primary or from the store, or noLineage.
	copiedLineage uint32

	users     int  // the number of running Write functions, takeover hooks and copy hooks
	dropWaits bool // the hook of OnDrop must be called once users reaches zero
}

// noLineage is the lineage of data that does not exist, or that is corrupt.
const noLineage = 0

// copyState describes what the application holds of a partition. These are its transitions:
//
//	unknown          -> held        the copy is in the store, or the map gives this node a role
//	held, incomplete -> dropping    the drop hook begins
//	dropping         -> dropped     the hook has succeeded
//	dropping         -> incomplete  the hook has failed, or the node was given a role while it ran
//	dropped          -> incomplete  the map gives this node a role again
//	incomplete       -> held        a copy hook has succeeded
//
// A successful Protocol.Accept also makes the copy held, because the application then stores a write.
type copyState uint8

const (
	copyUnknown    copyState = iota // this process has had neither data nor a role
	copyHeld                        // the application may have data
	copyIncomplete                  // the drop hook was called, and there may be data left or new data
	copyDropping                    // the drop hook runs
	copyDropped                     // the drop hook has deleted everything
)

func (l *localCopies) init(stored []StoredReplica) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range stored {
		own := l.get(stored[i].Partition)
		own.state = copyHeld
		own.epoch = stored[i].Epoch
		own.lineage = stored[i].Lineage
		own.copiedLineage = stored[i].Lineage
	}
}

// get returns the record of a partition's copy, and creates it on first use. The caller holds mu.
func (l *localCopies) get(id partition.ID) *localCopy {
	own := l.mu.byID[id]
	if own == nil {
		if l.mu.byID == nil {
			l.mu.byID = make(map[partition.ID]*localCopy)
		}
		own = &localCopy{}
		l.mu.byID[id] = own
	}
	return own
}

// addRoles records the partitions in which the map gives this node a role. From now on, the
// application may have data of these partitions.
func (l *localCopies) addRoles(m *partition.Map, self partition.NodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for i := range m.Partitions {
		cur := &m.Partitions[i]
		if !cur.Contains(self) {
			continue
		}

		own := l.get(cur.ID)
		own.epoch = max(own.epoch, cur.Epoch)
		own.lineage = cur.Lineage
		switch own.state {
		case copyUnknown:
			own.state = copyHeld
		case copyDropped:
			own.state = copyIncomplete
		case copyHeld, copyIncomplete, copyDropping:
			// These states already allow for data.
		}
	}
}

// use must be called before an application function that uses a partition's data. It returns false
// if the drop hook is running. Otherwise it holds the drop hook off until Client.releaseCopy.
func (l *localCopies) use(id partition.ID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	own := l.get(id)
	if own.state == copyDropping {
		return false
	}
	own.users++
	return true
}

// useForCopy is like use, for a function that copies the partition from its primary.
func (l *localCopies) useForCopy(id partition.ID, lineage uint32) bool {
	if !l.use(id) {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.get(id).copiedLineage = lineage
	return true
}

// copiedLineage returns the lineage of the data that came from a primary or from the store, or noLineage.
func (l *localCopies) copiedLineage(id partition.ID) uint32 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.get(id).copiedLineage
}

// markHeld records that a copy hook has returned nil.
func (l *localCopies) markHeld(id partition.ID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.get(id).state = copyHeld
}

func (l *localCopies) isDropping(id partition.ID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.get(id).state == copyDropping
}

// keepUntilAfter forbids dropping any copy before a map with a version above the given one.
func (l *localCopies) keepUntilAfter(version uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.keepUpToVersion = version
}

// withoutDropped returns the reported replicas without those that the drop hook was called for.
func (l *localCopies) withoutDropped(reported []StoredReplica) []StoredReplica {
	l.mu.Lock()
	defer l.mu.Unlock()
	wasDropped := func(r StoredReplica) bool {
		state := l.get(r.Partition).state
		return state == copyIncomplete || state == copyDropping || state == copyDropped
	}
	return slices.DeleteFunc(slices.Clone(reported), wasDropped)
}

// releaseCopy ends a use of a partition's data: see localCopies.use.
func (c *Client) releaseCopy(id partition.ID) {
	if unblocksDrop := c.copies.release(id); unblocksDrop {
		c.redeliver() // the delivery calls the drop hook
	}
}

// release undoes one call of use. It reports whether that was the last use that the drop hook was waiting for.
func (l *localCopies) release(id partition.ID) (unblocksDrop bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	own := l.get(id)
	own.users--
	unblocksDrop = own.dropWaits && own.users == 0
	if unblocksDrop {
		own.dropWaits = false
	}
	return unblocksDrop
}
