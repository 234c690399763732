package state

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// A restart may lose unsynced entries, so nothing that an earlier incarnation said may count afterwards. An accepted
// registration therefore raises the epoch of every partition that lists the node, in the same map (rule W4). A replica
// that is missing, or was on another store, becomes a learner, because as a primary it would overwrite intact copies.
//
// If the node registers from another address, its directory may be an old copy while the earlier process is still
// running. Its replicas then become learners wherever another live node is in sync. If the node holds the only current
// replica of a partition, an operator must approve the directory.

// unspecifiedWeight in a registration means that a known node keeps its weight, and a new one gets the default.
const unspecifiedWeight = 0

// registerNode puts a node's new incarnation into the map. While the map is frozen, it only
// records what the node reports.
func (t *txn) registerNode(c RegisterNode) Result {
	n := c.Node
	n.Weight = cmp.Or(n.Weight, partition.DefaultWeight)
	n.Services = maps.Clone(n.Services)
	n.Metadata = maps.Clone(n.Metadata)
	n.Membership = partition.Active

	if err := t.checkMayJoin(&n, &c); err != nil {
		return Result{Err: err}
	}

	// A mismatch of incarnations is not rejected yet, because it may prove that the map is the one that is old.
	incarnationErr := t.checkIncarnation(&c)
	mapIsOld := t.bookkeeping.Frozen.IsFrozen() || t.showsForeignHistory(&c) || errors.Is(incarnationErr, ErrMapFrozen)
	if mapIsOld {
		return t.registerWhileFrozen(n, &c, incarnationErr)
	}

	known, exists := t.old.Node(n.ID)
	if isInMap(t.old, &n) {
		// The registration is a retry.
		t.bookkeeping.forgetUnsettled(n.ID, n.Store)
		t.addMachine(known, n.Machine)
		return Result{}
	}
	if t.old.Settings.Ephemeral {
		if err := t.checkEphemeral(known, &c); err != nil {
			return Result{Err: err}
		}
	}

	if exists {
		// The operator's settings survive a restart.
		n.Membership = membershipOnReturn(known.Membership)
		if c.Node.Weight == unspecifiedWeight {
			n.Weight = known.Weight
		}
	}

	if incarnationErr != nil {
		return t.rejectRegistration(&c, incarnationErr)
	}
	if err := t.checkRegistration(&n, known, &c); err != nil {
		return t.rejectRegistration(&c, err)
	}
	return Result{Partitions: t.acceptRegistration(n, known, &c)}
}

// checkMayJoin makes the checks that do not depend on the node's earlier incarnations.
func (t *txn) checkMayJoin(n *partition.Node, c *RegisterNode) error {
	if n.ID == "" || n.Store == partition.NoStore || n.IncarnationNumber == 0 {
		return fmt.Errorf("%w: node ID %q, store %v and incarnation %d must be set",
			ErrInvalid, n.ID, n.Store, n.IncarnationNumber)
	}
	if err := t.checkClusterVersion(n); err != nil {
		return err
	}
	if slices.ContainsFunc(t.bookkeeping.RemovedStores, func(r partition.Replica) bool { return r.Store == n.Store }) {
		return fmt.Errorf("%w; to add it again, start it with an empty data directory"+keepOldDirectory,
			ErrStoreRemoved)
	}

	if t.bookkeeping.Frozen.IsFrozen() {
		return nil // the stores and addresses in a frozen map may be outdated
	}
	return t.checkNotTaken(n, c)
}

// rejectRegistration returns the result for err. It remembers the incarnation if an operator could approve it.
func (t *txn) rejectRegistration(c *RegisterNode, err error) Result {
	r := Result{Err: err}
	switch {
	case errors.Is(err, ErrConflictingIncarnations):
		r.HighestIncarnation = t.addUnsettled(c, historiesConflict)
	case errors.Is(err, ErrOnlyReplica):
		t.addUnsettled(c, addressHasChanged)
	}
	return r
}

// membershipOnReturn returns the membership of a node that registers again. A replaced node becomes active, and any
// other node keeps its membership.
func membershipOnReturn(before partition.Membership) partition.Membership {
	if before == partition.Replaced {
		return partition.Active
	}
	return before
}

