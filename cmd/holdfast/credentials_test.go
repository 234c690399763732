package main

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

func tokenFileWith(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestCommandsSendToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Setenv("HOLDFAST_TOKEN", "from-variable\n")
		var got string
		server := memnet.NewHTTPServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { got = r.Header.Get("Authorization") }))
		defer server.Close()
		file := tokenFileWith(t, "from-file\r\n")

		for _, command := range []string{"get k", "status", "quarantine list", "wait-ready", "token list"} {
			args := append(strings.Split(command, " "), "--server", server.URL, "--timeout", "250ms")
			for want, more := range map[string][]string{"Bearer from-variable": nil, "Bearer from-file": {"--token-file", file}} {
				got = ""
				_, _, errOut := execute(t, "", append(args, more...)...)
				if got != want {
					t.Errorf("%s %v: sent %q, want %q: %s", command, more, got, want, errOut)
				}
			}

			code, _, errOut := execute(t, "", append(args, "--token-file", tokenFileWith(t, "my secret"))...)
			if code != exitUsage {
				t.Errorf("%s: got exit code %d, want %d: %s", command, code, exitUsage, errOut)
			}
			if !strings.Contains(errOut, "--token-file") {
				t.Errorf("%s: got %q, want --token-file in it", command, errOut)
			}
			if strings.Contains(errOut, "secret") {
				t.Errorf("%s: got %q, want no secret in it", command, errOut)
			}
		}

		if code, _, errOut := execute(t, "", "get", "k", "--server", "http://192.0.2.1:7070"); code != exitUsage || !strings.Contains(errOut, "https://") {
			t.Errorf("to another machine: got exit code %d and %q, want %d", code, errOut, exitUsage)
		}
	})
}

// A new cluster has only the admin's certificate. With it, an operator makes tokens, and these work.
func TestTokensOfRealCoordinator(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := memnet.NewHTTPServer(nil)
		g := coordinatortest.New(t, 1)
		g.Settings = partition.Settings{Partitions: 4, ReplicationFactor: 1}
		g.Configure = func(c *coordinator.Config) {
			c.Authorization.Enabled = true
			c.AdvertiseHTTPAddr = server.Listener.Addr().String()
		}
		g.Start()

		server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r = r.WithContext(httpaccess.WithIdentity(r.Context(), access.Identity{Name: "client/admin"})) // as TLS does
			g.Coordinator("c1").Handler().ServeHTTP(w, r)
		})
		defer server.Close()
		coordinatortest.Eventually(t, "the cluster", func() bool { return g.Coordinator("c1").Map().ClusterID != "" })

		do := func(wantCode int, wantErr, token, command string) (out string) {
			t.Helper()
			args := append(strings.Split(command, " "), "--server", server.URL)
			if token != "" {
				args = append(args, "--token-file", tokenFileWith(t, token))
			}
			code, out, errOut := execute(t, "", args...)
			if code != wantCode || !strings.Contains(errOut, wantErr) {
				t.Fatalf("%s: got exit code %d, want %d: %s%s, want %q", command, code, wantCode, out, errOut, wantErr)
			}
			return out
		}

		do(exitUsage, "typo", "", "token create --role typo")
		do(exitOK, `"team10"`, "", "role set shop --grant read,list:team1 --capability view")
		do(exitOK, "", "", "role set app --grant read:app/")
		shop := do(exitOK, "Store it now", "", "token create --role shop --ttl 1d")
		admin := do(exitOK, "", "", "token create --role admin")

		do(exitDegraded, "", shop, "status --json") // the cluster has no nodes
		do(exitUsage, "capability admin", shop, "token list")
		app := do(exitOK, "", "", "token create --role app")
		do(exitUsage, "capability view", app, "status")
		do(exitUsage, "capability admin", shop, "user set ci --role viewer")

		do(exitPrecondition, "force", admin, "role delete shop")
		do(exitOK, "", admin, "token revoke "+strings.TrimSpace(shop))
		do(exitUsage, "revoked", shop, "token list")
		do(exitUsage, "revoked", shop, "user set ci --role viewer")
		if list := do(exitOK, "", admin, "token list"); strings.Count(list, "\n") != 3 {
			t.Errorf("got %s, want two tokens", list)
		}

		do(exitOK, "", admin, "token create --role app --ttl 1h")
		brief := do(exitOK, "", admin, "token create --role app --ttl 1s")
		<-time.After(2 * time.Second) // in virtual time
		for line := range strings.Lines(do(exitOK, "", admin, "token list")) {
			if strings.Contains(line, "(expired)") != strings.HasPrefix(line, access.TokenID(brief)) {
				t.Errorf("got %q, want only token %s marked as expired", line, access.TokenID(brief))
			}
		}

		for subject, want := range map[string]string{"client/ci": "created from now on", "0x3f9a": "certificate 0x3f9a is revoked"} {
			if out := do(exitOK, "", admin, "cert revoke "+subject); !strings.Contains(out, want) {
				t.Errorf("cert revoke %s: got %s, want %q in it", subject, out, want)
			}
		}
	})
}
