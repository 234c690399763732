package state

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fvbommel/sortorder"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// The cluster version never decreases, because processes may already have written its formats. It is raised only if
// every remaining process knows the new version, and a node that does not know it cannot register afterwards. No process
// therefore receives data that it cannot read.
//
// A node that was replaced, and has no replicas left, does not count, because most such nodes never return. Releases
// below cluster version 5 do count it, and all releases must compute the same state from the same log. Upgrade.Common
// therefore includes these nodes, and a command that leaves them out says so.
//
// Because no earlier release can run once the version is raised, the leader first waits for UpgradeDelay. The machine
// checks the proposal again when it applies it, so that a late proposal cannot override a hold or a rollback.
//
// Unlike other packages, this one keeps the effects of cluster versions below partition.OldestSupportedClusterVersion.
// An upgraded cluster still has the entries from before its upgrade, and every coordinator that replays them must
// arrive at the same state.

// UpgradeDelay is how long all processes must know a higher cluster version before the leader proposes it.
const UpgradeDelay = 24 * time.Hour

// ProcessClusterVersion is the highest cluster version that a node or a coordinator knows.
type ProcessClusterVersion struct {
	Name    string
	Highest partition.ClusterVersion
}

// RecordCoordinators replaces the list of the coordinators and their cluster versions.
type RecordCoordinators struct {
	Coordinators []ProcessClusterVersion // sorted by name
}

// SetClusterVersion raises the cluster version. It is rejected unless the cluster version is From, and
// all recorded processes know To. The entry is encoded in the format of From, so that a coordinator that does not
// know To can still reject it like its peers.
type SetClusterVersion struct {
	From partition.ClusterVersion
	To   partition.ClusterVersionMark
	// Since is the Upgrade.Since that the leader saw. Unless ByOperator is set, the command is rejected if that
	// time has changed or the cluster version is held.
	Since access.Time
	// ByOperator means that an operator asked for the command. It then also releases a hold, and To may equal From.
	ByOperator bool
	// SkipsReplaced means that only the remaining nodes must know To. An earlier release would reject such a command
	// while its peers accept it, so the entry has at least cluster version 5, which stops that release instead.
	SkipsReplaced bool `cluster_version:"5"`
}

// HoldClusterVersion pins the cluster version until an operator sends SetClusterVersion.
type HoldClusterVersion struct{}

func (RecordCoordinators) isCommand() {}
func (SetClusterVersion) isCommand()  {}
func (HoldClusterVersion) isCommand() {}

// Upgrade is the state that decides when the cluster version is raised. The cluster version itself, and the highest
// one that each node knows, are stored in the map.
type Upgrade struct {
	Coordinators []ProcessClusterVersion  // the list is immutable
	Held         bool                     // only an operator raises the cluster version
	Common       partition.ClusterVersion // the highest cluster version that all recorded processes know
	Since        access.Time              // the time of the entry that last changed Common

	// Ready and ReadySince are like Common and Since, for the remaining processes. They only tell the leader when to
	// propose, so they are not replicated: after a snapshot, ReadySince begins at the snapshot's last entry.
	Ready      partition.ClusterVersion `codec:"-"`
	ReadySince access.Time              `codec:"-"`
}

// Upgrade returns the state that decides when the cluster version is raised.
func (m *Machine) Upgrade() Upgrade { return m.bookkeeping.Upgrade }

// processes returns all recorded coordinators, followed by the nodes.
func (u Upgrade) processes(nodes []partition.Node) []ProcessClusterVersion {
	all := slices.Grow(slices.Clone(u.Coordinators), len(nodes))
	for i := range nodes {
		all = append(all, ProcessClusterVersion{Name: string(nodes[i].ID), Highest: nodes[i].HighestClusterVersion})
	}
	return all
}