// addMachine records the machine of an incarnation that registered before cluster version 3, when log entries did
// not include the machine.
func (t *txn) addMachine(known *partition.Node, machine string) {
	if known.Machine == "" && machine != "" {
		next := *known
		next.Machine = machine
		t.setNode(next)
	}
}

// acceptRegistration puts the incarnation into the map, and changes the partitions that list the
// node. It returns those whose replica is lost. known is nil for a new node.
func (t *txn) acceptRegistration(n partition.Node, known *partition.Node, c *RegisterNode) []PartitionResult {
	exists := known != nil
	update := &nodeUpdate{
		txn:            t,
		node:           n,
		liveNodes:      c.LiveNodes,
		replicas:       make(map[partition.ID]partition.StoredReplica, len(c.Replicas)),
		previousMayRun: exists && c.SilentIncarnation == known.Incarnation(),
	}
	for _, replica := range c.Replicas {
		update.replicas[replica.Partition] = replica
	}

	t.bookkeeping.forgetUnsettled(n.ID, allStores)

	n.Trial = t.nextTrialCount(known, c)
	t.setNode(n)

	lostDisk := exists && known.Store != n.Store
	if lostDisk {
		t.bookkeeping.retireStore(known)
		update.replaceStore()
		update.addEmptyLearners()
		return update.lostReplicas
	}

	update.restartReplicas()
	update.addEmptyLearners()
	if exists && known.Membership == partition.Replaced {
		t.cancelMovesFrom(n.ID) // the node returned before all its replicas were moved
	}
	return update.lostReplicas
}

// nextTrialCount returns the Node.Trial of a registering node, which counts its registrations and exists only to test
// upgrades. known is nil for a new node.
func (t *txn) nextTrialCount(known *partition.Node, c *RegisterNode) uint64 {
	switch {
	case !t.old.ClusterVersion.IsTrial() || !c.Trial:
		return 0
	case known == nil:
		return 1
	}
	return known.Trial + 1
}

// checkNotTaken rejects a node that uses the store of another node, or the address of another live node.
func (t *txn) checkNotTaken(n *partition.Node, c *RegisterNode) error {
	for i := range t.old.Nodes {
		o := &t.old.Nodes[i]
		if o.ID == n.ID {
			continue
		}
		if o.Store == n.Store {
			return fmt.Errorf("%w: %q has store %v", ErrStoreTaken, o.ID, n.Store)
		}
		if o.PeerAddr != "" && o.PeerAddr == n.PeerAddr && slices.Contains(c.LiveNodes, o.ID) {
			return fmt.Errorf("%w: %q has %s", ErrAddressTaken, o.ID, n.PeerAddr)
		}
	}
	return nil
}

// checkRegistration decides whether the incarnation may replace the one in the map. known is nil
// for a new node.
func (t *txn) checkRegistration(n, known *partition.Node, c *RegisterNode) error {
	switch {
	case known == nil:
		return nil
	case c.SilentIncarnation.IsZero() && n.SameAddress(known):
		return nil // the earlier process has exited
	case known.Store != n.Store && !n.SameAddress(known):
		return fmt.Errorf("%w: store %v at %s, not %v at %s. "+
			"If this node replaces a machine that is permanently gone with its disk: "+
			"holdfast remove %s --lost, then start it again. "+
			"Otherwise start it at its known address, or with another node ID",
			ErrNodeIDTaken, known.Store, known.Address(), n.Store, n.Address(), n.ID)
	case c.SilentIncarnation != known.Incarnation():
		return fmt.Errorf("%w: incarnation %v at %s", ErrPreviousMayRun, known.Incarnation(), known.Address())
	case known.Store != n.Store:
		return nil // the disk was lost
	}

	// The earlier process is merely silent, so this directory may be an old copy of the one that it uses.
	if id, only := t.findOnlyReplica(n.ID, c.LiveNodes); only && !t.isApproved(c) {
		return fmt.Errorf("%w: %v. Start the node at its known address, %s. "+
			"Or, if the process there is permanently stopped, and this is its data directory and not a copy: "+
			"holdfast recover node %s",
			ErrOnlyReplica, id, known.Address(), n.ID)
	}
	return nil
}

