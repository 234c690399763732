package main

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

// newRBACCoordinator is the only coordinator of a cluster. It records the last admin command, and
// responds with a status and a body.
func newRBACCoordinator(t *testing.T, status int, body string) (url string, last *string) {
	t.Helper()
	last = new(string)
	var server *httptest.Server
	server = memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Holdfast-Coordinator", "c1")
		if r.URL.Path == "/v1/cluster" {
			fmt.Fprintf(w, clusterJSON, "c1", strings.TrimPrefix(server.URL, "http://"), "leader")
			return
		}
		sent, _ := io.ReadAll(r.Body)
		*last = r.Method + " " + r.URL.Path + " " + string(sent)
		w.Header().Set("Holdfast-Operation-Id", r.Header.Get("Holdfast-Operation-Id"))
		w.WriteHeader(status)
		io.WriteString(w, body)
	}))
	t.Cleanup(server.Close)
	return server.URL, last
}

const policyChangeApplied = `{"version":9,"missing_nodes":["n3"],"warnings":["the prefix \"team1\" also opens \"team10\""]}`

func TestRBACCommandsSendChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server, last := newRBACCoordinator(t, http.StatusOK, policyChangeApplied)
		for args, want := range map[string]string{
			"user set ci --role reader":               `POST /v1/users/ci {"role":"reader"}`,
			"user delete ci":                          `POST /v1/users/ci/delete {}`,
			"role delete reader --force":              `POST /v1/roles/reader/delete {"force":true}`,
			"token revoke k3j9":                       `POST /v1/tokens/k3j9/revoke {}`,
			"token revoke hf_k3j9_xyz":                `POST /v1/tokens/k3j9/revoke {}`,
			"cert revoke node/n3":                     `POST /v1/certificates/revoke {"subject":"node/n3"}`,
			"cert revoke 0A:1B":                       `POST /v1/certificates/revoke {"subject":"0xa1b"}`,
			"cert unrevoke 0xc1":                      `POST /v1/certificates/unrevoke {"subject":"0xc1"}`,
			"cert unrevoke holdfast://shop/client/ci": `POST /v1/certificates/unrevoke {"subject":"client/ci"}`,
			"role set r --grant read,list:a,b: --grant write: --capability view --literal": `POST /v1/roles/r ` +
				`{"capability":"view","grants":[{"prefix":"a,b:","verbs":["read","list"]},{"prefix":"","verbs":["write"]}]}`,
			"role set r --database 0 --grant read: --grant list:a/": `POST /v1/roles/r ` +
				`{"capability":"none","grants":[{"prefix":".holdfast/db/0/","verbs":["read"]},{"prefix":".holdfast/db/0/a/","verbs":["list"]}]}`,
			"role set r --grant read:\xff\xfe": `POST /v1/roles/r ` +
				`{"capability":"none","grants":[{"prefix_base64":"//4=","verbs":["read"]}]}`,
			"role set r --grant read:a\u00a0": `POST /v1/roles/r ` +
				`{"capability":"none","grants":[{"prefix":"a` + "\u00a0" + `","verbs":["read"]}]}`,
		} {
			code, _, errOut := execute(t, "", append(strings.Split(args, " "), "--server", server)...)
			if code != exitOK || *last != want {
				t.Errorf("%s: got exit code %d and %s, want %s: %s", args, code, *last, want, errOut)
			}
			if !strings.Contains(errOut, "n3") || !strings.Contains(errOut, "team10") {
				t.Errorf("%s: got %q, want the node without the change, and the warning", args, errOut)
			}
		}

		for _, args := range []string{
			"role set r --grant read",
			"role set r --grant reed:a",
			"role set r --capability all",
			"role set r --request-rate 2",
			"role set r --write-rate 1KiB",
			"user set ci",
			"cert revoke n3",
			"cert revoke c1",
			"cert unrevoke c1",
			"token create --role r --ttl 30x",
			"token create --role r --ttl -1d",
		} {
			if code, _, errOut := execute(t, "", append(strings.Split(args, " "), "--server", server)...); code != exitUsage {
				t.Errorf("%s: got exit code %d, want %d: %s", args, code, exitUsage, errOut)
			}
		}
	})
}

