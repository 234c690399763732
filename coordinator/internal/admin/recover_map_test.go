package admin

import (
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/internal/streams"
	"github.com/holdfast-io/holdfast/partition"
)

func TestAdviceAboutNewerRBACPolicy(t *testing.T) {
	t.Parallel()
	majority := &access.Policy{Version: 2, Revocations: []access.Revocation{{Subject: access.NodeSubject("n4")}}}
	for _, test := range []struct {
		newer   []partition.NodeID
		want    string
		mayCopy bool
	}{
		{[]partition.NodeID{"n3"}, "compare", true},
		{[]partition.NodeID{"n4"}, "revoked", false},
		{[]partition.NodeID{"n3", "n4"}, "of n4 may be forged", false},
	} {
		err := checkRBACPolicyChoice(&streams.RBACPolicyChoice{Policy: majority, From: []partition.NodeID{"n1", "n2"}, Newer: test.newer})
		if err == nil {
			t.Fatalf("newer on %v: got no error, want %q", test.newer, test.want)
		}
		if !strings.Contains(err.Error(), test.want) {
			t.Errorf("newer on %v: got error %v, want %q in it", test.newer, err, test.want)
		}
		if strings.Contains(err.Error(), "copy") != test.mayCopy {
			t.Errorf("newer on %v: got error %v, want the advice to copy: %t", test.newer, err, test.mayCopy)
		}
	}
}
