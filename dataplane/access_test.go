package dataplane

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// getWithToken returns the status of a GET with a token.
func (c *testCluster) getWithToken(path, token string) int {
	c.t.Helper()
	r, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet, "http://"+c.node("n1").HTTPAddr()+path, http.NoBody)
	if err != nil {
		c.t.Fatal(err)
	}
	r.Header.Set("Authorization", "Bearer "+token)
	response, err := c.client.Do(r)
	if err != nil {
		c.t.Fatal(err)
	}
	response.Body.Close()
	return response.StatusCode
}

// newRBACPolicy returns a policy with a token that may read the keys below "a/", and the token's text.
func newRBACPolicy() (t *access.Policy, text string) {
	token, text := access.NewToken(access.TokenRandomness{1})
	token.Role = "r"
	return &access.Policy{
		Version: 7,
		Tokens:  []access.Token{token},
		Roles:   []access.Role{{Name: "r", Grants: []access.Grant{{Prefix: "a/", Verbs: access.Read}}}},
	}, text
}

// A node authorizes requests against the policy on its disk, even after a restart, and before it gets one from a
// coordinator. Without a policy it denies every token.
func TestRBACPolicySurvivesRestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 1, 8, func(c *Config) { c.Authorization.Enabled = true })
		policy, text := newRBACPolicy()
		check := func(when string, wantOwn, wantOther int) {
			t.Helper()
			for path, want := range map[string]int{"/v1/kv/a/k": wantOwn, "/v1/kv/b": wantOther} {
				if got := c.getWithToken(path, text); got != want {
					t.Errorf("%s: %s: got %d, want %d", when, path, got, want)
				}
			}
		}

		check("before the first policy", http.StatusServiceUnavailable, http.StatusServiceUnavailable)

		if got := c.clusterClient("n1").config; got.RBACPolicy != nil || got.OnRBACPolicy(policy) != nil {
			t.Fatalf("got policy %+v at the first start, want none", got.RBACPolicy)
		}
		check("with a policy", http.StatusNotFound, http.StatusForbidden)

		c.stop("n1")
		path := filepath.Join(c.dirs["n1"], "rbac-policy.json")
		if content, err := os.ReadFile(path); err != nil || strings.Contains(string(content), text[12:]) {
			t.Errorf("got %s, %v, want no secret on disk", content, err)
		}

		c.start("n1")
		check("after a restart", http.StatusNotFound, http.StatusForbidden)
		if got := c.clusterClient("n1").config.RBACPolicy; got == nil || got.Version != 7 {
			t.Errorf("got policy %+v for the coordinators, want version 7", got)
		}

		c.stop("n1")
		if err := os.WriteFile(path, []byte("damaged"), 0o600); err != nil {
			t.Fatal(err)
		}
		c.start("n1")
		check("with a damaged policy", http.StatusServiceUnavailable, http.StatusServiceUnavailable)
	})
}

// With --rbac-policy-timeout, a node without contact to the coordinators soon denies every token.
func TestTokensNeedCoordinators(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 1, 8, func(c *Config) {
			c.Authorization.Enabled = true
			c.Authorization.PolicyTimeout = 1200 * time.Millisecond // the node confirms the policy every second
		})
		policy, text := newRBACPolicy()
		if err := c.clusterClient("n1").config.OnRBACPolicy(policy); err != nil {
			t.Fatal(err)
		}
		waittest.Eventually(t, "the token to be valid", func() bool { return c.getWithToken("/v1/kv/a/k", text) == http.StatusNotFound })
		c.coordinators.isDown.Store(true)
		waittest.Eventually(t, "the token to be rejected", func() bool { return c.getWithToken("/v1/kv/a/k", text) == http.StatusServiceUnavailable })
	})
}
