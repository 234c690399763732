package raftgroup_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// oldCoordinator accepts connections as c2 with a program that knows only the first level. It answers nothing.
type oldCoordinator struct{}

func (oldCoordinator) Up(transport.Conn)                            {}
func (oldCoordinator) Down(transport.Conn, error)                   {}
func (oldCoordinator) Message(transport.Conn, []byte)               {}
func (oldCoordinator) Request(transport.Conn, []byte, func([]byte)) {}

func (o oldCoordinator) listen(t *testing.T, g *coordinatortest.Group) {
	t.Helper()
	l, err := g.Host("c2").Listen(coordinatortest.PeerAddr("c2"), transport.Options{
		Handshake: protocol.Handshake{Role: protocol.RoleCoordinator, Name: "c2", Store: 2, Levels: partition.LevelRange{Cluster: partition.FirstLevel.Mark()}}.Encode,
		Verify:    func([]byte, *certs.Peer) (any, error) { return o, nil }, Handler: o,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
}

func send(t *testing.T, g *coordinatortest.Group, method, path, body string) *httptest.ResponseRecorder {
	t.Helper()
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	g.Leader().Handler().ServeHTTP(w, r)
	return w
}

// The tests of this package know the trial level, so a new cluster has it.
func TestOldCoordinatorIsNotAdded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Start()
		oldCoordinator{}.listen(t, g)
		if w := send(t, g, http.MethodPost, "/v1/coordinators/c2/add", `{"peer_addr":"c2:7081"}`); w.Code != http.StatusConflict || !strings.Contains(w.Body.String(), "install that version") {
			t.Errorf("got %d %s, want 409 with the version that is needed", w.Code, w.Body)
		}
	})
}

// Recreated coordinators begin at the first level.
func TestOnlyMembersHoldLevelBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Configure = func(c *coordinator.Config) { c.ClusterID = "recreated" }
		g.Start()
		oldCoordinator{}.listen(t, g)
		send(t, g, http.MethodPost, "/v1/coordinators/c2/add", `{"peer_addr":"c2:7081"}`) // it stays without a vote
		if got := send(t, g, http.MethodGet, "/v1/cluster", "").Body.String(); !strings.Contains(got, `"behind"`) {
			t.Errorf("got %s, want c2 to be behind", got)
		}
		if w := send(t, g, http.MethodPost, "/v1/coordinators/c2/remove", ""); w.Code != http.StatusOK {
			t.Fatalf("remove: got %d %s, want 200", w.Code, w.Body)
		}
		if got := send(t, g, http.MethodGet, "/v1/cluster", "").Body.String(); strings.Contains(got, `"behind"`) {
			t.Errorf("got %s, want no process to be behind", got)
		}
	})
}
