package processtest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// webApp serves the example of docs/use/browsers.md at an origin of its own, and the page in that document at /own.
type webApp struct {
	*httptest.Server
	origin string
}

// newWebApp returns a site that has an origin, but does not serve yet: the nodes need the origin, and the pages the nodes.
func newWebApp(t *testing.T) *webApp {
	t.Helper()
	s := httptest.NewUnstartedServer(nil)
	t.Cleanup(s.Close)
	return &webApp{s, "http://" + strings.Replace(s.Listener.Addr().String(), "127.0.0.1", "localhost", 1)}
}

// serve serves the pages, with the addresses of these nodes in place of the documented ones.
func (a *webApp) serve(t *testing.T, nodes []*cluster.Member) {
	t.Helper()
	const dir = "../../docs/use/"
	index, err := os.ReadFile(dir + "shared-list/index.html")
	must(t, err)
	guide, err := os.ReadFile(dir + "browsers.md")
	must(t, err)

	var addresses []string
	for i := range 3 {
		addresses = append(addresses, fmt.Sprintf("http://127.0.0.1:%d", 7070+2*i), nodes[i%len(nodes)].URL())
	}

	mux := http.NewServeMux()
	mux.Handle("/", http.FileServer(http.Dir(dir+"shared-list")))
	for pattern, page := range map[string][]byte{"/{$}": index, "/own": regexp.MustCompile("(?s)```html\n(.*?)```").FindSubmatch(guide)[1]} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, strings.NewReplacer(addresses...).Replace(string(page)))
		})
	}
	a.Config.Handler = mux
	a.Start()
}

// listTab is a tab with the shared list.
type listTab struct{ *tab }

func (a *webApp) open(b *browser) listTab { return listTab{b.openForeign(a.origin)} }

func (p listTab) add(text string) {
	p.t.Helper()
	p.fill("#add input", text+"\r")
}

// waitUntilInWindow waits until an element with a text is completely in the window, without scrolling.
func (p listTab) waitUntilInWindow(selector, text string) {
	p.t.Helper()
	p.waitFor(`((box) => box?.height > 0 && box.top >= 0 && box.bottom <= innerHeight)(` +
		element(selector, text) + `?.getBoundingClientRect())`)
}

// beginOutage lets no PUT through until endOutage. Each attempt takes a minute by the page's clock, so the client gives
// up at once. The page's variable "failures" counts the attempts.
func (p listTab) beginOutage() {
	p.t.Helper()
	evaluate[bool](p.tab, `{
		const [send, now] = [fetch, Date.now];
		Object.assign(window, { isDown: true, failures: 0 });
		Date.now = () => now() + 60_000 * failures;
		window.fetch = async (address, options) => {
			if (!isDown || options.method !== 'PUT') return send(address, options);
			failures++;
			throw new TypeError('Failed to fetch');
		};
	}; true`)
}

// endOutage lets the writes through again, and waits until all are saved.
func (p listTab) endOutage() {
	p.t.Helper()
	evaluate[bool](p.tab, "isDown = false")
	p.waitFor(`document.querySelector('#outbox').innerHTML === ''`)
}

// waitForItems waits until the list has exactly these items. An item that is done ends with "!".
func (p listTab) waitForItems(items ...string) {
	p.t.Helper()
	p.waitFor(fmt.Sprintf(`[...document.querySelectorAll('li')].map((e) => e.querySelector('.text').value + `+
		`(e.querySelector('.done').checked ? '!' : '')).join() === %q`,
		strings.Join(items, ",")))
}

// node waits until the list is live, and returns the name of its node.
func (p listTab) node() string {
	p.t.Helper()
	return strings.TrimPrefix(p.text("#status.live"), "Live at ")
}

// outcome returns the status and the error code that the page can read after a fetch, or "blocked".
func (p listTab) outcome(address, options string) string {
	p.t.Helper()
	return evaluate[string](p.tab,
		fmt.Sprintf(`fetch(%q, %s).then(async (r) => r.ok ? String(r.status) : r.status + ' ' + (await r.json()).code, () => 'blocked')`,
			address, options))
}

