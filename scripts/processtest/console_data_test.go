package processtest

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	cdpbrowser "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// dataViewTest is the smallest cluster, a browser, and a client that sees what is really stored.
type dataViewTest struct {
	*browser
	cluster *cluster.Cluster
	client  *client.Client
}

func newDataViewTest(t *testing.T) *dataViewTest {
	t.Helper()
	plainOnly(t) // the browser has no token
	d := &dataViewTest{browser: newBrowser(t), cluster: start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4})}
	d.client = newClient(t, client.Config{}, d.cluster.Nodes...)
	return d
}

func (d *dataViewTest) put(key, value string, options ...client.Option) {
	d.t.Helper()
	_, err := d.client.Put(d.t.Context(), key, []byte(value), options...)
	must(d.t, err)
}

// want checks a key's bytes, and returns its value.
func (d *dataViewTest) want(key, data string) *client.Value {
	d.t.Helper()
	v, err := d.client.Get(d.t.Context(), key)
	must(d.t, err)
	if string(v.Data) != data {
		d.t.Errorf("%q: got %.200q, want %.200q", key, v.Data, data)
	}
	return v
}

// openKey clicks the row with exactly this name, and waits for a value.
func (p *tab) openKey(name string) {
	p.t.Helper()
	p.click(`.keys .name[title="`+strings.ReplaceAll(name, `\`, `\\`)+`"]`, "")
	p.waitForKey(name)
}

// waitForKey waits until the page shows the value of a key.
func (p *tab) waitForKey(name string) {
	p.t.Helper()
	p.waitFor(fmt.Sprintf(`document.querySelector('.entry h1')?.innerText === %q && document.querySelector('.content')`, name))
}

// replaceWith presses the button Replace and chooses a file.
func (p *tab) replaceWith(data string) {
	p.t.Helper()
	p.openFileChooser()
	p.chooseReplacement(data)
}

// openFileChooser presses the button Replace. The test takes the place of the system's file chooser.
func (p *tab) openFileChooser() {
	p.t.Helper()
	_, err := chromedp.Call(p.ctx, page.SetInterceptFileChooserDialog, page.SetInterceptFileChooserDialogParams{Enabled: true})
	must(p.t, err)
	p.waitFor("!document.querySelector('dialog')") // the last one stays until the page has read the new value
	p.click(".entry header button", "Replace")
}

func (p *tab) chooseReplacement(data string) {
	p.t.Helper()
	file := filepath.Join(p.t.TempDir(), "new")
	must(p.t, os.WriteFile(file, []byte(data), 0o600))
	p.do(chromedp.SetUploadFiles("input[type=file]", []string{file}))
	p.click("dialog button", "Replace")
}

// download clicks the button Download, and returns the file of this name.
func (p *tab) download(name string) (data []byte) {
	p.t.Helper()
	dir := p.t.TempDir()
	_, err := chromedp.CallBrowser(p.ctx, cdpbrowser.SetDownloadBehavior, cdpbrowser.SetDownloadBehaviorParams{Behavior: "allow", DownloadPath: dir})
	must(p.t, err)
	p.click("button", "Download")
	waitUntil(p.t, browserTimeout, "the download has ended", func() error {
		if data, err = os.ReadFile(filepath.Join(dir, name)); err == nil && len(data) == 0 {
			return errors.New("the file is empty")
		}
		return err
	})
	return data
}

// A value is created, edited by two tabs, and deleted. No tab overwrites what it has not shown.
func TestConsoleWritesConditionally(t *testing.T) {
	t.Parallel()
	d := newDataViewTest(t)
	first := d.open(d.cluster.Nodes[0].URL(), "#/data")
	first.waitForText(".pages", "There are no keys yet")
	first.click("button", "New key")
	first.fill("[name=name]", "config/shop")
	first.fill("[name=text]", "a\rb\rc")
	first.inspect("data-create")
	first.click("button", "Create")
	first.waitForText(".keys", "config/")
	d.want("config/shop", "a\nb\nc")

	second := d.open(d.cluster.Coordinators[0].URL(), "#/data?key=config/shop")
	second.click("button", "Edit")
	second.fill("textarea", "second")
	second.click("button", "Refresh")
	second.openView("Events")
	second.waitFor("!document.querySelector('textarea')")
	second.show("#/data?key=config/shop")
	second.waitFor("document.querySelector('textarea')?.value === 'second'")

	first.click("button", "Edit")
	first.fill("textarea", "a\rfirst\rc")
	first.click("button", "Save")
	first.waitForText(".content", "first")
	if got := second.text(".notice pre"); got != "− b\n+ first" {
		t.Errorf("the second tab shows the change %q, want only the second line", got)
	}
	second.click("button[aria-disabled=true]", "Save")
	second.waitForText(".keys .size", "9 B")
	second.inspect("data-conflict")
	d.want("config/shop", "a\nfirst\nc")
	second.click("button", "Continue with my text")

	// A hidden tab does not ask, so only the check of the transaction can notice this change.
	second.setHidden(true)
	d.put("config/shop", "third")
	second.press("\r", chromedp.ModifierCtrl)
	second.waitForText(".notice pre", "+ third")
	second.setHidden(false)
	d.want("config/shop", "third")
	second.click("button", "Continue with my text")
	second.click("button[aria-disabled=false]", "Save")
	second.waitForText(".report", "Saved")
	d.want("config/shop", "second")

	second.click("button", "New key")
	second.fill("[name=name]", "config/shop\r")
	second.waitForText(".error-message", "This key has a value")

	first.waitForText(".content", "second")
	first.click("button", "Delete")
	first.waitForText("dialog", "holdfast delete --if-match")
	d.put("config/shop", "unseen")
	first.click("dialog button", "Delete")
	first.waitForText("dialog", "has changed since you saw it")
	first.waitForText("dialog .notice", "unseen")
	d.want("config/shop", "unseen")
	first.click("dialog button", "Continue with the new value")
	first.click("dialog button", "Delete")
	first.waitForText(".entry", "This key has no value")
	if _, err := d.client.Get(t.Context(), "config/shop"); !errors.Is(err, client.ErrNotFound) {
		t.Errorf("after the deletion: got %v, want no value", err)
	}
}

func gzipped(t *testing.T, text string) string {
	t.Helper()
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, err := io.WriteString(w, text)
	must(t, err, w.Close())
	return b.String()
}

// An edit changes only what the user has changed, whatever the bytes of the value and of the key are.
func TestConsoleKeepsBytes(t *testing.T) {
	t.Parallel()
	d := newDataViewTest(t)
	const order = `{"id":9007199254740993,  "price":1.10,"id":"\u00e9 é","tags":[ ]}`
	d.put("order", order, client.ContentType("application/json"), client.TTL(time.Hour))
	d.put("page.html", `<script>window.hasRun = true</script><img src=x onerror="window.hasRun = true">`, client.ContentType("text/html"))
	d.put("script.js", `window.hasRun = true`, client.ContentType("text/javascript"))
	d.put("zipped", gzipped(t, "old"), client.ContentType("text/plain"), client.ContentEncoding("gzip"), client.TTL(time.Hour))

	notEditable := map[string]string{"crlf": "a\r\nb\r\n", "bom": "\ufeffa", "latin": "caf\xe9", "nul": "a long text with one \x00"}
	oddKeys := map[string]string{".": ".", "..": "..", "a#b?c%20+": "a#b?c%20+", "\xffé\n": `\xffé\x0a`, `\xff`: `\x5cxff`}
	for _, printable := range []string{`\x64`, "山田\u3000太郎", "👩\u200d💻"} {
		oddKeys[printable] = printable
	}
	for key, value := range notEditable {
		d.put(key, value)
	}
	for key := range oddKeys {
		d.put(key, "old")
	}
	d.put("a//b", "old")
	d.put("largest", strings.Repeat("x", 8<<20))
	p := d.open(d.cluster.Nodes[0].URL(), "#/data")

	p.openKey("order")
	if got, want := p.text(".content"), "{\n  \"id\": 9007199254740993,\n  \"price\": 1.10,"; !strings.HasPrefix(got, want) {
		t.Errorf("the JSON view shows %q, want it to begin with %q", got, want)
	}
	p.inspect("data-json")

	before := d.want("order", order)
	p.click("button", "Edit")
	p.waitForText("textarea:focus", "")
	p.press(kb.Home + kb.ArrowRight + " ")
	p.click("button", "Save")
	p.waitForText(".report", "Saved")
	edited := d.want("order", "{ "+order[1:])
	if edited.ContentType != "application/json" {
		t.Errorf("the edited value has the type %q, want application/json", edited.ContentType)
	}
	if edited.ExpiresIn <= 0 || edited.ExpiresIn >= before.ExpiresIn {
		t.Errorf("the edited value expires in %v, want between 0 and %v", edited.ExpiresIn, before.ExpiresIn)
	}

	for _, step := range [][2]string{{"none", "never"}, {"48h", "in 2 days"}, {"30h", "in 1 day"}} {
		p.click("button", "TTL")
		p.typeInDialog(step[0] + "\r")
		p.waitFor(fmt.Sprintf("document.querySelector('.facts > :last-child dd').innerText === %q", step[1]))
		p.waitFor("!document.querySelector('dialog')")
	}
	d.want("order", "{ "+order[1:])

	for key, value := range notEditable {
		p.openKey(key)
		p.waitForText(".entry", "You cannot edit this value here")
		if evaluate[bool](p, "Boolean("+element("button", "Edit")+")") {
			t.Errorf("%q can be edited", value)
		}
	}

	p.openKey("bom")
	if got := p.download("bom"); string(got) != notEditable["bom"] {
		t.Errorf("downloaded %q, want %q", got, notEditable["bom"])
	}

	p.openKey("crlf")
	p.replaceWith("a\r\nc\r\n")
	p.waitForText(".report", "Replaced")
	d.want("crlf", "a\r\nc\r\n")
	p.replaceWith(strings.Repeat("x", 8<<20))
	p.waitForText("dialog", "holdfast put --if-match")
	p.click("dialog button", "Cancel")

	p.openKey("zipped")
	p.inspect("data-bytes")
	p.replaceWith("not compressed")
	p.waitForText("dialog", "this file is not compressed")
	p.click("dialog button", "Cancel")

	p.replaceWith(gzipped(t, "new"))
	p.waitForText(".report", "Replaced")
	replaced := d.want("zipped", gzipped(t, "new"))
	if replaced.ContentType != "text/plain" {
		t.Errorf("the replaced value has the type %q, want text/plain", replaced.ContentType)
	}
	if replaced.ContentEncoding != "gzip" {
		t.Errorf("the replaced value has the encoding %q, want gzip", replaced.ContentEncoding)
	}
	if replaced.ExpiresIn <= 0 {
		t.Errorf("the replaced value expires in %v, want that it keeps its TTL", replaced.ExpiresIn)
	}

	p.openKey("largest")
	p.waitForText(".entry", "This is the beginning")

	p.openKey("page.html")
	p.waitForText(".content", "<script>")

	edit := func(key string) {
		t.Helper()
		p.click("button", "Edit")
		p.fill("textarea", "new")
		p.click("button", "Save")
		p.waitForText(".content", "new")
		d.want(key, "new")
	}
	for key, shown := range oddKeys {
		p.openKey(shown)
		edit(key)
	}

	p.click(".folder", "a/")
	p.waitForText(".crumbs a:nth-of-type(2)", "a")
	p.waitForText(".keys a:focus", "/")
	p.press(kb.Enter)
	p.openKey("a//b")
	edit("a//b")
	if evaluate[bool](p, "'hasRun' in window") {
		t.Error("a script of a stored HTML value has run")
	}

	// This tab violates the page's policy on purpose.
	attacked := d.openForeign(d.cluster.Nodes[0].URL() + "/#/data")
	if got := evaluate[string](attacked, `new Promise((resolve) => {
		addEventListener('securitypolicyviolation', (e) => resolve(e.effectiveDirective));
		document.head.append(Object.assign(document.createElement('script'), { src: '/v1/kv/script.js', onload: () => resolve('loaded') }));
	})`); got != "script-src-elem" {
		t.Errorf("a stored script: got %q, want that the policy blocks it", got)
	}
}

// faultyProxy stands between the page and a server. It loses responses to writes, and adds events to watches.
type faultyProxy struct {
	mu      sync.Mutex // mu guards the fields below
	losses  int        // the number of responses still to lose
	keys    []string   // the Idempotency-Key of each write
	watches int        // the number of open watches
	events  string     // the next watch begins with these lines
}

func (f *faultyProxy) with(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *faultyProxy) start(t *testing.T, m *cluster.Member) (address string) {
	t.Helper()
	proxy := proxyOf(t, m)
	proxy.ModifyResponse = func(r *http.Response) error {
		f.mu.Lock()
		defer f.mu.Unlock()
		if key := r.Request.Header.Get("Idempotency-Key"); key != "" {
			f.keys = append(f.keys, key)
			f.losses--
			if f.losses >= 0 {
				return errors.New("the response is lost")
			}
		}
		if r.Request.URL.Path == "/v1/watch" {
			r.Body = struct {
				io.Reader
				io.Closer
			}{io.MultiReader(strings.NewReader(f.events), r.Body), r.Body}
			f.events = ""
		}
		return nil
	}

	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/watch" {
			f.with(func() { f.watches++ })
			defer f.with(func() { f.watches-- })
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)
	return s.URL
}

// Pages, Follow and a save with an unknown outcome, at a coordinator's address.
func TestConsoleFollowsKeys(t *testing.T) {
	t.Parallel()
	d := newDataViewTest(t)
	var puts []client.Op
	for i := range 101 {
		puts = append(puts, client.PutOp(fmt.Sprintf("jobs/%03d", i), []byte("queued"), client.TTL(time.Hour)))
	}
	puts[99] = client.PutOp("jobs/099/a", nil) // the first page ends with a folder
	_, err := d.client.Batch(t.Context(), append(puts, client.PutOp("jobs/099/b", nil)))
	must(t, err)

	var proxy faultyProxy
	p := d.open(proxy.start(t, d.cluster.Coordinators[0]), "#/data?prefix=jobs/")
	p.waitForText(".pages", "1 folder and 99 keys on this page")
	p.click("a", "Next page")
	p.waitFor("document.querySelector('.pages span')?.innerText === '1 key on this page'")
	p.openKey("jobs/100")

	p.click("button", "Follow")
	p.waitForText(".feed", "Following")
	d.put("jobs/new", "queued")
	p.waitForText(".feed li", "jobs/new")
	p.waitForText(".keys", "new")

	p.setHidden(true)
	waitUntil(t, browserTimeout, "the watch of a hidden tab ends", func() (err error) {
		proxy.with(func() {
			proxy.events = `{"events":[{"type":"resync"}]}` + "\n"
			if proxy.watches > 0 {
				err = errors.New("it is open")
			}
		})
		return err
	})

	d.put("jobs/unseen", "queued")
	p.setHidden(false)
	p.waitForText(".feed", "Some changes are missing")
	p.waitForText(".keys", "unseen")
	p.inspect("data-follow")

	// The page tries three times by itself. A new Idempotency-Key would fail the check of the ETag.
	proxy.with(func() { proxy.losses = 3 })
	p.click("button", "Edit")
	p.fill("textarea", "done")
	p.click("button", "Save")
	p.waitForText(".error-message", "Outcome unknown")
	etag := d.want("jobs/100", "done").ETag

	p.click("button", "Save")
	p.waitForText(".report", "Saved")
	proxy.with(func() {
		if len(proxy.keys) != 4 || len(slices.Compact(slices.Clone(proxy.keys))) != 1 {
			t.Errorf("got the Idempotency-Keys %q, want the same one four times", proxy.keys)
		}
	})
	if got := d.want("jobs/100", "done").ETag; got != etag {
		t.Errorf("the retried save has changed the ETag from %s to %s", etag, got)
	}
}

// Browsing asks for no snapshot, which could pause writers. It also works if a node of 0.8.0 rejects that request.
func TestConsoleListsEachKeyOnItsOwn(t *testing.T) {
	t.Parallel()
	d := newDataViewTest(t)
	d.put("jobs/first", "queued")

	var rejected atomic.Int32
	proxy := proxyOf(t, d.cluster.Coordinators[0])
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("consistency") == "per_key" {
			rejected.Add(1)
			r.URL.RawQuery = "consistency=unknown"
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)

	p := d.open(s.URL, "#/data?prefix=jobs/")
	p.waitForText(".keys", "first")
	if rejected.Load() == 0 {
		t.Error("got no list with consistency=per_key, want one")
	}
}

// The last of three nodes becomes primary of partitions that cannot commit, and these serve only reads of single keys.
func TestConsoleOpensKeysBelowMinInSync(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	b := newBrowser(t)
	c := start(t, cluster.Options{Coordinators: 1, Partitions: 8})
	survivor := c.Nodes[0]
	keyOf := map[partition.ID]string{}
	for i := 0; len(keyOf) < 8; i++ {
		key := fmt.Sprint("key-", i)
		keyOf[partition.OfString(key, 8)] = key
	}
	keys := newClient(t, client.Config{}, survivor)
	for _, key := range keyOf {
		_, err := keys.Put(t.Context(), key, []byte("value of "+key))
		must(t, err)
	}

	for _, victim := range c.Nodes[1:] {
		// A new primary cannot serve a key until it knows that the key's last write is committed.
		waitUntil(t, browserTimeout, "the survivor is in sync, and has applied all writes", func() error {
			for _, key := range keyOf {
				r, err := survivor.Do(t.Context(), http.MethodGet, "/v1/kv/"+key+"?consistency=stale", "")
				if err != nil {
					return err
				}
				if r.Status != http.StatusOK {
					return fmt.Errorf("%s: got %+v", key, r)
				}
			}
			all, err := c.Partitions(t.Context())
			for _, p := range all.Partitions {
				if !slices.Contains(p.Replicas, partition.NodeID(survivor.Name)) {
					return fmt.Errorf("got %+v", p)
				}
			}
			return err
		})
		must(t, victim.Kill())
		waitUntil(t, browserTimeout, victim.Name+" is no primary", func() error {
			all, err := c.Partitions(t.Context())
			for _, p := range all.Partitions {
				if string(p.Primary) == victim.Name {
					return fmt.Errorf("got %+v", p)
				}
			}
			return err
		})
	}

	const warning = "Lists and read-only transactions can fail too."
	waitForExitCode(t, c.Nodes[:1], 6, []string{warning}, "status")
	p := b.open(survivor.URL(), "")
	p.waitForText(verdict, warning)
	p.waitForText(".works", "Reads 8 of 8")
	p.inspect("below-min-in-sync")

	p.openView("Data")
	p.waitForText(".list [role=alert]", "may be out of date")
	for id, key := range keyOf {
		p.openKey(key)
		p.waitForText(".content", "value of "+key)
		p.waitForText(".entry .facts", id.String())
	}
	p.inspect("data-below-min-in-sync")
}

// Data begins at the granted prefix, and each button names the verb that the role lacks.
func TestConsoleBeginsAtGrants(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	c := &accessCluster{Cluster: start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4, Secure: true}), t: t}
	for _, key := range []string{"shop/stock/apples", "shop/orders/1", "secret"} {
		c.run("put", key, "7")
	}
	c.run("role", "set", "app", "--grant", "read,list:shop/stock/")
	token := c.newToken()

	p := b.open(c.Nodes[0].URL(), "")
	p.signIn(token)
	p.openKey("shop/stock/apples")
	for _, text := range []string{"Edit needs write", "Delete needs write", "New key needs write", "Follow needs watch"} {
		p.waitFor(fmt.Sprintf(`[...document.querySelectorAll('[aria-disabled=true]')].some((e) => e.textContent.trim() === %q)`, text))
	}
	p.inspect("data-permissions")

	p.show("#/data?key=secret")
	p.waitForText(".entry", "lacks the verb read")

	c.run("role", "set", "app", "--grant", "read,list:shop/stock/", "--grant", "read,list,write,watch:shop/orders/")
	p = b.open(c.Coordinators[0].URL(), "")
	p.signIn(token)
	p.waitForText(".keys", "shop/stock/")
	p.click(".folder", "shop/orders/")
	p.openKey("shop/orders/1")
	p.click("button", "Follow")
	p.waitForText(".feed", "Following")
	p.click("button", "Delete")
	p.click("dialog button", "Delete")
	p.waitForText(".feed", "deleted")
}

