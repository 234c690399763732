package processtest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// verdict is the first heading of the overview.
const verdict = ".verdict h1"

// openView clicks a view in the navigation.
func (p *tab) openView(title string) {
	p.t.Helper()
	p.click("header nav a", title)
}

// The console shows a killed node in all tabs, and outlives all coordinators and its own server. The test counts
// requests per second, so it runs alone.
func TestConsoleShowsFailures(t *testing.T) {
	plainOnly(t)
	b := newBrowser(t)
	c := start(t, cluster.Options{})
	server := c.Nodes[0]
	victim := c.Nodes[2]
	waitForExitCode(t, c.Nodes[:1], 0, []string{"Healthy"}, "status")

	p := b.open(server.URL(), "")
	p.waitForText(verdict, "Healthy")

	// A browser has six connections to a host. No tab may keep one for itself.
	tabs := []*tab{p}
	for len(tabs) < 8 {
		tabs = append(tabs, b.open(server.URL(), "#/nodes"))
	}
	for _, other := range tabs[1:] {
		other.waitForText(".node-table", victim.Name)
	}

	must(t, victim.Kill())
	p.waitForText(verdict, victim.Name)
	for _, other := range tabs[1:] {
		other.waitForText(".node-table tr:is(.warn, .bad)", victim.Name)
	}
	p.waitForText(".advice", victim.Name)
	p.waitForText(`.advice a[href$="/docs/operate/runbooks.md#a-process-died"]`, "A process died")
	tabs[1].show("#/events?kind=failover") // the overview has only the newest events
	tabs[1].waitForText(".event", "failover")

	// From here on, only the first tab is visible.
	var asked []int
	for _, other := range tabs[1:] {
		other.setHidden(true)
		asked = append(asked, len(other.asked("/v1/")))
	}

	polls := len(p.asked("/v1/status"))
	began := time.Now()
	killAll(t, c.Coordinators...)
	p.waitForText(".connection .old", "s old")
	p.waitForText("main", "No coordinator leads")
	got := len(p.asked("/v1/status")) - polls
	most := int(time.Since(began).Seconds()) + 2
	if got < 2 || got > most {
		t.Errorf("the visible page has asked %d times in %v, want once a second", got, time.Since(began))
	}
	for i, other := range tabs[1:] {
		if later := other.asked("/v1/")[asked[i]:]; len(later) > 0 {
			t.Errorf("a hidden page has asked %q", later)
		}
	}

	tabs[1].setHidden(false)
	tabs[1].waitForText(".connection .old", "s old")
	tabs[1].do(chromedp.Reload())
	tabs[1].waitForText(".connection .old", "s old")
	tabs[1].waitForText(".event", "failover")
	tabs[1].setHidden(true)

	unasked := b.open(c.Nodes[1].URL(), "#/events")
	unasked.waitForText(".empty", "has no copy of the events")
	unasked.setHidden(true)

	must(t, server.Kill())
	p.waitForText(".lost", server.Name+" does not respond")
	p.waitForText(".lost", "s old")
	p.waitForText(".card", server.Name)
	p.inspect("failures")

	must(t, c.Start())
	p.waitFor("!document.querySelector('.lost')")
}

// Another site cannot show the console in a frame, and so cannot make a user click its buttons.
func TestConsoleRejectsFrames(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	b := newBrowser(t)
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 1})
	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `<iframe src="%s/"></iframe><iframe src="%s/"></iframe>`, c.Nodes[0].URL(), c.Coordinators[0].URL())
	}))
	t.Cleanup(site.Close)

	p := b.openForeign(site.URL)
	waitUntil(t, browserTimeout, "the browser blocks both frames", func() error {
		if errors := strings.Join(p.logged(), "\n"); strings.Count(errors, "frame-ancestors") != 2 {
			return fmt.Errorf("it has logged: %s", errors)
		}
		return nil
	})
	if files := p.asked("/console/"); len(files) > 0 {
		t.Errorf("a frame has loaded %q", files)
	}

	// The smallest cluster, without requests, at a coordinator's address.
	p = b.open(c.Coordinators[0].URL(), "")
	p.waitForText(".card", c.Nodes[0].Name)
	p.waitForText(".chart .note", "No requests")
	p.inspect("idle")
	p.openView("Partitions")
	p.waitForText("h1", "1 partition ")
	p.waitForText(".legend", "in sync 1")
	p.openView("Hot keys")
	p.waitForText("h1", "No key is hot")
}