// Behind returns the highest cluster version that any remaining process knows, and those that do not know it.
func (u Upgrade) Behind(m *partition.Map) (highest partition.ClusterVersion, names []string) {
	highest = m.ClusterVersion
	all := u.processes(m.RemainingNodes())
	for _, p := range all {
		highest = max(highest, p.Highest)
	}

	for _, p := range all {
		if p.Highest < highest {
			names = append(names, p.Name)
		}
	}
	return highest, names
}

// skipsReplaced reports whether only nodes that were replaced are behind the others.
func (u Upgrade) skipsReplaced(m *partition.Map) bool {
	return u.Ready > max(u.Common, m.ClusterVersion)
}

// RaiseAt returns when the leader will raise the cluster version, or false if it does not plan to.
func (u Upgrade) RaiseAt(m *partition.Map) (access.Time, bool) {
	since := u.Since
	if u.skipsReplaced(m) {
		since = u.ReadySince
	}
	isPlanned := u.Ready > m.ClusterVersion && !u.Held
	return since + access.Time(UpgradeDelay.Milliseconds()), isPlanned
}

// Due returns the command that raises the cluster version, and whether the leader should propose it now.
func (u Upgrade) Due(m *partition.Map, now access.Time) (SetClusterVersion, bool) {
	at, isPlanned := u.RaiseAt(m)
	c := SetClusterVersion{From: m.ClusterVersion, To: u.Ready.Mark(), Since: u.Since, SkipsReplaced: u.skipsReplaced(m)}
	return c, isPlanned && now >= at
}

// Finish returns an operator's command that raises the cluster version immediately and releases a hold. It fails if
// only some of the remaining processes know a higher cluster version.
func (u Upgrade) Finish(m *partition.Map) (SetClusterVersion, error) {
	highest, behind := u.Behind(m)
	isPartlyUpgraded := u.Ready <= m.ClusterVersion && highest > m.ClusterVersion
	if isPartlyUpgraded {
		slices.SortFunc(behind, sortorder.NaturalCompare)
		return SetClusterVersion{}, fmt.Errorf("cluster version %d is unknown to %s: "+
			"start them with the new release, or remove them from the cluster", highest, abbreviateNames(behind))
	}

	to := max(m.ClusterVersion, u.Ready).Mark()
	return SetClusterVersion{From: m.ClusterVersion, To: to, ByOperator: true, SkipsReplaced: u.skipsReplaced(m)}, nil
}

// abbreviateNames lists as many names as an event would, and counts the rest.
func abbreviateNames(names []string) string {
	if len(names) <= maxEventNodes {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:maxEventNodes], ", "), len(names)-maxEventNodes)
}

// commonVersion returns the highest cluster version that the coordinators and the given nodes know. Until a coordinator
// is recorded, it cannot exceed the current cluster version.
func (u Upgrade) commonVersion(m *partition.Map, nodes []partition.Node) partition.ClusterVersion {
	common := m.ClusterVersion
	if len(u.Coordinators) > 0 {
		common = u.Coordinators[0].Highest
	}
	for _, p := range u.Coordinators {
		common = min(common, p.Highest)
	}
	for i := range nodes {
		common = min(common, nodes[i].HighestClusterVersion)
	}
	return common
}

// update recomputes Common after a command that may have changed it.
func (u *Upgrade) update(m *partition.Map, now access.Time) {
	if common := u.commonVersion(m, m.Nodes); common != u.Common {
		u.Common = common
		u.Since = now
	}
}

// updateReady recomputes Ready, which also depends on where the replicas are.
func (u *Upgrade) updateReady(m *partition.Map, now access.Time) {
	// RemainingNodes reads all partitions, which is necessary only if a replaced node is the one that is behind.
	ready := u.Common
	isReplacedAndBehind := func(n partition.Node) bool {
		return n.Membership == partition.Replaced && n.HighestClusterVersion < u.commonVersion(m, nil)
	}
	if slices.ContainsFunc(m.Nodes, isReplacedAndBehind) {
		ready = u.commonVersion(m, m.RemainingNodes())
	}

	if ready != u.Ready {
		u.Ready = ready
		u.ReadySince = now
	}
}