// nodeUpdate changes all partitions that list a node when that node registers or is removed.
type nodeUpdate struct {
	*txn
	node      partition.Node
	replicas  map[partition.ID]partition.StoredReplica // the replicas that the node reports
	liveNodes []partition.NodeID
	// previousMayRun means that the earlier incarnation was only found silent, so it may still be running.
	previousMayRun bool

	// lostReplicas is the result of restartReplicas: the replicas that the map relied on, but that the node has lost.
	lostReplicas []PartitionResult
}

// isOtherLiveNode reports whether the node may become primary in place of the updated one.
func (u *nodeUpdate) isOtherLiveNode(id partition.NodeID) bool {
	return id != u.node.ID && slices.Contains(u.liveNodes, id)
}

// replaceStore makes the node a learner of all its partitions, on its new store.
func (u *nodeUpdate) replaceStore() { u.loseReplicas(u.node.Store) }

// removeStore removes the node from all its partitions.
func (u *nodeUpdate) removeStore() { u.loseReplicas(partition.NoStore) }

// loseReplicas treats all replicas of the node as lost. They become learners on newStore, unless it is NoStore.
func (u *nodeUpdate) loseReplicas(newStore partition.StoreID) {
	for i := range u.old.Partitions {
		cur := &u.old.Partitions[i]
		if !cur.Contains(u.node.ID) {
			continue
		}
		if next, returned := u.readmitStore(cur); returned {
			u.setPartition(next)
			continue
		}

		next := u.withPrimary(loseReplica(cur, u.node.ID, newStore))
		if hasNoReplica(&next) && !u.old.Settings.Ephemeral {
			next.Learners = u.emptyLearner(next.ID)
		}
		u.setPartition(next)
	}
}

// restartReplicas raises the epoch of all partitions that list the node.
func (u *nodeUpdate) restartReplicas() {
	for i := range u.old.Partitions {
		cur := &u.old.Partitions[i]
		if !cur.Contains(u.node.ID) {
			continue
		}
		u.setPartition(u.restartReplica(cur))
	}
}

// restartReplica returns the partition's next configuration after a restart of the node. If the map relies on the
// replica, it also records the outcome: a usable one marks the partition as adopted, and a lost one joins lostReplicas.
func (u *nodeUpdate) restartReplica(cur *partition.Configuration) partition.Configuration {
	if next, returned := u.readmitStore(cur); returned {
		return next
	}

	replica, reported := u.replicas[cur.ID]
	self := partition.Replica{Node: u.node.ID, Store: u.node.Store}
	usable := reported && !replica.IsLost() && u.bookkeeping.continuesLineage(cur, self, &replica)
	isReliedOn := isInSyncOrEligible(cur, u.node.ID)
	switch {
	case isReliedOn && usable:
		u.bookkeeping.markAdopted(cur.ID)
	case isReliedOn && (reported || !u.bookkeeping.mayLackReplica(cur.ID, u.node.ID, u.node.Store)):
		// The replica is unusable, or it is missing although the node must have written it.
		err := fmt.Errorf("register node %q, %v: %w, or a corrupt one, "+
			"where the map has it in sync or eligible: it is copied again", u.node.ID, cur.ID, ErrNoReplica)
		u.lostReplicas = append(u.lostReplicas, PartitionResult{Partition: cur.ID, Err: err})
		return u.withPrimary(loseReplica(cur, u.node.ID, u.node.Store))
	}

	// The directory may be an old copy, so the replica must catch up from another one before it counts again.
	if u.previousMayRun && isReliedOn && u.hasLiveInSync(cur) {
		return u.withPrimary(u.demote(cur))
	}
	return u.keepReplica(cur)
}

// keepReplica returns the partition's next configuration with the restarted replica in its place. Another live node
// takes over as primary if possible, because it can serve sooner.
func (u *nodeUpdate) keepReplica(cur *partition.Configuration) partition.Configuration {
	next := *cur
	next.Epoch++
	if next.Primary == u.node.ID {
		if successor := u.fewestPrimaries(next.Replicas, u.isOtherLiveNode); successor != "" {
			next.Primary = successor
		}
	}
	return next
}