// Folders with either delimiter appear on one page, although each has more keys than a page.
func TestConsoleGroupsKeysByColon(t *testing.T) {
	t.Parallel()
	d := newDataViewTest(t)
	for i := range 110 {
		d.put(fmt.Sprint("cart:", i), "v")
		d.put(fmt.Sprint("files/", i), "v")
	}
	d.put("user:7:photos/1", "v")
	d.put("user:7:name", "Ada")
	d.put("version", "1")

	p := d.open(d.cluster.Nodes[0].URL(), "")
	p.waitForText(".works", "223 keys")
	p.waitForText(".works", "none scheduled")

	p.openView("Data")
	p.waitForText(".pages", "3 folders and 1 key")
	p.click(".keys .folder", "user:")
	p.click(".keys .folder", "7:")
	p.waitForText(".keys .folder", "photos/")
	p.openKey("user:7:name")
}

func TestConsoleNamesDatabases(t *testing.T) {
	t.Parallel()
	d := newDataViewTest(t)
	d.put(".holdfast/db/1/cache:a", "1")
	d.put(".holdfast/db/12/a", "12")
	p := d.open(d.cluster.Nodes[0].URL(), "#/data")
	p.click(".keys a", "Redis databases 1 to 15")
	p.click(".keys a", "db/")
	p.waitForText(".keys", "Redis database 12")
	p.inspect("databases")
	p.click(".keys a", "Redis database 12")
	p.waitForText(".crumbs", "(Redis database 12)")
	p.inspect("database")
}
