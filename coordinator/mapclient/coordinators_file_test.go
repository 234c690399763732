package mapclient

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/transport"
)

// A former coordinator that leads a group of its own must not make a node forget the real group.
func TestOnlyCurrentCoordinatorRemovesAddresses(t *testing.T) {
	t.Parallel()
	c1 := knownCoordinator{"c1", "a1"}
	c2 := knownCoordinator{"c2", "a2"}
	for name, test := range map[string]struct {
		keepalive protocol.Keepalive
		accepted  uint64
		want      []knownCoordinator
	}{
		"current":                 {protocol.Keepalive{Version: 5, Leader: "c1"}, 0, []knownCoordinator{c1}},
		"no leader":               {protocol.Keepalive{Version: 5}, 0, []knownCoordinator{c2}},
		"old map":                 {protocol.Keepalive{Version: 4, Leader: "c1"}, 0, []knownCoordinator{c2, c1}},
		"older than the last run": {protocol.Keepalive{Version: 5, Leader: "c1"}, 6, []knownCoordinator{c2, c1}},
		"frozen":                  {protocol.Keepalive{Version: 5, Leader: "c1", FrozenSince: 1}, 0, []knownCoordinator{c2, c1}},
	} {
		c := newNode(t)
		c.config.AcceptedMapVersion = test.accepted
		c.announced.Store(&[]knownCoordinator{c2})
		test.keepalive.Coordinators = []protocol.CoordinatorAddrs{{ID: c1.ID, PeerAddr: c1.PeerAddr}}

		for range 2 {
			c.updateMembers(&test.keepalive)
			if !slices.Equal(c.group(), test.want) {
				t.Errorf("%s: got %v, want %v", name, c.group(), test.want)
			}
		}
	}
}

// With a generation that is too high, a node would reject every leader.
func TestDamagedCoordinatorsFileIsIgnored(t *testing.T) {
	t.Parallel()
	whole, err := datadir.EncodeJSON(coordinatorsFile{Generation: 1})
	if err != nil {
		t.Fatal(err)
	}
	for want, content := range map[uint64][]byte{1: whole, 0: bytes.Replace(whole, []byte("1"), []byte("9"), 1)} {
		c := newNode(t)
		c.config.CoordinatorsFile = filepath.Join(t.TempDir(), "coordinators.json")
		if err := os.WriteFile(c.config.CoordinatorsFile, content, 0o600); err != nil {
			t.Fatal(err)
		}
		c.loadGroup()
		if got := c.generation.Load(); got != want {
			t.Errorf("%s: got generation %d, want %d", content, got, want)
		}
	}
}

// identifiedLink is a connection to coordinator c1.
type identifiedLink struct {
	transport.Link
	clusterID string
}

func (l identifiedLink) Identity() any {
	return &session{theirs: protocol.Handshake{Name: "c1", ClusterID: l.clusterID}}
}

// A node without a file may connect to an old directory before it hears from the real group.
func TestLeaderOfEarlierGenerationIsDropped(t *testing.T) {
	t.Parallel()
	c := New(t.Context(), Config{NodeID: "n1", ClusterID: "own"}, nil)
	for _, step := range []struct {
		clusterID, leader string
		generation        uint64
		isKept            bool
	}{{"other", "c1", 9, true}, {"own", "c1", 5, true}, {"own", "c2", 6, true}, {"own", "c2", 5, true}, {"own", "c1", 5, false}} {
		from := &coordinatorLink{transport: identifiedLink{clusterID: step.clusterID}}
		if got := c.observeGeneration(from, &protocol.Keepalive{Leader: step.leader, Generation: step.generation}); got != step.isKept {
			t.Errorf("%+v: got %v", step, got)
		}
	}
}