// editTogether has two tabs edit the list, with a conflict, and then kills the node of the first tab.
func editTogether(t *testing.T, c *cluster.Cluster, first, second listTab, screenshot string) {
	t.Helper()
	first.node()
	second.node()

	first.add("Rye bread")
	second.waitForItems("Rye bread")
	second.add("Milk")
	second.add("Six eggs")
	second.add("Lemons")
	first.waitForItems("Rye bread", "Milk", "Six eggs", "Lemons")

	first.fill("li:nth-child(2) .text", "Whole milk")
	evaluate[bool](first.tab, `document.activeElement.dispatchEvent(new Event('blur'))`) // the user switches windows
	second.fill("li:nth-child(2) .text", "Oat milk")
	second.click("li:nth-child(2) .done", "") // the click also saves the text, and a tab has no conflict with itself
	first.waitForItems("Rye bread", "Whole milk!", "Six eggs", "Lemons")

	first.do(chromedp.KeyEvent("\r"))
	first.waitForText("#notice", "“Whole milk” was not saved")
	first.waitForItems("Rye bread", "Oat milk!", "Six eggs", "Lemons")
	first.inspect(screenshot)

	// A failover must keep the rows, because the user may be typing in one.
	evaluate[bool](first.tab, `Boolean(window.keptRow = document.querySelector('li'))`)
	name := first.node()
	must(t, c.Nodes[slices.IndexFunc(c.Nodes, func(m *cluster.Member) bool { return m.Name == name })].Kill())
	first.add("Coffee")
	second.click("li:nth-child(3) .delete", "")

	for _, p := range []listTab{first, second} {
		p.waitForItems("Rye bread", "Oat milk!", "Lemons", "Coffee")
		if got := p.node(); got == name {
			t.Errorf("the page is live at %s, which was killed", got)
		}
		if notice := p.text("#notice"); notice != "" || len(p.logged()) > 0 {
			t.Errorf("got the notice %q and the errors %q, want none", notice, p.logged())
		}
	}
	if !evaluate[bool](first.tab, "keptRow.isConnected") {
		t.Error("the page has replaced its rows")
	}
}

func TestSharedListStaysLive(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	b := newBrowser(t)
	app := newWebApp(t)
	c := start(t, cluster.Options{Coordinators: 1, Partitions: 16, NodeFlags: []string{"--allowed-origins", app.origin}})
	app.serve(t, c.Nodes)
	node := c.Nodes[0].URL()

	own := listTab{b.openForeign(app.origin + "/own")}
	own.waitForText("#log", "item notes/1: hello again")
	evaluate[bool](own.tab,
		fmt.Sprintf(`new Promise((done) => new EventSource(%q).onmessage = (e) => { e.target.close(); done(true); })`,
			node+"/v1/watch?prefix=notes/"))

	for _, test := range [][3]string{
		{node + "/v1/kv/notes/1", `{}`, "200"},
		{node + "/v1/kv/notes/1", `{}`, "200"}, // the browser revalidates its copy
		{node + "/v1/kv/notes/1", `{ method: 'PATCH' }`, "400 bad-ttl"},
		{node + "/v1/kv/notes/1", `{ credentials: 'include' }`, "blocked"},
		{strings.Replace(node, "127.0.0.1", "other.localhost", 1) + "/v1/kv/notes/1", `{ method: 'DELETE' }`, "421 host-not-allowed"},
		{node + "/v1/status", `{}`, "blocked"},
		{node + "/v1/nodes/n1/drain", `{ method: 'POST' }`, "blocked"},
		{c.Coordinators[0].URL() + "/v1/kv/notes/1", `{}`, "blocked"},
	} {
		if got := own.outcome(test[0], test[1]); got != test[2] {
			t.Errorf("fetch(%q, %s): got %s, want %s", test[0], test[1], got, test[2])
		}
	}

	other := listTab{b.openForeign(app.URL)} // 127.0.0.1 is another origin than localhost
	other.waitForText("#unreachable:not([hidden])", "--allowed-origins "+app.URL)
	if got := other.outcome(node+"/v1/kv/notes/1", `{}`); got != "403 cross-origin" {
		t.Errorf("another origin on this machine: got %s, want that it can read the rejection", got)
	}
	other.do(chromedp.Navigate("about:blank"))

	editTogether(t, c, app.open(b), app.open(b), "shared-list")
}

