package main

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

func writeClusterTime(w http.ResponseWriter, now time.Time) {
	w.Header().Set("Holdfast-Node", "n1")
	fmt.Fprintf(w, `{"time":%q,"time_confirmed":true}`, now.Format(time.RFC3339Nano))
}

// clockAnswer is how a server responds to a request for the cluster time.
type clockAnswer string

const (
	tellsTime    clockAnswer = "the cluster time"
	deniesTime   clockAnswer = "a signed token"
	proxyDenies  clockAnswer = "a load balancer"
	hasNoTimeYet clockAnswer = "a node that has just started"
)

// skewedNode is a node of a cluster whose time is ahead of this machine's clock.
type skewedNode struct {
	ahead   time.Duration
	answer  clockAnswer
	batches chan string
}

func startSkewedNode(t *testing.T, ahead time.Duration, answer clockAnswer) (url string, batches <-chan string) {
	t.Helper()
	n := &skewedNode{ahead: ahead, answer: answer, batches: make(chan string, 1)}
	server := memnet.NewHTTPServer(n)
	t.Cleanup(server.Close)
	return server.URL, n.batches
}

func (n *skewedNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	now := time.Now().Add(n.ahead)
	w.Header().Set("Date", now.UTC().Format(http.TimeFormat))
	w.Header().Set("Holdfast-Node", "n1")

	switch {
	case r.URL.Path == "/v1/kv":
		io.WriteString(w, `{"items":[{"key":"plain","value":"v"},{"key":"session","value":"v","expires_in":3600}]}`)
	case r.URL.Path == "/v1/batch":
		batch, _ := io.ReadAll(r.Body)
		n.batches <- string(batch)
		results := strings.Repeat(`,{"status":200,"etag":"\"0000002a-7\""}`, strings.Count(string(batch), `"op"`))
		fmt.Fprintf(w, `{"results":[%s]}`, results[1:])
	case r.URL.Path == "/v1/caller", n.answer == hasNoTimeYet:
		io.WriteString(w, `{}`)
	case n.answer == tellsTime:
		writeClusterTime(w, now)
	case n.answer == proxyDenies:
		w.Header().Del("Holdfast-Node")
		w.WriteHeader(http.StatusForbidden)
	default:
		w.WriteHeader(http.StatusForbidden)
		io.WriteString(w, `{"code":"permission-denied"}`)
	}
}

// sessionLine returns the line of an export for a key that expires in an hour.
func sessionLine(ahead time.Duration) string {
	expiresAt := time.Now().Add(ahead + time.Hour).UTC().Format(time.RFC3339)
	return fmt.Sprintf(`{"key":"session","value":"v","expires_at":%q}`, expiresAt)
}

// A wrong clock on the machine of a command never changes an expiry. If it cannot be corrected, the command fails.
func TestExportAndImportUseClusterTime(t *testing.T) {
	t.Parallel()
	for _, answer := range []clockAnswer{tellsTime, deniesTime, proxyDenies, hasNoTimeYet} {
		for _, ahead := range []time.Duration{0, 2 * time.Hour, -2 * time.Hour} {
			mustFail := ahead != 0 && answer != tellsTime
			const reason = "differ by 2h0m"

			t.Run(fmt.Sprintf("export with %s, %v", answer, ahead), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					server, _ := startSkewedNode(t, ahead, answer)
					_, want, _ := strings.Cut(sessionLine(ahead), `"expires_at"`)

					code, out, errOut := execute(t, "", "export", "--snapshot=false", "--server", server)
					switch {
					case mustFail && (code != exitNotApplied || !strings.Contains(errOut, reason)):
						t.Errorf("got exit code %d and %q, want %d and %q", code, errOut, exitNotApplied, reason)
					case !mustFail && (code != exitOK || !strings.Contains(out, want)):
						t.Errorf("got exit code %d and %s, want %s in it: %s", code, out, want, errOut)
					}
				})
			})

			t.Run(fmt.Sprintf("import with %s, %v", answer, ahead), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					server, batches := startSkewedNode(t, ahead, answer)
					session := sessionLine(ahead) + "\n" + exportEnd + "\n"
					began := time.Now()

					code, out, errOut := execute(t, `{"key":"plain","value":"v"}`+"\n"+session, "import", "--server", server)
					batch := <-batches // the key without a TTL is imported in any case
					want := fmt.Sprintf(`"ttl":"%v"`, time.Hour-time.Since(began))
					switch {
					case mustFail && (code != exitNotApplied || out != session || !strings.Contains(errOut, reason)):
						t.Errorf("got exit code %d, %q and %q, want %d, the session and %q", code, out, errOut, exitNotApplied, reason)
					case !mustFail && (code != exitOK || !strings.Contains(batch, want)):
						t.Errorf("got exit code %d and the batch %s, want %s in it: %s", code, batch, want, errOut)
					}
				})
			})
		}
	}
}
