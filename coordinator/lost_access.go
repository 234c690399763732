package coordinator

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/access"
)

// accessOffers has the access tables of the nodes while the coordinators have lost theirs: see
// state.Machine.HasLostAccess. Only the leader gets them.
type accessOffers struct {
	mu     sync.Mutex
	tables map[partition.NodeID]*access.Table
}

// maxOfferedVersion limits the versions of these tables. recover-map continues above the version that it brings back.
// Close to the highest valid one, it would write a snapshot that no coordinator can read.
const maxOfferedVersion = 1 << 61

// add notes the table that a node has, unless its version cannot be real.
func (o *accessOffers) add(node partition.NodeID, t *access.Table) {
	if t.Version > maxOfferedVersion {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.tables == nil || len(o.tables) >= maxClaims {
		o.tables = map[partition.NodeID]*access.Table{}
	}
	o.tables[node] = t
}

// choose returns the table that most of these nodes have, and their names. If several tables have as many, it
// returns the newest. One node with a stolen key does not win against two others.
func (o *accessOffers) choose(nodes []partition.NodeID) (t *access.Table, from []partition.NodeID) {
	o.mu.Lock()
	defer o.mu.Unlock()
	owners, tables := map[string][]partition.NodeID{}, map[string]*access.Table{}
	for _, id := range slices.Sorted(maps.Keys(o.tables)) {
		encoded, err := o.tables[id].Encode()
		if err == nil && slices.Contains(nodes, id) {
			owners[string(encoded)] = append(owners[string(encoded)], id)
			tables[string(encoded)] = o.tables[id]
		}
	}
	if len(tables) == 0 {
		return nil, nil
	}
	best := slices.MaxFunc(slices.Sorted(maps.Keys(tables)), func(a, b string) int {
		return cmp.Or(cmp.Compare(len(owners[a]), len(owners[b])), cmp.Compare(tables[a].Version, tables[b].Version))
	})
	return tables[best], owners[best]
}

// lacks reports whether one of these nodes has not sent its table.
func (o *accessOffers) lacks(nodes []string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.ContainsFunc(nodes, func(id string) bool { return o.tables[partition.NodeID(id)] == nil })
}

// waitForOffers waits until the nodes with a newer access table have sent it. A coordinator that has just become
// leader has none yet, and without one, recover-map would end all users and tokens. The wait is short, because a
// node with a stolen key may never send its table.
func (c *Coordinator) waitForOffers(ctx context.Context) {
	if !c.fsm.HasLostAccess() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, min(2*accessRetryInterval, lifecycle.TimeLeft(ctx, protocol.MaxRequestTimeout)/2))
	defer cancel()
	ticks := time.NewTicker(raftgroup.RetryInterval)
	defer ticks.Stop()
	for c.accessOffers.lacks(c.access.nodesWithNewer()) {
		select {
		case <-ticks.C:
		case <-ctx.Done():
			return
		}
	}
}

// chooseAccess returns the access table that recover-map brings back, and the nodes that have it. It is nil if the
// coordinators have not lost theirs.
func (c *Coordinator) chooseAccess(reported, lost []partition.NodeID) (*access.Table, []partition.NodeID) {
	if !c.fsm.HasLostAccess() {
		return nil, nil
	}
	return c.accessOffers.choose(slices.DeleteFunc(slices.Clone(reported), func(id partition.NodeID) bool { return slices.Contains(lost, id) }))
}
