package coordinator_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
)

func TestLeaderWithWrongClockKeepsValidTokens(t *testing.T) {
	t.Parallel()
	const days = 72 * time.Hour
	for name, test := range map[string]struct {
		coordinators             int
		leaderSkew, nodeSkew     time.Duration
		wantsToken, wantsFinding bool
	}{
		"outvoted":                    {3, days, 0, true, true},
		"outvoted by the only node":   {1, days, 0, true, true},
		"misled by the only node":     {1, 0, days, true, true},
		"the days have really passed": {1, days, days, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				g := coordinatortest.New(t, test.coordinators)
				g.Settings = partition.Settings{Partitions: 4, ReplicationFactor: 1}
				g.Configure = func(c *coordinator.Config) { c.Authorization.Enabled = true }
				g.Start()
				leader := g.Leader()

				node := dataNodeConfig(nodeConfig(g, 1, numbered(1), numbered(0)))
				node.OnRBACPolicy = new(policyStore).store
				node.ClusterClock = clusterclock.New(clusterclock.Server{ID: "n1"})
				joined, err := mapclient.Join(t.Context(), node)
				if err != nil {
					t.Fatal(err)
				}
				defer joined.Close(t.Context())

				secret := strings.Repeat("1", 64)
				changePolicy(t, leader, "/v1/tokens", fmt.Sprintf(`{"id":"shop","role":"viewer","secret_sha256":%q,"ttl":"1h"}`, secret))

				leader.SimulateSkew(test.leaderSkew)
				node.ClusterClock.SimulateSkew(test.nodeSkew)
				<-time.After(3 * time.Second)
				changePolicy(t, leader, "/v1/users/ci", `{"role":"viewer"}`)

				var tokens, status string
				requestAsAdmin(t, leader, http.MethodGet, "/v1/tokens", "", &tokens)
				requestAsAdmin(t, leader, http.MethodGet, "/v1/status?fresh=true", "", &status)
				if strings.Contains(tokens, "shop") != test.wantsToken || strings.Contains(status, "clock-skew") != test.wantsFinding {
					t.Errorf("got the tokens %s and the status %s, want %+v", tokens, status, test)
				}
			})
		})
	}
}

// The coordinator measures the clock of a new node only a second after it has connected.
func TestFirstTokenIsDatedByClusterTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Settings = partition.Settings{Partitions: 4, ReplicationFactor: 1}
		g.Configure = func(c *coordinator.Config) { c.Authorization.Enabled = true }
		g.Start()
		leader := g.Leader()
		leader.SimulateSkew(72 * time.Hour)
		node := dataNodeConfig(nodeConfig(g, 1, numbered(1), numbered(0)))
		node.OnRBACPolicy = new(policyStore).store
		joined, err := mapclient.Join(t.Context(), node)
		if err != nil {
			t.Fatal(err)
		}
		defer joined.Close(t.Context())

		secret := strings.Repeat("1", 64)
		changePolicy(t, leader, "/v1/tokens", fmt.Sprintf(`{"id":"shop","role":"viewer","secret_sha256":%q,"ttl":"1h"}`, secret))
		var tokens string
		requestAsAdmin(t, leader, http.MethodGet, "/v1/tokens", "", &tokens)
		if want := time.Now().Add(time.Hour).UTC().Format(`"expires_at":"2006-01-02T15`); !strings.Contains(tokens, want) {
			t.Errorf("got the tokens %s, want %s", tokens, want)
		}
	})
}