func (t *txn) setClusterVersion(c SetClusterVersion) error {
	u := &t.bookkeeping.Upgrade
	common := u.Common
	if c.SkipsReplaced {
		common = u.commonVersion(t.old, t.old.RemainingNodes())
	}

	switch {
	case c.To.ClusterVersion < c.From:
		return fmt.Errorf("set cluster version %d: %w: the cluster version never decreases",
			c.To.ClusterVersion, ErrInvalid)
	case c.From != t.old.ClusterVersion:
		return fmt.Errorf("set cluster version %d: %w: the cluster version is %d, not %d",
			c.To.ClusterVersion, ErrStale, t.old.ClusterVersion, c.From)
	case c.To.ClusterVersion > max(c.From, common):
		return fmt.Errorf("set cluster version %d: %w: a process knows only cluster version %d",
			c.To.ClusterVersion, ErrStale, common)
	case !c.ByOperator && (u.Held || u.Since != c.Since):
		return fmt.Errorf("set cluster version %d: %w: "+
			"the cluster version is held, or a process was rolled back meanwhile", c.To.ClusterVersion, ErrStale)
	}

	t.clusterVersion = c.To.ClusterVersion
	u.Held = false
	return nil
}

// checkClusterVersion rejects a node whose binary is too old for the cluster.
func (t *txn) checkClusterVersion(n *partition.Node) error {
	if n.HighestClusterVersion < t.old.ClusterVersion {
		return &partition.ClusterVersionError{Needed: t.old.ClusterVersion.Mark(), Highest: n.HighestClusterVersion}
	}
	return nil
}

// recoverClusterVersion adopts the highest cluster version that any node reported. It restarts the UpgradeDelay,
// because the lost history may have included a hold.
func (t *txn) recoverClusterVersion() {
	for i := range t.bookkeeping.Frozen.Reports {
		t.clusterVersion = max(t.clusterVersion, t.bookkeeping.Frozen.Reports[i].ClusterVersion)
	}
	t.bookkeeping.Upgrade.Since = t.bookkeeping.Events.Now
	t.bookkeeping.Upgrade.ReadySince = t.bookkeeping.Events.Now
}

// skipsReplaced reports whether a command is a SetClusterVersion with SkipsReplaced.
func skipsReplaced(c Command) bool {
	if admin, ok := c.(AdminCommand); ok {
		c = admin.Command
	}
	set, ok := c.(SetClusterVersion)
	return ok && set.SkipsReplaced
}

// checkOwnClusterVersion returns an error if a command raised the cluster version beyond what this binary knows.
func (m *Machine) checkOwnClusterVersion(c Command) error {
	if admin, ok := c.(AdminCommand); ok {
		c = admin.Command
	}

	// This binary cannot name the release of an unknown cluster version, but the command can.
	needed := m.Map().ClusterVersion.Mark()
	if set, ok := c.(SetClusterVersion); ok && set.To.ClusterVersion == needed.ClusterVersion && needed.Release == "" {
		needed = set.To
	}

	if err := needed.Check(); err != nil {
		return fmt.Errorf("%w: %w", ErrUnknown, err)
	}
	return nil
}

// setClusterVersion records the event of a SetClusterVersion.
func (rec *eventRecorder) setClusterVersion(c SetClusterVersion) {
	text := fmt.Sprintf("Cluster version raised from %d to %d: releases before %s cannot run any more",
		c.From, c.To.ClusterVersion, c.To.Release)
	if c.To.ClusterVersion == c.From { // the command only released a hold
		text = fmt.Sprintf("Cluster version not held: it is %d, "+
			"and is raised a day after all processes know a higher one", c.From)
	}
	rec.emit(Event{Kind: partition.EventSetting, Subject: "upgrade", Text: text})
}
