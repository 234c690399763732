package redis

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/sandbox"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

// wantNoScripts checks that each command for scripts gets an error, and leaves the cache empty.
func wantNoScripts(t *testing.T, n *testNode, c testConn, want string) {
	t.Helper()
	digest := interpreter.Digest([]byte("return"))
	for _, command := range []string{
		"EVAL return 0", "EVAL return 1 k", "EVAL_RO return 0", "EVALSHA " + digest + " 0", "EVALSHA_RO " + digest + " 0",
		"SCRIPT LOAD return", "SCRIPT EXISTS " + digest, "SCRIPT FLUSH",
	} {
		step := command + " -> -" + want + "\n"
		c.run(step + "MULTI -> +OK\n" + step + "EXEC -> -EXECABORT ...")
	}
	if _, ok := n.server.scripts.get(digest); ok {
		t.Error("a rejected script is in the cache")
	}
}

func TestScriptsNeedGrant(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(t *testing.T, n *testNode) {
		token, text := access.NewToken(access.TokenRandomness{200})
		token.Role = "viewer"
		n.changePolicy(access.CreateToken{Token: token})
		wantNoScripts(t, n, n.dialWith(text), "NOPERM ...")
		n.dialWith(n.newToken(access.Read, "a/")).run("EVAL return(1) 0 -> :1")
	})
}

func TestDisabledScripts(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.server.limits.DisableScripts = true
		wantNoScripts(t, n, n.dial(StandalonePort), errScriptsDisabled.Error())
	})
}

func TestScriptsCountForTheirRole(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(t *testing.T, n *testNode) {
		n.server.workers = sandbox.NewPool(2, time.Minute)
		busy := n.dialWith(n.newToken(access.Read, ""))
		role := n.server.requests.RBACPolicy().Tokens[0].Role
		other := n.dialWith(n.newToken(access.Read, ""))
		_, err := n.server.workers.Run(t.Context(), &sandbox.Script{Role: role, Reserve: func(int) error {
			busy.run("EVAL return 0 -> -TRYAGAIN ...\n EVAL_RO return 1 k -> -TRYAGAIN ...\n SCRIPT LOAD return -> -TRYAGAIN ...")
			other.run("EVAL return 0 -> nil\n EVAL_RO return 1 k -> nil")
			return nil
		}})
		noError(t, err)
	})
}
