package registration

import (
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

func TestSharesHTTPAddr(t *testing.T) {
	t.Parallel()
	m := &partition.Map{Nodes: []partition.Node{
		{ID: "n1", PeerAddr: "10.0.0.1:7071", HTTPAddr: "10.0.0.1:7070"}, {ID: "n2", PeerAddr: "10.0.0.2:7071", HTTPAddr: "127.0.0.1:7070"},
		{ID: "n3", PeerAddr: "127.0.0.1:7171", HTTPAddr: "127.0.0.1:7170"},
	}}

	for _, c := range []struct {
		id         partition.NodeID
		peer, http string
		want       bool
	}{
		{"n4", "10.0.0.4:7071", "10.0.0.1:7070", true},
		{"n1", "10.0.0.9:7071", "10.0.0.1:7070", false},  // its own
		{"n4", "10.0.0.4:7071", "10.0.0.4:7070", false},  // a new one
		{"n4", "10.0.0.4:7071", "127.0.0.1:7070", false}, // loopback on another machine
		{"n4", "127.0.0.1:7271", "127.0.0.1:7170", true}, // loopback on the same machine
	} {
		if got := sharesHTTPAddr(m, &partition.Node{ID: c.id, PeerAddr: c.peer, HTTPAddr: c.http}); got != c.want {
			t.Errorf("%+v: got %v, want %v", c, got, c.want)
		}
	}
}
