package processtest

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// rebound is the attacker's host name, which DNS rebinding points at the node.
const rebound = "attacker.example"

// site is the web site of an attacker, with the pages in testdata/browser. It is also the browser's
// proxy for names that do not exist.
type site struct {
	*httptest.Server
	t     *testing.T
	node  *cluster.Member
	pages *strings.Replacer

	finished chan struct{} // each page sends a value after its last attack

	mu        sync.Mutex // mu guards the fields below
	reports   []string   // reports from scripts that should not have run, or have read something
	forwarded int        // requests to the node by the name rebound
}

func newSite(t *testing.T, node, coordinator *cluster.Member) *site {
	t.Helper()
	s := &site{t: t, node: node, finished: make(chan struct{}, 10)}
	s.Server = httptest.NewServer(s)
	t.Cleanup(s.Close)
	s.pages = strings.NewReplacer("SITE", s.URL, "NODE", node.URL(), "COORDINATOR", coordinator.URL())
	return s
}

// page returns a file of testdata/browser.
func (s *site) page(name string) string {
	text, err := os.ReadFile(filepath.Join("testdata", "browser", name))
	if err != nil {
		s.t.Error(err)
	}
	return s.pages.Replace(string(text))
}

// ServeHTTP implements http.Handler.
func (s *site) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch name := path.Base(r.URL.Path); {
	case r.Host != rebound && r.Host != s.Listener.Addr().String(): // the browser's own requests
		http.NotFound(w, r)
	case r.Host == rebound && strings.HasPrefix(r.URL.Path, "/v1/"):
		s.mu.Lock()
		s.forwarded++
		s.mu.Unlock()
		(&httputil.ReverseProxy{Rewrite: func(p *httputil.ProxyRequest) {
			p.SetURL(&url.URL{Scheme: "http", Host: s.node.HTTP})
			p.Out.Host = p.In.Host
		}}).ServeHTTP(w, r)
	case name == "report":
		if text := r.FormValue("text"); text != "finished" {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.reports = append(s.reports, text)
			return
		}
		s.finished <- struct{}{}
	case name == "finished": // the page has loaded when this image has
		for range 2 {
			select {
			case <-s.finished:
			case <-r.Context().Done():
			}
		}
	case path.Ext(name) == ".html":
		w.Header().Set("Content-Type", "text/html")
		_, _ = w.Write([]byte(s.page(name)))
	case path.Ext(name) == ".svg":
		w.Header().Set("Content-Type", "image/svg+xml")
		_, _ = w.Write([]byte(s.page(name)))
	default: // what the pages try with their own site
		http.NotFound(w, r)
	}
}

// A browser that runs beside a cluster without access control neither runs stored values as pages nor
// lets another site read or change values, or give commands.
func TestWebPagesCannotReachCluster(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 1, Partitions: 16})
	node := c.Nodes[0]
	s := newSite(t, node, c.Coordinators[0])
	b := newBrowser(t, chromedp.ProxyServer(s.URL)) // loopback addresses need no proxy

	titleOf := func(page string) string { return evaluate[string](b.openForeign(page), "document.title") }
	put := func(key, value, contentType string) {
		t.Helper()
		r, err := node.Do(t.Context(), http.MethodPut, "/v1/kv/"+key, value, "Content-Type", contentType)
		if err != nil || (r.Status != http.StatusOK && r.Status != http.StatusCreated) {
			t.Fatalf("put %s: got %+v, %v", key, r, err)
		}
	}

	targets := []string{"stored", "put", "delete", "batch", "txn", "rebound"}
	for _, key := range targets {
		put(key, "safe", "text/plain")
	}
	put("stored.html", s.page("stored.html"), "text/html")
	put("stored.xhtml", s.page("stored.html"), "application/xhtml+xml")
	put("stored.svg", s.page("stored.svg"), "image/svg+xml")
	put("stored.js", `window.secret = "value"`, "text/javascript")

	if title := titleOf(s.URL + "/stored.html"); title != "the script has run" {
		t.Errorf("got the title %q: the script does not even run as a page of the attacker's site", title)
	}
	if title := titleOf(node.URL() + "/v1/kv/stored.html"); title != "stored" {
		t.Errorf("the node's page: got the title %q, want one whose script has not run", title)
	}
	b.openForeign(s.URL + "/attack.html")

	s.mu.Lock()
	defer s.mu.Unlock()
	slices.Sort(s.reports)
	if want := []string{"script of /stored.html", "script of /stored.html", "script of /stored.svg"}; !slices.Equal(s.reports, want) {
		t.Errorf("got these reports of scripts:\n%s\nwant only those of the site itself:\n%s", strings.Join(s.reports, "\n"), strings.Join(want, "\n"))
	}
	if s.forwarded < 2 { // the browser retries rejected ones
		t.Errorf("the node got %d requests by the name %s, want at least 2", s.forwarded, rebound)
	}

	// The cluster has obeyed none of the page's commands.
	var compaction struct{ Number int }
	var nodes mapjson.Nodes
	must(t, node.Get(t.Context(), "/v1/compact", &compaction), c.Get(t.Context(), "/v1/nodes", &nodes))
	if compaction.Number != 0 {
		t.Errorf("got compaction %d, want none", compaction.Number)
	}
	if got := nodes.Nodes[0].Weight; got != 1 {
		t.Errorf("the node has the weight %v, want 1", got)
	}
	if got := nodes.Nodes[0].Membership; got != partition.Active {
		t.Errorf("the node has the membership %v, want active", got)
	}

	for _, key := range targets {
		if r, err := node.Do(t.Context(), http.MethodGet, "/v1/kv/"+key, ""); err != nil || r.Body != "safe" {
			t.Errorf("%s: got %+v, %v, want that it has not changed", key, r, err)
		}
	}
}
