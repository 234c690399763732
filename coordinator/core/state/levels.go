package state

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// UpgradeDelay is how long all processes know a higher level before the leader proposes it.
const UpgradeDelay = 24 * time.Hour

// ProcessLevel is the highest level that a node or a coordinator knows.
type ProcessLevel struct {
	Name    string
	Highest partition.Level
}

// RecordCoordinators replaces the list of the coordinators and their levels.
type RecordCoordinators struct {
	Coordinators []ProcessLevel // sorted by name
}

// SetLevel raises the cluster's level. It is refused unless the level is From, and all recorded processes
// know To. The entry has the form of From, so a coordinator that does not know To can refuse it like the others.
type SetLevel struct {
	From partition.Level
	To   partition.LevelMark
	// Since is the Upgrade.Since that the leader has seen. Unless an operator has asked for the command, it is
	// refused if that time has changed, or if the level is held.
	Since      access.Time
	ByOperator bool // the command also ends a hold; To may be From then
}

// HoldLevel keeps the cluster's level until an operator's SetLevel.
type HoldLevel struct{}

func (RecordCoordinators) isCommand() {}
func (SetLevel) isCommand()           {}
func (HoldLevel) isCommand()          {}

// Upgrade is what decides when the level rises. The map has the level itself, and the levels of the nodes.
type Upgrade struct {
	Coordinators []ProcessLevel  // the list is immutable
	Held         bool            // only an operator raises the level
	Common       partition.Level // the highest level that all recorded processes know
	Since        access.Time     // the time of the entry with which Common changed
}

// Upgrade returns what decides when the level rises.
func (m *Machine) Upgrade() Upgrade { return m.bookkeeping.Upgrade }

// processes returns all processes that count, the coordinators first.
func (u Upgrade) processes(m *partition.Map) []ProcessLevel {
	all := slices.Grow(slices.Clone(u.Coordinators), len(m.Nodes))
	for i := range m.Nodes {
		all = append(all, ProcessLevel{Name: string(m.Nodes[i].ID), Highest: m.Nodes[i].HighestLevel})
	}
	return all
}

// Behind returns the highest level that any process knows, and the processes that do not know it.
func (u Upgrade) Behind(m *partition.Map) (highest partition.Level, names []string) {
	highest = m.Level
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

// RisesAt returns when the leader raises the level. It returns false if the leader will not.
func (u Upgrade) RisesAt(m *partition.Map) (access.Time, bool) {
	return u.Since + access.Time(UpgradeDelay.Milliseconds()), u.Common > m.Level && !u.Held
}

// Due returns the command that the leader proposes at a time, or false.
func (u Upgrade) Due(m *partition.Map, now access.Time) (SetLevel, bool) {
	at, rises := u.RisesAt(m)
	return SetLevel{From: m.Level, To: u.Common.Mark(), Since: u.Since}, rises && now >= at
}

// Finish returns an operator's command that raises the level now, and ends a hold. It fails if some processes
// know a higher level, and the others prevent it.
func (u Upgrade) Finish(m *partition.Map) (SetLevel, error) {
	if highest, behind := u.Behind(m); u.Common <= m.Level && highest > m.Level {
		names := strings.Join(behind[:min(len(behind), maxEventNodes)], ", ")
		if more := len(behind) - maxEventNodes; more > 0 {
			names += fmt.Sprintf(" and %d more", more)
		}
		return SetLevel{}, fmt.Errorf("level %d is unknown to %s: start them with the new version, or remove them from the cluster", highest, names)
	}
	return SetLevel{From: m.Level, To: max(m.Level, u.Common).Mark(), ByOperator: true}, nil
}

// update computes Common after a command that may have changed it. Without a recorded coordinator, no higher
// level is common.
func (u *Upgrade) update(m *partition.Map, now access.Time) {
	common := m.Level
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

func (t *txn) setLevel(c SetLevel) error {
	u := &t.bookkeeping.Upgrade
	switch {
	case c.To.Level < c.From:
		return fmt.Errorf("set level %d: %w: the level never falls", c.To.Level, ErrInvalid)
	case c.From != t.old.Level:
		return fmt.Errorf("set level %d: %w: the level is %d, not %d", c.To.Level, ErrStale, t.old.Level, c.From)
	case c.To.Level > max(c.From, u.Common):
		return fmt.Errorf("set level %d: %w: a process knows only level %d", c.To.Level, ErrStale, u.Common)
	case !c.ByOperator && (u.Held || u.Since != c.Since):
		return fmt.Errorf("set level %d: %w: the level is held, or a process has gone back meanwhile", c.To.Level, ErrStale)
	}
	t.level = c.To.Level
	u.Held = false
	return nil
}

// checkLevel refuses a node whose program is too old for the cluster.
func (t *txn) checkLevel(n *partition.Node) error {
	if n.HighestLevel < t.old.Level {
		return &partition.LevelError{Needed: t.old.Level.Mark(), Highest: n.HighestLevel}
	}
	return nil
}

// recoverLevel takes the highest level that a node has reported. The delay of an upgrade begins again, because
// the lost history may have had a hold.
func (t *txn) recoverLevel() {
	for i := range t.bookkeeping.Frozen.Reports {
		t.level = max(t.level, t.bookkeeping.Frozen.Reports[i].Level)
	}
	t.bookkeeping.Upgrade.Since = t.bookkeeping.Events.Now
}

// checkOwnLevel returns an error if a command has raised the level beyond those that this program knows.
func (m *Machine) checkOwnLevel(c Command) error {
	needed := m.Map().Level.Mark()
	if admin, is := c.(AdminCommand); is {
		c = admin.Command
	}
	if set, is := c.(SetLevel); is && set.To.Level == needed.Level && needed.Release == "" {
		needed = set.To
	}
	if err := needed.Check(); err != nil {
		return fmt.Errorf("%w: %w", ErrUnknown, err)
	}
	return nil
}

// setLevel records the event of a SetLevel.
func (n *narrator) setLevel(c SetLevel) {
	text := fmt.Sprintf("Raised from %d to %d: versions before %s cannot run any more", c.From, c.To.Level, c.To.Release)
	if c.To.Level == c.From {
		text = fmt.Sprintf("Not held: it is %d, and rises a day after all processes know a higher one", c.From)
	}
	n.say(Event{Kind: "setting", Subject: "level", Text: text})
}