// Only the user sees the secret of a new token. The cluster gets its hash.
func TestTokenCreatePrintsToken(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server, last := newRBACCoordinator(t, http.StatusOK, policyChangeApplied)
		code, out, errOut := execute(t, "", "token", "create", "--role", "reader", "--ttl", "30d", "--server", server)
		token := regexp.MustCompile(`^hf_([a-z2-7]{8})_([a-z2-7]{32})\n$`).FindStringSubmatch(out)
		if code != exitOK || token == nil {
			t.Fatalf("got exit code %d and %q, want a token: %s", code, out, errOut)
		}

		var sent struct {
			ID     string `json:"id"`
			Secret string `json:"secret_sha256"`
			Role   string `json:"role"`
			TTL    string `json:"ttl"`
		}
		if err := json.Unmarshal([]byte(strings.TrimPrefix(*last, "POST /v1/tokens ")), &sent); err != nil {
			t.Fatal(err)
		}

		hash := sha256.Sum256([]byte(token[2]))
		if sent.ID != token[1] {
			t.Errorf("sent the ID %q, want %q", sent.ID, token[1])
		}
		if want := hex.EncodeToString(hash[:]); sent.Secret != want {
			t.Errorf("sent the hash %q, want %q", sent.Secret, want)
		}
		if sent.Role != "reader" {
			t.Errorf("sent the role %q, want reader", sent.Role)
		}
		if sent.TTL != "720h0m0s" {
			t.Errorf("sent the TTL %q, want 720h0m0s", sent.TTL)
		}
		if strings.Contains(*last+errOut, token[2]) {
			t.Errorf("got the request %s and the message %q, want the secret %s in neither", *last, errOut, token[2])
		}

		unknown, _ := newRBACCoordinator(t, http.StatusGatewayTimeout, `{"code":"outcome-unknown","detail":"no commit"}`)
		code, out, errOut = execute(t, "", "token", "create", "--role", "reader", "--server", unknown, "--timeout", "1s")
		if code != exitOutcomeUnknown {
			t.Errorf("outcome unknown: got exit code %d, want %d: %s", code, exitOutcomeUnknown, errOut)
		}
		if out != "" {
			t.Errorf("outcome unknown: got the output %q, want no token", out)
		}
		if want := "holdfast token list"; !strings.Contains(errOut, want) {
			t.Errorf("outcome unknown: got %q, want %q in it", errOut, want)
		}
	})
}

func TestRBACLists(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for command, test := range map[string]struct{ body, want string }{
			"user":  {`{"users":[{"name":"ci","role":"reader"}]}`, "ci    reader"},
			"token": {`{"tokens":[{"id":"k3j9","role":"reader","created_at":"2030-01-02T03:04:05.006Z"}]}`, "k3j9   reader  2030-01-02 03:04:05  never"},
			"role": {`{"roles":[{"name":"r","capability":"view","grants":[{"prefix_base64":"/w==","verbs":["read"]},{"prefix":"","verbs":["list","watch"]}]}]}`,
				`r     view        read:"\xff" list,watch:`},
		} {
			server, _ := newRBACCoordinator(t, http.StatusOK, test.body)
			if code, out, errOut := execute(t, "", command, "list", "--server", server); code != exitOK || !strings.Contains(out, test.want) {
				t.Errorf("%s list: got exit code %d and %q, want %q: %s", command, code, out, test.want, errOut)
			}
		}
	})
}

func TestRoleSetNamesWhatItDrops(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server, _ := newRBACCoordinator(t, http.StatusOK, `{"version":9,"roles":[{"name":"r","capability":"view",
			"grants":[{"prefix":"a/","verbs":["read","write"]}],
			"limits":{"requests_per_second":2,"written_bytes_per_second":4096}}]}`)
		for args, want := range map[string]string{
			"r --grant read:a/":     "--grant write:a/ --capability view --request-rate 2 --write-rate 4096B",
			"other --grant read:b/": "",

			"r --grant read,write,list:a/ --capability view --request-rate 3 --write-rate 4096B": "",
		} {
			code, _, errOut := execute(t, "", strings.Fields("role set "+args+" --server "+server)...)
			if _, got, _ := strings.Cut(strings.TrimSpace(errOut), "dropped: "); code != exitOK || got != want {
				t.Errorf("%s: got exit code %d and %q, want %q", args, code, errOut, want)
			}
		}
	})
}

func TestIssuerSetNamesDroppedCA(t *testing.T) {
	t.Parallel()
	ca := writeConfig(t, "the certificate")
	synctest.Test(t, func(t *testing.T) {
		server, _ := newRBACCoordinator(t, http.StatusOK, `{"version":9,"issuers":[{"name":"a","keys_ca":"x"},{"name":"b"}]}`)
		for args, want := range map[string]bool{"a": true, "a --keys-ca " + ca: false, "b": false} {
			line := "issuer set " + args + " --audience x --role r --keys https://login --server " + server
			code, _, errOut := execute(t, "", strings.Fields(line)...)
			if code != exitOK || strings.Contains(errOut, "--keys-ca") != want {
				t.Errorf("%s: got exit code %d and %q, want a warning: %t", args, code, errOut, want)
			}
		}
	})
}

func TestTokenSignRejectsACertificate(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "ca.crt")
	const certificate = "-----BEGIN CERTIFICATE-----\nMAIwAA==\n-----END CERTIFICATE-----\n"
	if err := os.WriteFile(path, []byte(certificate), 0o600); err != nil {
		t.Fatal(err)
	}

	code, _, errOut := execute(t, "", "token", "sign", "ann", "--key", path)
	if code != exitUsage {
		t.Errorf("got exit code %d, want %d: %s", code, exitUsage, errOut)
	}
	if strings.Contains(errOut, "asn1") {
		t.Errorf("got %q, want no error of the asn1 parser in it", errOut)
	}
	if !strings.Contains(errOut, "--signed-tokens") {
		t.Errorf("got %q, want --signed-tokens in it, which tells which file is right", errOut)
	}
}
