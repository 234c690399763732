package coordinator_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

func init() { partition.EnableTrialClusterVersion() }

// silentCoordinator accepts connections as c2 with a binary that lacks the trial cluster version. It never replies.
type silentCoordinator struct{}

func (silentCoordinator) Up(transport.Conn)                            {}
func (silentCoordinator) Down(transport.Conn, error)                   {}
func (silentCoordinator) Message(transport.Conn, []byte)               {}
func (silentCoordinator) Request(transport.Conn, []byte, func([]byte)) {}

// listenAsC2 starts a silentCoordinator. Unless rejection is nil, it rejects every caller.
func listenAsC2(t *testing.T, g *coordinatortest.Group, clusterID string, rejection error) {
	t.Helper()
	o := silentCoordinator{}
	l, err := g.Host("c2").Listen(coordinatortest.PeerAddr("c2"), transport.Options{
		Handshake: protocol.Handshake{
			Role:      protocol.RoleCoordinator,
			Name:      "c2",
			Store:     2,
			ClusterID: clusterID,
			ClusterVersions: partition.ClusterVersionRange{
				Highest: partition.OldestSupportedClusterVersion,
				Cluster: partition.FirstClusterVersion.Mark(),
			},
		}.Encode,
		Verify: func([]byte, *certs.Peer) (any, error) { return o, rejection }, Handler: o,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
}

func send(t *testing.T, g *coordinatortest.Group, method, path, body string) *httptest.ResponseRecorder {
	t.Helper()
	w := httptest.NewRecorder()
	r := httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	g.Leader().Handler().ServeHTTP(w, r)
	return w
}

// The links to the coordinator that starts last wait to connect again, while its own requests bootstrap the group.
func TestNewClusterHasHighestClusterVersion(t *testing.T) {
	t.Parallel()
	for delay := 5 * time.Second; delay < 7*time.Second; delay += 100 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			g := coordinatortest.New(t, 3)
			g.Start("c1", "c2")
			time.Sleep(delay) //nolint:forbidigo // virtual time
			g.Start("c3")
			if got := g.Leader().Map().ClusterVersion; got != partition.HighestClusterVersion() {
				t.Errorf("c3 starts after %v: got cluster version %d, want %d", delay, got, partition.HighestClusterVersion())
			}
		})
	}
}

// lateNames is a host that cannot resolve the name of one peer until a given time.
type lateNames struct {
	*memnet.Host
	peerAddr string
	until    time.Time
}

func (h lateNames) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if addr == h.peerAddr && time.Now().Before(h.until) {
		return nil, &net.DNSError{Err: "no such host", Name: addr, IsNotFound: true}
	}
	return h.Host.Dial(ctx, addr)
}

// Each coordinator lacks the name of the next one, so whichever is elected cannot ask one member for its version.
func TestFirstLeaderWaitsForNamesOfMembers(t *testing.T) {
	t.Parallel()
	next := map[string]string{"c1": "c2", "c2": "c3", "c3": "c1"}
	for delay, want := range map[time.Duration]partition.ClusterVersion{
		30 * time.Second: partition.HighestClusterVersion(),
		time.Hour:        partition.OldestSupportedClusterVersion,
	} {
		synctest.Test(t, func(t *testing.T) {
			g := coordinatortest.New(t, 3)
			until := time.Now().Add(delay)
			g.Configure = func(c *coordinator.Config) {
				c.Network = transport.New(lateNames{g.Network.Host(c.ID), coordinatortest.PeerAddr(next[c.ID]), until})
			}
			g.Start()

			time.Sleep(40 * time.Second) //nolint:forbidigo // virtual time
			if got := g.Leader().Map().ClusterVersion; got != want {
				t.Errorf("names resolve after %v: got cluster version %d, want %d", delay, got, want)
			}
		})
	}
}

// The tests of this package know the trial cluster version, so a new cluster has it.
func TestOldCoordinatorIsNotAdded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Start()
		listenAsC2(t, g, "", nil)
		if w := send(t, g, http.MethodPost, "/v1/coordinators/c2/add", `{"peer_addr":"c2:7081"}`); w.Code != http.StatusConflict ||
			!strings.Contains(w.Body.String(), "install that release") {
			t.Errorf("got %d %s, want 409 with the version that is needed", w.Code, w.Body)
		}
	})
}

// A coordinator with an empty directory learns the cluster version only from a member's rejection.
func TestOldCoordinatorWithEmptyDirectoryStops(t *testing.T) {
	t.Parallel()
	withoutCode := &partition.ClusterVersionError{
		Needed:  partition.ClusterVersionMark{ClusterVersion: 7, Release: "7.0.0"},
		Highest: partition.HighestClusterVersion(),
	}
	tooOld := transport.WithRejectCode(transport.RejectBinaryTooOld, errors.New(`reworded: it needs holdfast release "7.0.0"`))

	for name, c := range map[string]struct {
		id        string
		delay     time.Duration // until c2 listens
		rejection error
	}{
		"an initial member":         {"c1", 0, tooOld},
		"a coordinator to add":      {"c4", 0, tooOld},
		"a member that is late":     {"c4", time.Minute, tooOld},
		"another kind of rejection": {"c1", 0, errors.New("not now")},
		"the text without the code": {"c1", 0, withoutCode},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				g := coordinatortest.New(t, 3)
				reject := func() { listenAsC2(t, g, "", c.rejection) }
				if c.delay == 0 {
					reject()
				} else {
					time.AfterFunc(c.delay, reject)
				}

				started, err := g.TryStart(c.id)
				if err == nil {
					defer g.Stop(c.id)
					select {
					case <-started.Done():
						err = started.Err()
					case <-time.After(c.delay + time.Minute):
					}
				}
				if stops := errors.Is(c.rejection, tooOld); stops != (err != nil) ||
					(stops && !strings.Contains(err.Error(), `needs holdfast release "7.0.0"`)) {
					t.Errorf("got %v after the rejection %q, want it to stop only if it is too old, with the version", err, c.rejection)
				}
			})
		})
	}
}

// Recreated coordinators begin at the oldest supported cluster version.
func TestOnlyMembersHoldClusterVersionBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Configure = func(c *coordinator.Config) { c.ClusterID = "recreated" }
		g.Start()
		listenAsC2(t, g, "", nil)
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

// The cluster runs the previous release, but nobody has finished that upgrade.
func TestNewServersDoNotJoinOldCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		listenAsC2(t, g, "old", nil)
		want := partition.FirstClusterVersion.CheckSupported().Error()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		config := g.ClusterConfig("n1")
		config.Coordinators = []string{coordinatortest.PeerAddr("c2")}
		if _, err := cluster.Join(ctx, config); !errors.Is(err, cluster.ErrFenced) || !strings.Contains(err.Error(), want) {
			t.Errorf("node: got %v, want a permanent rejection with %q", err, want)
		}

		started, err := g.TryStart("c1")
		if err == nil {
			defer g.Stop("c1")
			select {
			case <-started.Done():
				err = started.Err()
			case <-ctx.Done():
			}
		}
		if !errors.Is(err, partition.ErrUpgradeSkipped) {
			t.Errorf("coordinator: got %v, want ErrUpgradeSkipped", err)
		}
	})
}
