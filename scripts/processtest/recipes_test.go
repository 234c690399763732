package processtest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

var functionDefinition = regexp.MustCompile(`^\w+\(\) \{`)

// startWorker starts a shell that has the functions of recipes.md.
func startWorker(t *testing.T, nodes ...*cluster.Member) *shell {
	t.Helper()
	s := startNodeShell(t, nodes...)
	s.run(shownCommand{text: "export HOLDFAST_TIMEOUT=2m"})
	for _, c := range shownCommands(t, "../../docs/use/recipes.md") {
		if functionDefinition.MatchString(c.text) {
			c.text = atNode(c.text, nodes[0])
			s.run(c)
		}
	}
	return s
}

// want runs a command, and checks its output as that of a document.
func (s *shell) want(command string, output ...string) {
	s.t.Helper()
	c := shownCommand{text: command, want: output}
	if err := c.verify(s.run(c)); err != nil {
		s.t.Fatalf("$ %s\n%v", command, err)
	}
}

// startLateProxy starts a proxy that forwards all requests. It holds the responses back until resume is called,
// and then loses the first one. applied is closed when the node has responded to the first request.
func startLateProxy(t *testing.T, node *cluster.Member) (addr string, applied <-chan struct{}, resume func()) {
	t.Helper()
	responded := make(chan struct{})
	resumed := make(chan struct{})
	var responses atomic.Int32
	proxy := httptest.NewServer(&httputil.ReverseProxy{
		Transport: &http.Transport{DisableKeepAlives: true},
		Rewrite:   func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: node.HTTP}) },
		ModifyResponse: func(*http.Response) (err error) {
			if responses.Add(1) == 1 {
				close(responded)
				err = http.ErrAbortHandler
			}
			<-resumed
			return err
		},
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
	})

	resume = sync.OnceFunc(func() { close(resumed) })
	t.Cleanup(func() { resume(); proxy.Close() })
	return proxy.Listener.Addr().String(), responded, resume
}

// A worker retries a request after its lock has got another owner. The response says that the request has
// succeeded, but the worker does not take the lock for its own, and cannot disturb the new owner.
func TestLockRecipeHasOneOwner(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	for _, test := range []struct{ request, before string }{{"take", ":"}, {"renew", "ttl=600; take first"}} {
		t.Run(test.request, func(t *testing.T) {
			t.Parallel()
			node := start(t, cluster.Options{Nodes: 3, Partitions: 4}).Nodes[0]
			proxy, applied, resume := startLateProxy(t, node)
			first, second := startWorker(t, node), startWorker(t, node)

			first.want(test.before)
			first.want("ttl=1; { HOLDFAST_SERVER=" + proxy + " " + test.request + " first || owns || echo lost; } > response &")
			select {
			case <-applied:
			case <-time.After(time.Minute):
				t.Fatal("the request has not arrived")
			}

			waitUntil(t, time.Minute, "the second worker has the lock", func() error {
				take := shownCommand{text: "ttl=600; take second && echo mine", want: []string{"...", "mine"}}
				return take.verify(second.run(take))
			})

			resume()
			first.want("wait; cat response", `{"succeeded":true,...}`, "lost")
			first.want("renew first || release first", `{"succeeded":false,...}`, `{"succeeded":false,...}`)
			second.want("renew second && holdfast get '{report}token'", `{"succeeded":true,...}`, "2")
		})
	}
}

// Concurrent workers neither overdraw an account nor share an address.
func TestTransferAndIndexRecipesUnderContention(t *testing.T) {
	t.Parallel()
	worker := startWorker(t, start(t, cluster.Options{Nodes: 3, Partitions: 16}).Nodes[0])
	worker.want("holdfast put accounts/ada 100")
	worker.want("(for i in {1..5}; do transfer ada bob 30 || echo \"code $?\" & done; wait) | grep -c 'code 3'", "2")
	worker.want(`echo $(holdfast get accounts/ada) $(holdfast get accounts/bob)`, "10 90")
	worker.want(`(for i in {1..5}; do register $i ada@example.com & done; wait) | grep -o '"succeeded":true'`, `"succeeded":true`)
	worker.want(`[[ $(holdfast list --prefix users/) == users/$(holdfast get emails/ada@example.com) ]] && echo unique`, "unique")
}

// Other workers have claimed the oldest 100 jobs. A worker finds the next one, and no job is claimed twice.
func TestQueueRecipeLooksBeyondClaimedJobs(t *testing.T) {
	t.Parallel()
	node := start(t, cluster.Options{Nodes: 3, Partitions: 4}).Nodes[0]
	user := newClient(t, client.Config{}, node)
	puts := []client.Op{client.PutOp("jobs/{100}", nil)}
	for i := range 100 {
		puts = append(puts, client.PutOp(fmt.Sprintf("jobs/{%03d}", i), nil), client.PutOp(fmt.Sprintf("claims/{%03d}", i), []byte("other")))
	}
	_, err := user.Batch(t.Context(), puts)
	must(t, err)

	worker := startWorker(t, node)
	worker.want("claim first", "{100}")
	worker.want("holdfast list --prefix attempts/", "attempts/{100}")
}