// newListTab opens the shared list of a cluster with one node.
func newListTab(t *testing.T) (listTab, *client.Client) {
	t.Helper()
	plainOnly(t)
	b := newBrowser(t)
	app := newWebApp(t)
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4, NodeFlags: []string{"--allowed-origins", app.origin}})
	app.serve(t, c.Nodes)
	return app.open(b), newClient(t, client.Config{}, c.Nodes...)
}

func TestSharedListChangesOnlyWhatIsClicked(t *testing.T) {
	t.Parallel()
	p, keys := newListTab(t)
	const tea = `{"id":9007199254740993,"text":"Tea","tags":["green",1.10]`
	values := map[string]string{
		"list/1": "Milk", "list/2": tea + "}", "list/3": "\xff",
		"list/\xff": "not UTF-8", "list/\x00": "NUL", "list/../../../../x": "above the root", // no URL names these keys
	}
	for key, value := range values {
		_, err := keys.Put(t.Context(), key, []byte(value), client.TTL(time.Hour))
		must(t, err)
	}
	p.waitForItems("Milk", "Tea", "(binary data)")

	// The second click of a double click arrives after the next row has moved up.
	p.click(".delete", "")
	p.waitForItems("Tea", "(binary data)")
	evaluate[bool](p.tab, `document.querySelector('.delete').dispatchEvent(new MouseEvent('click', { detail: 2 }))`)
	p.click(".done", "")
	p.add("Last") // writes are sent in order
	p.waitFor(`document.querySelector('#outbox').innerHTML === '' && [...document.querySelectorAll('.text')].some((e) => e.value === 'Last')`)

	ticked, err := keys.Get(t.Context(), "list/2")
	must(t, err)
	if want := tea + `,"done":true}`; string(ticked.Data) != want || ticked.ExpiresIn <= 0 {
		t.Errorf("got %s, which expires in %v, want %s with its TTL", ticked.Data, ticked.ExpiresIn, want)
	}
	if !evaluate[bool](p.tab, `document.querySelector('[data-key="list/3"] .done').disabled`) {
		t.Error("a binary item can be ticked, which would overwrite it")
	}
}

// The items of one transaction have the same ETag.
func TestSharedListTellsItemsWithEqualETagsApart(t *testing.T) {
	t.Parallel()
	p, keys := newListTab(t)
	_, err := keys.Txn().Then(client.PutOp("list/{a}1", []byte("Milk")), client.PutOp("list/{a}2", []byte("Tea"))).Do(t.Context())
	must(t, err)
	p.waitForItems("Milk", "Tea")

	p.click(`[data-key="list/{a}1"] .done`, "")
	p.click(`[data-key="list/{a}2"] .done`, "")
	p.waitForText("#count", "2 of 2 done")
	p.waitForItems("Milk!", "Tea!")
}

func TestSharedListOutlastsLongOutage(t *testing.T) {
	t.Parallel()
	p, _ := newListTab(t)
	p.add("Milk")
	p.waitForItems("Milk")
	p.waitFor(`document.querySelector('#outbox').innerHTML === ''`)

	p.beginOutage()
	p.add("Coffee")
	p.fill("li .text", "Oat milk\r")
	p.waitFor("failures >= 2")
	p.waitForText("#outbox", "“Coffee” is not saved yet")
	p.waitForText("#outbox", "“Oat milk” is not saved yet")
	p.inspect("shared-list-outage")

	// After a new connection, which may be another user's, the changes wait for a click.
	evaluate[bool](p.tab, `document.querySelector('#connect').requestSubmit(), true`)
	p.waitFor(`document.querySelectorAll('#outbox .stopped').length === 2`)
	p.inspect("shared-list-stopped")
	p.click("#outbox .stopped .retry", "")
	p.click("#outbox .stopped .retry", "")
	p.waitFor("failures >= 3")

	p.endOutage()
	p.waitForItems("Oat milk", "Coffee")
}

