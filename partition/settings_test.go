package partition

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestSettingsChange(t *testing.T) {
	t.Parallel()
	one := Settings{Partitions: 4, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1}
	fixed := Settings{Partitions: 4, ReplicationFactor: 3, MinInSync: 3, ExpectNodes: 4, FixedMinInSync: true, Revision: 7}

	for name, test := range map[string]struct {
		from   Settings
		change SettingsChange
		want   string // factor, min-in-sync, fixed, expected nodes and revision; or a part of the error
	}{
		"the majority follows":    {one, SettingsChange{ReplicationFactor: new(3)}, "3 2 false 3 1"},
		"a fixed number stays":    {fixed, SettingsChange{ReplicationFactor: new(4)}, "4 3 true 4 8"},
		"the same number by hand": {one, SettingsChange{MinInSync: new(1)}, "1 1 true 1 1"},
		"the majority again":      {fixed, SettingsChange{MinInSync: new(FollowMajority)}, "3 2 false 4 8"},
		"both at once":            {fixed, SettingsChange{ReplicationFactor: new(1), MinInSync: new(1)}, "1 1 true 4 8"},
		"no change":               {fixed, SettingsChange{ReplicationFactor: new(3)}, "3 3 true 4 7"},
		"below a fixed number":    {fixed, SettingsChange{ReplicationFactor: new(2)}, "lower min-in-sync first"},
		"above the factor":        {one, SettingsChange{MinInSync: new(2)}, "min-in-sync 2: want 1 to"},
		"negative":                {one, SettingsChange{MinInSync: new(-1)}, "min-in-sync -1"},
		"no replica":              {one, SettingsChange{ReplicationFactor: new(0)}, "replication factor 0: want 1 or more"},
		"too few expected nodes":  {fixed, SettingsChange{ExpectNodes: new(2)}, "expect-nodes 2"},
	} {
		s, err := test.change.ApplyTo(test.from)
		got := fmt.Sprint(s.ReplicationFactor, s.MinInSync, s.FixedMinInSync, s.ExpectNodes, s.Revision)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

// Nodes of release 0.4.0 store these settings in store.json. Never change them.
func TestStoredSettingsAreFixed(t *testing.T) {
	t.Parallel()
	var got Settings
	err := json.Unmarshal([]byte(`{"passive":true,"backup":{"changes_every":10}}`), &got)
	if want := (Settings{IsPassive: true, Backup: BackupSchedule{ChangesEvery: 10}}); err != nil || got != want {
		t.Errorf("got %+v and %v, want %+v", got, err, want)
	}
}
