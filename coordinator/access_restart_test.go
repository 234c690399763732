package coordinator_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// A coordinator that starts again has the tokens of its last snapshot, until it hears from the leader. The leader
// must not apply a command that comes with a token which was revoked since.
func TestRestartedCoordinatorPassesOnNoCommandsOfRevokedTokens(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Settings = partition.Settings{Partitions: 4, ReplicationFactor: 1}
		g.Configure = func(c *coordinator.Config) {
			c.Authorization.Enabled = true
			c.SnapshotEntries = 2
			c.Timings.RaftSnapshotInterval = 5 * time.Millisecond
		}
		g.Start()
		leader := g.Leader()
		follower := g.IDs[0]
		if follower == leader.ID() {
			follower = g.IDs[1]
		}

		token, text := access.NewToken(access.TokenRandomness{7})
		secret, _ := token.Secret.MarshalText()
		created := changePolicy(t, leader, "/v1/tokens", fmt.Sprintf(`{"id":%q,"secret_sha256":%q,"role":"admin"}`, token.ID, secret))
		for i := range 5 { // so that a snapshot is due
			changePolicy(t, leader, fmt.Sprintf("/v1/users/other%d", i), `{"role":"viewer"}`)
		}
		coordinatortest.Eventually(t, "a snapshot with the token", func() bool {
			snapshots, _ := os.ReadDir(filepath.Join(g.DataDir(follower), "snapshots"))
			for _, s := range snapshots { // TERM-INDEX-TIME
				if parts := strings.Split(s.Name(), "-"); len(parts) == 3 {
					if index, err := strconv.ParseUint(parts[1], 10, 64); err == nil && index >= created.Version {
						return true
					}
				}
			}
			return false
		})

		// The follower misses the revocation, and cannot learn of it after its restart.
		g.Stop(follower)
		changePolicy(t, leader, "/v1/tokens/"+token.ID+"/revoke?timeout=2s", "")
		isolate(g, follower)
		g.Start(follower)
		restarted := g.Coordinator(follower)
		if status, got := requestWithToken(t, restarted, text, http.MethodGet, "/v1/plan"); status != http.StatusOK {
			t.Fatalf("got %d %s, want that the coordinator does not know of the revocation yet", status, got)
		}

		var requests sync.WaitGroup
		for i := range 50 {
			requests.Go(func() {
				var got string
				status := requestWith(t, restarted, http.MethodPost, fmt.Sprintf("/v1/users/evil%d?timeout=10s", i),
					`{"role":"admin"}`, &got, func(r *http.Request) *http.Request {
						r.Header.Set("Authorization", "Bearer "+text)
						return r
					})
				if status != http.StatusUnauthorized {
					t.Errorf("command with a revoked token: got %d %s, want 401", status, got)
				}
			})
		}
		<-time.After(50 * time.Millisecond) // most of them wait for a leader
		g.Heal()
		requests.Wait()

		var users string
		requestAsAdmin(t, leader, http.MethodGet, "/v1/users", "", &users)
		if strings.Contains(users, "evil") {
			t.Errorf("the leader has applied commands of a revoked token: %s", users)
		}
	})
}

// The leader accepts what an older policy than its own allows, unless a caller has lost a permission since. Otherwise
// commands at other coordinators would wait while many users are added.
func TestForwardedCommandsWaitForLostPermissions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Settings = partition.Settings{Partitions: 4, ReplicationFactor: 1}
		g.Configure = func(c *coordinator.Config) { c.Authorization.Enabled = true }
		g.Start()
		leader := g.Leader()
		other := g.IDs[0]
		if other == leader.ID() {
			other = g.IDs[1]
		}
		forward := func(version uint64) protocol.Code {
			drain := protocol.Encode(protocol.AdminRequest{Action: protocol.ActionDrain, Node: "absent", Operation: "drain-1"})
			reply, _ := call(t, g, leader, protocol.Handshake{Role: protocol.RoleCoordinator, Name: other}, protocol.ForwardedRequest{
				Timeout: coordinatortest.Timeout, Request: drain, RBACPolicyVersion: version,
			}).(protocol.Reply)
			return reply.Code
		}

		first := changePolicy(t, leader, "/v1/users/ann", `{"role":"admin"}`).Version
		changePolicy(t, leader, "/v1/users/bob", `{"role":"admin"}`)
		if code := forward(first); code != protocol.Rejected {
			t.Errorf("after a new user: got code %v, want the reply that there is no such node", code)
		}

		last := changePolicy(t, leader, "/v1/users/ann", `{"role":"viewer"}`).Version
		if code := forward(last - 1); code != protocol.Retry {
			t.Errorf("after a user has lost permissions: got code %v, want Retry", code)
		}
		if code := forward(last); code != protocol.Rejected {
			t.Errorf("with the newest policy: got code %v, want the reply that there is no such node", code)
		}
	})
}