// proxyOf returns a handler that passes requests on to a member, with the admin's certificate if it needs one.
func proxyOf(t *testing.T, m *cluster.Member) *httputil.ReverseProxy {
	t.Helper()
	target, err := url.Parse(m.URL())
	must(t, err)
	return &httputil.ReverseProxy{
		Transport: m.HTTPClient().Transport,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(target)
			r.Out.Host = r.In.Host
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	}
}

// The console asks for a token, shows what the role may see, and names the permission that a button lacks.
func TestConsoleFollowsPermissions(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	c := &accessCluster{Cluster: start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4, Secure: true}), t: t}
	server := c.Nodes[0]
	c.run("role", "set", "app", "--grant", "read,list:app/")
	tokenOf := func(role string) string { return tokenText.FindString(c.run("token", "create", "--role", role)) }
	viewer := tokenOf("viewer")
	operator := tokenOf("operator")
	app := tokenOf("app")

	p := b.open(server.URL(), "#/nodes")
	p.waitForText("h1", "Enter a token")
	p.inspect("token")
	p.signIn("hf_wrong_token")
	p.waitForText(".error-message", "token")

	p.signIn(viewer)
	p.waitForText("button", "Remove needs admin")
	p.waitForText(".brand span", c.Client.Identity().Cluster)

	p.click("button", "Pause needs operate")
	if evaluate[bool](p, "document.querySelector('dialog') !== null") {
		t.Error("a button without its permission opens a dialog")
	}
	if kept := evaluate[string](p, "JSON.stringify([localStorage, sessionStorage, document.cookie, location.href])"); strings.Contains(kept, idOf(viewer)) {
		t.Errorf("the token is outside the tab's memory: %s", kept)
	}

	c.run("token", "revoke", idOf(viewer))
	p.waitForText("main.sign-in", "Enter a token")
	p.signIn(operator)
	p.waitForText(".caller", "operator")
	p.click("button", "Sign out")
	p.waitForText("main.sign-in", "Enter a token")

	// A role without view gets only its keys.
	before := len(p.asked("/v1/status"))
	p.signIn(app)
	p.waitForText("main.data", "app")
	views := p.text("header nav")
	asked := len(p.asked("/v1/status")) - before
	if views != "Data" || asked > 0 {
		t.Errorf("a role without view has the views %q, and has asked for the status %d times", views, asked)
	}

	// The proxy presents a client certificate for the browser. A node cannot pass that on to a coordinator.
	proxy := httptest.NewTLSServer(proxyOf(t, server))
	t.Cleanup(proxy.Close)
	p = b.open(proxy.URL, "#/nodes")
	p.waitForText(".caller", "client/admin")
	p.command("Pause", "holdfast moves pause")
	p.signIn(operator)
	p.waitForText("h2", "paused")
}

// The page retries a command of unknown outcome with the same ID, and its requests do not pile up at a server that hangs.
func TestConsoleBehindFailingProxy(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	b := newBrowser(t)
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 1})
	proxy := proxyOf(t, c.Nodes[0])
	operations := make(chan string, 10)
	var hangs atomic.Bool
	var held, tagged atomic.Int64

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodPost:
			operations <- r.Header.Get("Holdfast-Operation-Id")
			if len(operations) == 1 {
				proxy.ServeHTTP(httptest.NewRecorder(), r)
				w.WriteHeader(http.StatusGatewayTimeout)
				return
			}
		case r.URL.Path == "/v1/status" && hangs.Load():
			held.Add(1)
			<-r.Context().Done()
			return
		case r.URL.Path == "/v1/status" && r.Header.Get("If-None-Match") != "":
			tagged.Add(1)
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)

	p := b.open(server.URL, "#/nodes")
	p.command("Pause", "holdfast moves pause")
	p.waitForText("dialog .error-message", "Outcome unknown")
	p.click("dialog button[value=yes]", "")
	p.waitForText(".done", "holdfast moves pause")
	p.waitForText("h2", "paused")
	if first, second := <-operations, <-operations; first == "" || first != second {
		t.Errorf("got the operation IDs %q and %q, want one ID twice", first, second)
	}
	if tagged.Load() == 0 {
		t.Error("the page asks for the status without an ETag")
	}

	hangs.Store(true)
	p.waitForText(".lost", "does not respond")
	if n := held.Load(); n > 2 {
		t.Errorf("the page has sent %d requests for the status, want the one that it gave up, and at most one more", n)
	}
}
