package mapclient

import (
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/transport"
)

type rejectedLink struct {
	transport.Link
	rejection *transport.RejectedError
}

func (l rejectedLink) Err() error { return l.rejection }

// A stale coordinator may catch up, so the client must not give up on it.
func TestStaleCoordinatorIsKnownByCode(t *testing.T) {
	t.Parallel()
	c := New(t.Context(), Config{IsFollower: true}, nil)
	c.generation.Store(2)
	_, stale := c.verify(protocol.Handshake{Role: protocol.RoleCoordinator, Name: "c1", ClusterID: "a", Generation: 1}.Encode(), nil)
	if stale == nil {
		t.Fatal("the client accepts a coordinator of an earlier generation")
	}

	for rejection, want := range map[transport.RejectedError]bool{
		{Code: transport.RejectCodeOf(stale), Reason: "reworded"}: false,
		{Reason: stale.Error()}:                                   true,
	} {
		c.links.Store(&[]*coordinatorLink{{transport: rejectedLink{rejection: &rejection}}})
		if _, got := c.allRejected(); got != want {
			t.Errorf("%+v: gives up: got %v, want %v", rejection, got, want)
		}
	}
}
