package raftgroup

import (
	"fmt"
	"strings"
	"testing"
)

func TestNeedsPermit(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		addrs, clusterID string
		want             bool
	}{
		{"a:1", "", true},
		{"127.0.0.1:1", "", true},
		{"a:1 b:1 c:1", "", false},
		{"a:1 b:1 c:1", "old", true},
		{"a:1 A:2 c:1", "", true},
		{"[fd00::1]:1 [fd00::1]:2 [fd00::1]:3", "", true},
		{"a:1 a:2 b:1 b:2 c:1", "", false},
		{"127.0.0.1:1 127.0.0.1:2 127.0.0.1:3", "", false},
	} {
		initial := map[string]string{}
		for i, addr := range strings.Fields(test.addrs) {
			initial[fmt.Sprint("c", i)] = addr
		}
		if got := needsPermit(initial, test.clusterID); got != test.want {
			t.Errorf("%+v: got %v", test, got)
		}
	}
}
