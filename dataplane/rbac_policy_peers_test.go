package dataplane

import (
	"encoding/hex"
	"errors"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// policyCluster has three nodes whose policy contains the tokens revoked and kept. The requests go to n1.
type policyCluster struct {
	*testCluster
	newer                *access.Policy // it lacks the token revoked, has the token added, and revokes a certificate
	revoked, kept, added string
}

func newPolicyCluster(t *testing.T, v partition.ClusterVersion) *policyCluster {
	t.Helper()
	c := &policyCluster{testCluster: newClusterAt(t, v, 3, 8, func(c *Config) { c.Authorization.Enabled = true })}
	newToken := func(id byte) (access.Token, string) {
		token, text := access.NewToken(access.TokenRandomness{id})
		token.Role = "admin"
		return token, text
	}

	var revoked, kept, added access.Token
	revoked, c.revoked = newToken(1)
	kept, c.kept = newToken(2)
	added, c.added = newToken(3)
	c.send(&access.Policy{Version: 7, Tokens: []access.Token{revoked, kept}}, "n1", "n2", "n3")
	c.newer = &access.Policy{Version: 8, Tokens: []access.Token{kept, added}, Revocations: []access.Revocation{{Subject: "ab"}}}
	return c
}

// send gives some nodes a policy, as a coordinator would.
func (c *policyCluster) send(p *access.Policy, to ...partition.NodeID) {
	c.t.Helper()
	if err := p.Validate(); err != nil {
		c.t.Fatal(err)
	}
	for _, id := range to {
		if err := c.clusterClient(id).config.OnRBACPolicy(p); err != nil {
			c.t.Fatal(err)
		}
	}
}

// pass lets virtual time pass.
func (c *policyCluster) pass(d time.Duration) { wait.Sleep(c.t.Context(), d) }

// want checks which tokens n1 accepts, and the reason why it is not ready.
func (c *policyCluster) want(when string, notReady error, valid ...string) {
	c.t.Helper()
	for name, token := range map[string]string{"revoked": c.revoked, "kept": c.kept, "added": c.added} {
		want := http.StatusUnauthorized
		if slices.Contains(valid, token) {
			want = http.StatusNotFound
		}
		if got := c.getWithToken("/v1/kv/k", token); got != want {
			c.t.Errorf("%s: token %s: got status %d, want %d", when, name, got, want)
		}
	}
	if err := c.node("n1").backend.Ready(); !errors.Is(err, notReady) {
		c.t.Errorf("%s: got the readiness %v, want %v", when, err, notReady)
	}
}

func TestNodeWithoutCoordinatorsLearnsRevocationsFromPeers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newPolicyCluster(t, partition.LatestClusterVersion)
		c.pass(5 * time.Second)
		c.coordinators.isDown.Store(true)
		c.pass(time.Minute)
		c.want("without coordinators", nil, c.revoked, c.kept)

		c.send(c.newer, "n2")
		c.pass(10 * time.Second)
		c.want("with the word of one peer", nil, c.revoked, c.kept)

		c.send(&access.Policy{Version: c.newer.Version}, "n3")
		c.pass(10 * time.Second)
		c.want("with peers that disagree", nil, c.revoked, c.kept)

		c.newer.Version++
		c.send(c.newer, "n2", "n3")
		c.pass(2 * policyCheckInterval)
		c.want("with the word of two peers", errOutdatedPolicy, c.kept)

		policy := c.node("n1").requests.Authorizer.Policy()
		for serial, want := range map[string]error{"ab": access.ErrRevoked, "cd": nil} {
			if _, err := policy.Authenticate(access.Identity{Name: "client/admin", Serial: serial}, 1); !errors.Is(err, want) {
				t.Errorf("admin certificate %s: got %v, want %v", serial, err, want)
			}
		}
		if id := policyID(c.node("n1").policyOffer.reply(nil)); id.version() != 7 {
			t.Errorf("n1 offers version %d to its peers, want 7, which a coordinator sent", id.version())
		}

		c.send(c.newer, "n1")
		c.want("with the policy of the coordinators", nil, c.kept, c.added)
	})
}

func TestRestrictionOutlastsPeers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newPolicyCluster(t, partition.LatestClusterVersion)
		c.coordinators.isDown.Store(true)
		c.send(c.newer, "n2", "n3")
		c.pass(5 * time.Second)

		c.stop("n2")
		c.stop("n3")
		c.pass(time.Minute)
		if got := c.getWithToken("/v1/caller", c.revoked); got != http.StatusUnauthorized {
			t.Errorf("got status %d for the revoked token, want 401", got)
		}
	})
}

func TestCoordinatorsOverrulePeers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newPolicyCluster(t, partition.LatestClusterVersion)
		c.send(c.newer, "n2", "n3")
		c.pass(10 * time.Second)
		c.want("with contact to the coordinators", nil, c.revoked, c.kept)

		c.coordinators.isDown.Store(true)
		c.pass(2 * policyCheckInterval)
		c.coordinators.isDown.Store(false)
		c.pass(2 * policyCheckInterval)
		c.want("while the coordinators may still send the policy", errOutdatedPolicy, c.kept)

		c.pass(overrulingChecks * policyCheckInterval)
		c.want("after they have not", nil, c.revoked, c.kept)
	})
}

func TestFrozenCoordinatorsDoNotOverrulePeers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newPolicyCluster(t, partition.LatestClusterVersion)
		c.coordinators.isFrozen.Store(true)
		c.send(c.newer, "n2", "n3")
		c.pass(time.Minute)
		c.want("while the map is frozen", errOutdatedPolicy, c.kept)
	})
}

func TestPeersAreAskedForPoliciesFromClusterVersion5(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newPolicyCluster(t, partition.ClusterVersion4)
		c.send(c.newer, "n2", "n3")
		c.pass(5 * time.Second)
		c.coordinators.isDown.Store(true)
		c.pass(10 * time.Second)
		c.want("at cluster version 4", nil, c.revoked, c.kept)
	})
}

// Never change what this test expects, because nodes of different releases exchange these bytes.
func TestPolicyRequestsAreFixed(t *testing.T) {
	t.Parallel()
	var offer policyOffer
	if _, err := offer.set(&access.Policy{Version: 7}); err != nil {
		t.Fatal(err)
	}

	id := offer.reply(nil)
	const want = "0000000000000007" + "529c7bcdf5ae85af6369f65b73dcb263130bb5934422a89445c5a69723bd5aab"
	if got := hex.EncodeToString(id); got != want || wire.PolicyRequest != 0x84 {
		t.Errorf("got the ID %s for request %#x, want %s for 0x84", got, wire.PolicyRequest, want)
	}
	if got := string(offer.reply(id)); got != `{"version":7}` {
		t.Errorf("got the policy %s, want that of version 7", got)
	}
	if got := offer.reply(id[1:]); got != nil {
		t.Errorf("got %q for another ID, want no reply", got)
	}
}
