package streams

import (
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

func init() { partition.EnableTrialLevel() }

func TestFollowerGetsMapInItsLevel(t *testing.T) {
	t.Parallel()
	s := newMapStream(mapSource{})
	trial := partition.TrialLevel
	for version := range uint64(2) {
		m := protocol.MapSnapshot{Map: &partition.Map{Version: version, Level: trial, Nodes: []partition.Node{{ID: "n1", Trial: 1}}}}
		for h, want := range map[protocol.Handshake]partition.Level{
			{Role: protocol.RoleFollower, Levels: partition.LevelRange{Highest: partition.FirstLevel}}: partition.FirstLevel,
			{Role: protocol.RoleFollower, Levels: partition.OwnLevels(trial)}:                          trial,
			{Role: protocol.RoleNode}: trial,
		} {
			got, err := s.translate(protocol.EncodeAt(trial, m), &nodeConn{handshake: h})
			if err != nil || string(got) != string(protocol.EncodeAt(want, m)) {
				t.Errorf("%+v: got %x, %v, want map %d in level %d", h, got, err, version, want)
			}
		}
	}
}