func TestSharedListSavesEditThatIsTakenBack(t *testing.T) {
	t.Parallel()
	p, keys := newListTab(t)
	_, err := keys.Put(t.Context(), "list/1", []byte(`{"text":"eggs"}`))
	must(t, err)
	p.waitForItems("eggs")

	p.beginOutage()
	p.fill("li .text", "eggs x12\r")
	p.waitFor("failures >= 1")
	p.fill("li .text", "eggs\r")
	p.endOutage()

	saved, err := keys.Get(t.Context(), "list/1")
	must(t, err)
	if want := `{"text":"eggs"}`; string(saved.Data) != want {
		t.Errorf("got %s, want %s", saved.Data, want)
	}
	p.waitForItems("eggs")
}

func TestSharedListShowsWarningsOfLongList(t *testing.T) {
	t.Parallel()
	p, keys := newListTab(t)
	var puts []client.Op
	for i := range 30 {
		puts = append(puts, client.PutOp(fmt.Sprintf("list/%02d", i), fmt.Appendf(nil, "Item %d", i+1)))
	}
	_, err := keys.Batch(t.Context(), puts)
	must(t, err)
	p.waitForText("#count", "0 of 30 done")

	p.fill("li .text", "Mine")
	_, err = keys.Put(t.Context(), "list/00", []byte("Theirs"))
	must(t, err)
	p.press("\r")
	p.waitUntilInWindow("#notice", "“Mine” was not saved")

	p.beginOutage()
	p.add("Coffee")
	p.waitUntilInWindow("#outbox p", "“Coffee” is not saved yet")
	p.inspect("shared-list-long")
}

// A cluster without certificates ignores the tokens.
func TestSharedListHidesTextOfPreviousUser(t *testing.T) {
	t.Parallel()
	p, _ := newListTab(t)
	connect := func(token string) {
		evaluate[bool](p.tab, `document.querySelector('#connection').open = true`)
		p.fill("#token", token+"\r")
		p.node()
	}
	connect("hf_first")
	p.add("Milk")
	p.waitForItems("Milk")
	p.waitFor(`document.querySelector('#outbox').innerHTML === ''`)

	p.beginOutage()
	p.add("secret item")
	p.fill("li .text", "secret edit")
	p.fill("#add input", "secret draft")
	p.waitForText("#outbox", "secret edit")
	connect("hf_second")

	p.waitForText("#notice", "were discarded")
	p.waitForItems("Milk")
	const everything = `document.body.textContent + [...document.querySelectorAll('input')].map((e) => e.value)`
	if shown := evaluate[string](p.tab, everything); strings.Contains(shown, "secret") {
		t.Errorf("the page still has the text of the previous user: %s", shown)
	}
}

func TestSharedListSurvivesDeletedAndMalformedItems(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	const malformed = `{"text":{"toString":1}}`
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		for _, name := range []string{"Allow-Origin", "Allow-Headers", "Expose-Headers"} {
			w.Header().Set("Access-Control-"+name, "*")
		}
		w.Header().Set("Holdfast-Node", "n1")
		fmt.Fprintf(w, `{"events": [{"type": "item", "key": "list/0", "etag": "0", "value": %q}]}`+"\n", malformed)
		fmt.Fprintln(w, `{"events": [{"type": "synced"}], "cursor": "c"}`)
		fmt.Fprintln(w, `{"events": [{"type": "put", "key": "list/1", "etag": "1", "refreshed": true, "partition": 0, "sequence": 1}]}`)
		fmt.Fprintln(w, `{"events": [{"type": "put", "key": "list/2", "etag": "2", "value": "Tea", "partition": 0, "sequence": 2}]}`)
	}))
	t.Cleanup(node.Close)

	app := newWebApp(t)
	app.serve(t, []*cluster.Member{{HTTP: node.Listener.Addr().String()}})
	app.open(newBrowser(t)).waitForItems(malformed, "Tea")
}

