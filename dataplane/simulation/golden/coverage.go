package golden

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
)

// checkCoverage returns an error unless each command for owners and ephemeral clusters takes effect in some log. The
// hashes of commands that are all rejected would pin nothing.
func checkCoverage(logs []raftLog) error {
	missing := []string{"state.ChangeOwners", "state.EndOwners", "state.ExpireNode", "state.PlaceEmpty"}
	for _, l := range logs {
		m := state.New()
		for _, c := range l.Commands {
			before := m.Map()
			owners := m.Owners()
			command, err := state.Decode(c.Entry)
			if err != nil {
				return err
			}
			if _, err := m.ApplyEntry(c.Term, c.Index, c.Time, c.Entry); err != nil {
				return err
			}

			if m.Map() != before || !slices.Equal(m.Owners(), owners) {
				covered := fmt.Sprintf("%T", command)
				missing = slices.DeleteFunc(missing, func(name string) bool { return name == covered })
			}
		}
	}

	if len(missing) > 0 {
		return fmt.Errorf("no log of the coordinators has an effect of %v: add one to scripted.go", missing)
	}
	return nil
}
