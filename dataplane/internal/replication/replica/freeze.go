package replica

// A frozen executor group adopts no configuration, whether it arrives in a map or in a message. The epochs that the
// node has reported for the recovery of a map thus remain its highest ones. That matters because a replica never
// returns to a lower epoch (W4). Only a map that is newer than the report ends the freeze.

// NotFrozen is the version for which Freeze changes nothing.
const NotFrozen = 0

// Freeze stops the replicas from adopting configurations until SetMap receives a map above version.
//
// When the coordinators have reverted to an old map, they recover the current one from the nodes' reports. The driver
// calls Freeze before it reports the result of Copies, because maps and messages from the lost history may still
// arrive, and would make the report outdated.
func (g *ExecutorGroup) Freeze(version uint64) { g.frozenUpTo = max(g.frozenUpTo, version) }

// isFrozen reports whether Freeze keeps the replicas from adopting configurations.
func (g *ExecutorGroup) isFrozen() bool { return g.frozenUpTo != NotFrozen }