// demote returns the partition's next configuration with the node as a learner that is not eligible.
func (u *nodeUpdate) demote(cur *partition.Configuration) partition.Configuration {
	self := []partition.Replica{{Node: u.node.ID, Store: u.node.Store}}
	next := *cur
	next.Epoch++
	next.Replicas = exclude(cur.Replicas, self)
	next.Eligible = exclude(cur.Eligible, self)
	next.Learners = union(exclude(cur.Learners, self), self)
	if next.Primary == u.node.ID {
		next.Primary = ""
	}
	return next
}

// hasLiveInSync reports whether another live node is in sync.
func (u *nodeUpdate) hasLiveInSync(c *partition.Configuration) bool {
	return slices.ContainsFunc(c.Replicas, func(r partition.Replica) bool { return u.isOtherLiveNode(r.Node) })
}

// hasOtherInSync reports whether another node is in sync, live or not.
func hasOtherInSync(c *partition.Configuration, node partition.NodeID) bool {
	return slices.ContainsFunc(c.Replicas, func(r partition.Replica) bool { return r.Node != node })
}

// withPrimary returns c with a primary, if c has none and an in-sync replica is on another live node.
func (u *nodeUpdate) withPrimary(c partition.Configuration) partition.Configuration {
	if c.Primary == "" {
		c.Primary = u.fewestPrimaries(c.Replicas, u.isOtherLiveNode)
	}
	return c
}

// readmitStore returns the partition's next configuration if the node registers with a store that held the last
// in-sync replica and was believed lost. Nothing was committed in the meantime, so that replica becomes eligible
// unless it has diverged, and the leader then promotes it.
//
// After RecoverMap, several replicas may be unavailable, and none of them is known to be the last. In that case the
// replica only becomes a learner, which UnsafeRecoverPartition can choose.
func (u *nodeUpdate) readmitStore(cur *partition.Configuration) (partition.Configuration, bool) {
	self := []partition.Replica{{Node: u.node.ID, Store: u.node.Store}}
	last, unavailable := partition.FindReplica(cur.Unavailable, u.node.ID)
	isAwaited := unavailable && last == self[0] && len(cur.Replicas) == 0
	if !isAwaited || cur.IsEligible(u.node.ID) {
		return partition.Configuration{}, false
	}

	replica, reported := u.replicas[cur.ID]
	holdsData := reported && !replica.IsLost() && replica.Epoch != 0
	if !holdsData || replica.Lineage != cur.Lineage {
		return partition.Configuration{}, false
	}

	next := *cur
	next.Epoch++
	next.Learners = union(exclude(cur.Learners, self), self)
	isKnownLast := len(cur.Unavailable) == 1 && u.wasLastInSync(replica.Configuration)
	if isKnownLast && replica.Mark != partition.Diverged {
		next.Eligible = union(cur.Eligible, self)
	}
	return next, true
}

// wasLastInSync reports whether the node was in sync in the configuration that it last adopted, or had left the
// in-sync set empty by shutting down. It also returns true if the node reports no configuration.
func (u *nodeUpdate) wasLastInSync(adopted *partition.Configuration) bool {
	if adopted == nil || adopted.InSync(u.node.ID) {
		return true
	}
	hadResigned := len(adopted.Replicas) == 0 && adopted.IsEligible(u.node.ID)
	return hadResigned && u.old.ClusterVersion >= partition.ClusterVersion3
}

// isInMap reports whether the map names exactly this store and incarnation of a node.
func isInMap(m *partition.Map, n *partition.Node) bool {
	known, ok := m.Node(n.ID)
	return ok && known.Store == n.Store && known.Incarnation() == n.Incarnation()
}

// demoteReplicas turns the node's replicas into learners wherever another node is in sync, because what the map
// knows about them comes from the conflicting history.
func (u *nodeUpdate) demoteReplicas() {
	for i := range u.old.Partitions {
		cur := &u.old.Partitions[i]
		if isInSyncOrEligible(cur, u.node.ID) && hasOtherInSync(cur, u.node.ID) {
			u.setPartition(u.withPrimary(u.demote(cur)))
		}
	}
}
