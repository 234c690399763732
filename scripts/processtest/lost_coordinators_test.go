package processtest

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// permissions are the callers of a secure cluster whose coordinators are lost later.
type permissions struct {
	*accessCluster
	clusterID           string
	token, revokedToken string
	user, revokedUser   *http.Client
}

// grantPermissions starts a cluster with two tokens and two users. Each node has all partitions.
func grantPermissions(t *testing.T, nodes int) *permissions {
	t.Helper()
	c := &accessCluster{start(t, cluster.Options{Nodes: nodes, Replicas: nodes, Partitions: 4, Secure: true}), t}
	c.run("role", "set", "app", "--grant", "read,write:app/")
	c.run("user", "set", "ci", "--role", "app")
	c.run("user", "set", "stolen", "--role", "app")
	c.run("put", "app/k", "v")
	p := &permissions{accessCluster: c, token: c.newToken(), revokedToken: c.newToken()}
	_, p.user = c.clientWith("ci")
	_, p.revokedUser = c.clientWith("stolen")
	var err error
	p.clusterID, err = c.ID(t.Context())
	must(t, err)
	return p
}

func (p *permissions) revoke() {
	p.t.Helper()
	p.run("token", "revoke", idOf(p.revokedToken))
	p.run("cert", "revoke", "client/stolen")
}

// waitForCommand waits until an admin's command at the coordinators has an exit code, and its output has the texts.
func (p *permissions) waitForCommand(code int, texts []string, args ...string) {
	p.t.Helper()
	waitForExitCode(p.t, p.Coordinators, code, texts, append(args, "--certs-dir", p.ClientCerts)...)
}

// canRead reports whether a client with a certificate reads the key.
func (p *permissions) canRead(client *http.Client, m *cluster.Member) bool {
	p.t.Helper()
	request, err := http.NewRequestWithContext(p.t.Context(), http.MethodGet, m.URL()+"/v1/kv/app/k", http.NoBody)
	must(p.t, err)
	response, err := client.Do(request)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode == http.StatusOK
}

// check checks that all nodes enforce the permissions and the revocations.
func (p *permissions) check() {
	t := p.t
	t.Helper()
	waitForReplicas(t, p.Cluster)
	p.run("role", "set", "other", "--grant", "read:other/") // the command returns when all nodes have the coordinators' policy

	for _, m := range p.Nodes {
		waitUntil(t, 20*time.Second, "the token and the user read at "+m.Name, func() error {
			if statusOf(t, m, p.token, "app/k") != http.StatusOK || !p.canRead(p.user, m) {
				return errors.New("rejected")
			}
			return nil
		})
		if got := statusOf(t, m, p.token, "other/k"); got != http.StatusForbidden {
			t.Errorf("a key outside the role at %s: got %d, want 403", m.Name, got)
		}
		if got := statusOf(t, m, p.revokedToken, "app/k"); got != http.StatusUnauthorized {
			t.Errorf("the revoked token at %s: got %d, want 401", m.Name, got)
		}
		if p.canRead(p.revokedUser, m) {
			t.Errorf("the revoked certificate reads at %s", m.Name)
		}
	}
}

// New coordinators take users, tokens, roles and revocations from the nodes, whatever happens before the map is recovered.
func TestPermissionsSurviveLostCoordinators(t *testing.T) {
	t.Parallel()
	for name, meanwhile := range map[string]func(*permissions){
		"nothing happens":           func(*permissions) {},
		"a certificate is revoked":  revokeWhileFrozen,
		"nodes stop after a report": stopAfterReport,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := grantPermissions(t, 3)
			p.revoke()

			killAll(t, p.Members()...)
			must(t, p.RecreateCoordinators(p.clusterID), p.Start())
			p.waitForCommand(0, []string{"n1, n2, n3"}, "recover", "map", "--dry-run")

			meanwhile(p)
			p.waitForCommand(0, nil, "recover", "map", "--yes")
			p.check()
		})
	}
}

// revokeWhileFrozen gives the almost empty policy of the new coordinators a higher version than the nodes' policy has.
func revokeWhileFrozen(p *permissions) {
	t := p.t
	t.Helper()
	for range 60 { // a policy's version is an index of Raft's log, and each rejection is an entry
		_ = p.Send(t.Context(), cluster.RecoverMap("unknown"))
	}
	p.waitForCommand(0, nil, "cert", "revoke", "client/later")
	killAll(t, p.Coordinators...) // the next leader must ask the nodes again
	must(t, p.Start())
}

// stopAfterReport leaves a leader that has the reports of all nodes, and the policy of none.
func stopAfterReport(p *permissions) {
	t := p.t
	t.Helper()
	killAll(t, p.Members()...)
	for _, m := range p.Coordinators {
		must(t, m.Start())
	}
	p.waitForCommand(3, []string{"n1, n2, n3", "users and tokens"}, "recover", "map", "--yes")
	must(t, p.Start())
}

// Two of four nodes miss a revocation, and one of the others is lost with the coordinators. The old policy has
// the majority then, and the only newer one could be forged. The operator decides, as the runbook says.
func TestOutvotedRevocationSurvivesLostCoordinators(t *testing.T) {
	t.Parallel()
	p := grantPermissions(t, 4)
	n1 := p.Nodes[0]
	n2 := p.Nodes[1]
	outdated := p.Nodes[2:]
	killAll(t, outdated...)
	p.revoke()
	killAll(t, append(slices.Clone(p.Coordinators), n1, n2)...)
	must(t, n1.Wipe(), p.RecreateCoordinators(p.clusterID), p.Start())
	p.waitForCommand(3, []string{"newest users and tokens are only on n2", "n3, n4", "rbac-policy.json"}, "recover", "map", "--yes")

	newest, err := os.ReadFile(filepath.Join(n2.Data, "rbac-policy.json"))
	must(t, err)
	for _, m := range outdated {
		must(t, m.Kill(), os.WriteFile(filepath.Join(m.Data, "rbac-policy.json"), newest, 0o600), m.Start())
	}
	p.waitForCommand(0, nil, "recover", "map", "--yes")
	p.check()
}
