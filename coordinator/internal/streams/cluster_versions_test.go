package streams

import (
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

func init() { partition.EnableTrialClusterVersion() }

func TestFollowerGetsMapInItsClusterVersion(t *testing.T) {
	t.Parallel()
	s := newMapStream(mapSource{})
	trial := partition.TrialClusterVersion
	for version := range uint64(2) {
		m := protocol.MapSnapshot{Map: &partition.Map{Version: version, ClusterVersion: trial, Nodes: []partition.Node{{ID: "n1", Trial: 1}}}}
		for h, want := range map[protocol.Handshake]partition.ClusterVersion{
			{
				Role:            protocol.RoleFollower,
				ClusterVersions: partition.ClusterVersionRange{Highest: partition.FirstClusterVersion},
			}: partition.FirstClusterVersion,
			{Role: protocol.RoleFollower, ClusterVersions: partition.OwnClusterVersions(trial)}: trial,
			{Role: protocol.RoleNode}: trial,
		} {
			got, err := s.translate(protocol.EncodeAt(trial, m), &nodeConn{handshake: h})
			if err != nil || string(got) != string(protocol.EncodeAt(want, m)) {
				t.Errorf("%+v: got %x, %v, want map %d in cluster version %d", h, got, err, version, want)
			}
		}
	}
}