func TestSharedListWithToken(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	app := newWebApp(t)
	c := &accessCluster{
		t: t,
		Cluster: start(t, cluster.Options{
			Coordinators: 1,
			Partitions:   16,
			Secure:       true,
			NodeFlags:    []string{"--allowed-origins", app.origin},
		}),
	}
	app.serve(t, c.Nodes)
	c.run("role", "set", "list", "--grant", "read,write,list,watch:list/")
	token := tokenText.FindString(c.run("token", "create", "--role", "list", "--ttl", "1h"))
	revoked := tokenText.FindString(c.run("token", "create", "--role", "list"))

	first := app.open(b)
	second := app.open(b)
	first.waitForText("#notice", "needs a token")
	first.inspect("shared-list-token")
	first.fill("#token", revoked+"\r")
	first.node()

	c.run("token", "revoke", strings.Split(revoked, "_")[1])
	for _, p := range []listTab{first, second} {
		p.waitForText("#status", "Rejected")
		p.fill("#token", token+"\r")
	}

	withToken := fmt.Sprintf(`{ method: 'PUT', body: 'v', headers: { Authorization: 'Bearer %s' } }`, token)
	if got := first.outcome(c.Nodes[0].URL()+"/v1/kv/other", withToken); got != "403 permission-denied" {
		t.Errorf("a key with another prefix: got %s, want 403 permission-denied", got)
	}
	checkCertificateIsIgnored(t, b, app.open(b), c.Nodes[0])

	editTogether(t, c.Cluster, first, second, "shared-list-secure")
	if leaked := slices.Concat(first.asked("hf_"), second.asked("hf_")); len(leaked) > 0 {
		t.Errorf("got URLs with a token: %q", leaked)
	}
}

// checkCertificateIsIgnored sends a page's requests with the certificate of admin. A headless browser cannot select a
// certificate, so a proxy presents it. The proxy passes on the browser's headers, and sees responses that the page cannot.
func checkCertificateIsIgnored(t *testing.T, b *browser, page listTab, node *cluster.Member) {
	t.Helper()
	var statuses sync.Map // by path
	proxy := httptest.NewServer(&httputil.ReverseProxy{
		Transport: node.HTTPClient().Transport,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "https", Host: node.HTTP})
			r.Out.Host = r.In.Host
		},
		ModifyResponse: func(r *http.Response) error {
			statuses.Store(r.Request.URL.Path, r.StatusCode)
			return nil
		},
	})
	defer proxy.Close()

	b.openForeign(proxy.URL + "/v1/caller") // as if the user had typed the address
	page.outcome(proxy.URL+"/v1/kv/simple", `{ credentials: 'include' }`)
	page.outcome(proxy.URL+"/v1/kv/preflighted", `{ method: 'PUT', body: 'v' }`)
	page.outcome(proxy.URL+"/v1/kv/opaque", `{ credentials: 'include', mode: 'no-cors' }`)
	page.outcome(proxy.URL+"/v1/txn", `{ credentials: 'include', mode: 'no-cors', method: 'POST', body: '{}' }`)
	evaluate[bool](page.tab, fmt.Sprintf(`new Promise((done) => document.body.append(Object.assign(document.createElement('iframe'),
		{ src: %q, onload: (e) => { e.target.remove(); done(true); } })))`, proxy.URL+"/v1/kv/framed"))

	for path, want := range map[string]int{
		"/v1/caller":         200,
		"/v1/kv/simple":      401,
		"/v1/kv/preflighted": 401,
		"/v1/kv/opaque":      403,
		"/v1/txn":            401,
		"/v1/kv/framed":      401,
	} {
		if got, _ := statuses.Load(path); got != want {
			t.Errorf("%s with the certificate of admin: got %v, want %d", path, got, want)
		}
	}
}
