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
// every recorded process knows the new version, and a node that does not know it cannot register afterwards. No process
// therefore receives data that it cannot read.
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
}

// Upgrade returns the state that decides when the cluster version is raised.
func (m *Machine) Upgrade() Upgrade { return m.bookkeeping.Upgrade }

// processes returns all recorded coordinators, followed by all nodes.
func (u Upgrade) processes(m *partition.Map) []ProcessClusterVersion {
	all := slices.Grow(slices.Clone(u.Coordinators), len(m.Nodes))
	for i := range m.Nodes {
		all = append(all, ProcessClusterVersion{Name: string(m.Nodes[i].ID), Highest: m.Nodes[i].HighestClusterVersion})
	}
	return all
}

// Behind returns the highest cluster version that any process knows, and the processes that do not know it.
func (u Upgrade) Behind(m *partition.Map) (highest partition.ClusterVersion, names []string) {
	highest = m.ClusterVersion
	all := u.processes(m)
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

// RaiseAt returns when the leader will raise the cluster version, or false if it does not plan to.
func (u Upgrade) RaiseAt(m *partition.Map) (access.Time, bool) {
	isPlanned := u.Common > m.ClusterVersion && !u.Held
	return u.Since + access.Time(UpgradeDelay.Milliseconds()), isPlanned
}

// Due returns the command that raises the cluster version, and whether the leader should propose it now.
func (u Upgrade) Due(m *partition.Map, now access.Time) (SetClusterVersion, bool) {
	at, isPlanned := u.RaiseAt(m)
	return SetClusterVersion{From: m.ClusterVersion, To: u.Common.Mark(), Since: u.Since}, isPlanned && now >= at
}

// Finish returns an operator's command that raises the cluster version immediately and releases a hold. It fails if
// only some of the processes know a higher cluster version.
func (u Upgrade) Finish(m *partition.Map) (SetClusterVersion, error) {
	highest, behind := u.Behind(m)
	isPartlyUpgraded := u.Common <= m.ClusterVersion && highest > m.ClusterVersion
	if isPartlyUpgraded {
		slices.SortFunc(behind, sortorder.NaturalCompare)
		return SetClusterVersion{}, fmt.Errorf("cluster version %d is unknown to %s: "+
			"start them with the new release, or remove them from the cluster", highest, abbreviateNames(behind))
	}

	target := max(m.ClusterVersion, u.Common)
	return SetClusterVersion{From: m.ClusterVersion, To: target.Mark(), ByOperator: true}, nil
}

// abbreviateNames lists as many names as an event would, and counts the rest.
func abbreviateNames(names []string) string {
	if len(names) <= maxEventNodes {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:maxEventNodes], ", "), len(names)-maxEventNodes)
}

// update recomputes Common after a command that may have changed it. Until a coordinator is recorded, Common
// cannot exceed the current cluster version.
func (u *Upgrade) update(m *partition.Map, now access.Time) {
	common := m.ClusterVersion
	if len(u.Coordinators) > 0 {
		common = u.Coordinators[0].Highest
	}
	for _, p := range u.processes(m) {
		common = min(common, p.Highest)
	}

	if common != u.Common {
		u.Common = common
		u.Since = now
	}
}

func (t *txn) setClusterVersion(c SetClusterVersion) error {
	u := &t.bookkeeping.Upgrade
	switch {
	case c.To.ClusterVersion < c.From:
		return fmt.Errorf("set cluster version %d: %w: the cluster version never decreases",
			c.To.ClusterVersion, ErrInvalid)
	case c.From != t.old.ClusterVersion:
		return fmt.Errorf("set cluster version %d: %w: the cluster version is %d, not %d",
			c.To.ClusterVersion, ErrStale, t.old.ClusterVersion, c.From)
	case c.To.ClusterVersion > max(c.From, u.Common):
		return fmt.Errorf("set cluster version %d: %w: a process knows only cluster version %d",
			c.To.ClusterVersion, ErrStale, u.Common)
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
	rec.emit(Event{Kind: "setting", Subject: "upgrade", Text: text})
}
