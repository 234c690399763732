package admin

import (
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/partition"
)

func TestRevocationNamesOtherIdentitiesOfMachine(t *testing.T) {
	t.Parallel()
	holders := keyHolders([]partition.Node{
		{ID: "n1", PeerAddr: "10.0.0.1:7071"},
		{ID: "n2", PeerAddr: "10.0.0.2:7071"},
		{ID: "n3", PeerAddr: "pod-3:7071", Machine: "m"},
		{ID: "n4", PeerAddr: "pod-4:7071", Machine: "m"},
		{ID: "n5"},
		{ID: "n6"},
	}, raftgroup.Group{{ID: "c1", Addr: "10.0.0.1:7081"}, {ID: "c2", Addr: "10.0.0.2:7081"}})
	policy := &access.Policy{Revocations: []access.Revocation{{Subject: "node/n2"}}}

	for subject, want := range map[string]string{
		"node/n1":        "coordinator/c1",
		"coordinator/c1": "node/n1",
		"node/n2":        "coordinator/c2",
		"coordinator/c2": "",
		"node/n3":        "node/n4",
		"node/n5":        "",
		"client/n1":      "",
	} {
		if got := strings.Join(validOnSameMachine(subject, holders, policy), " "); got != want {
			t.Errorf("%s: got %q, want %q", subject, got, want)
		}
	}
}
