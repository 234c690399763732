package processtest

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// startOpenIDProvider starts provider.js in the directory of installWebProject, and returns its address.
func startOpenIDProvider(t *testing.T, dir, pageOrigin, certificates string) string {
	t.Helper()
	free, err := cluster.FreeAddresses(1)
	must(t, err)

	script := filepath.Join(dir, "provider.js")
	provider := &cluster.Process{
		Name: "provider",
		Args: []string{"node", script, "https://" + free[0], pageOrigin, filepath.Join(certificates, "site.pem")},
		Log:  filepath.Join(dir, "log"),
	}
	startListener(t, provider, free[0])
	return free[0]
}

// signInAt opens the example in a new browser, and goes through the forms of oidc-provider.
func (a *webApp) signInAt(t *testing.T, issuer, user string) listTab {
	t.Helper()
	noWebFonts := chromedp.Flag("host-resolver-rules", "MAP *.googleapis.com ~NOTFOUND")
	p := a.open(newBrowser(t, noWebFonts, chromedp.Flag("no-proxy-server", true)))
	p.waitForText("#notice", "needs a token")
	p.fill("#issuer", issuer+"\r")

	p.fill("input[name=login]", user)
	p.fill("input[name=password]", "any\r")
	p.click("button", "Continue")

	p.waitForText("#user", user)
	p.node()
	return p
}

// waitForRenewal waits until the page requests a new token, which it does only after a node has rejected the old one.
func (p listTab) waitForRenewal() {
	p.t.Helper()
	before := len(p.asked("/token"))
	waitUntil(p.t, time.Minute, "the token expires", func() error {
		if len(p.asked("/token")) == before {
			return errors.New("the page has not renewed it")
		}
		return nil
	})
}

func TestPrivateListsBehindNginx(t *testing.T) {
	nightlyOnly(t)
	t.Parallel()
	project := installWebProject(t)
	app := newWebApp(t)
	flags := []string{"--allowed-origins", app.origin, "--trusted-proxies", "127.0.0.1"}
	o := cluster.Options{Coordinators: 1, Partitions: 16, Secure: true, NodeFlags: flags}
	c := &accessCluster{t: t, Cluster: start(t, o)}

	// The page knows only the address of nginx.
	front := *c.Nodes[0]
	front.HTTP = startProxy(t, "nginx.conf", c.Nodes).HTTP
	app.serve(t, []*cluster.Member{&front})

	certificates := writeProxyCertificates(t, c.Nodes[0])
	provider := startOpenIDProvider(t, project, app.origin, certificates)
	issuer := "https://" + provider
	c.run("role", "set", "web", "--grant=read,write,list,watch:users/{$sub}/", "--grant=read,write,list,watch:list/",
		"--request-rate=50", "--write-rate=16KiB")
	c.run("issuer", "set", issuer, "--audience=holdfast", "--role=web", "--shared=list/",
		"--keys", issuer+"/jwks", "--keys-ca", filepath.Join(certificates, "ca.crt"))

	// Without escaping, Eve's prefix would lie within Ada's list.
	ada := app.signInAt(t, issuer, "ada")
	eve := app.signInAt(t, issuer, "ada}/list/(eve)")
	eve.add("Apples")
	eve.waitForItems("Apples")
	ada.add("Tea")
	ada.waitForItems("Tea")
	evaluate[bool](ada.tab, `Boolean(window.keptRow = document.querySelector('li'))`)
	ada.inspect("private-list")

	// The token expires.
	ada.waitForRenewal()
	ada.click(".done", "")
	ada.add("Milk")
	ada.waitForItems("Tea!", "Milk")

	// The provider begins to sign with a key that the cluster has never seen.
	newSiteClient(t, c.Nodes[0], provider, "").send("POST", "/rotate", "")
	ada.waitForRenewal()
	ada.add("Eggs")
	ada.waitForItems("Tea!", "Milk", "Eggs")
	if keys := c.run("issuer", "list"); !strings.Contains(keys, "key-2") || strings.Contains(keys, "key-1") {
		t.Errorf("got %s, want only the new key", keys)
	}

	// The node that serves the watch dies.
	must(t, c.Member(ada.node()).Kill())
	ada.add("Rice")
	ada.waitForItems("Tea!", "Milk", "Eggs", "Rice")
	eve.waitForItems("Apples")
	if !evaluate[bool](ada.tab, "keptRow.isConnected") {
		t.Error("the page has replaced its rows")
	}

	ada.click("#shared", "")
	eve.click("#shared", "")
	eve.add("Cake")
	ada.waitForItems("Cake")
	if leaked := slices.Concat(ada.asked(".eyJ"), eve.asked(".eyJ")); len(leaked) > 0 {
		t.Errorf("got URLs with a token: %q", leaked)
	}

	ada.click("#sign-out", "")
	ada.waitForText("#notice", "needs a token")
	if got := evaluate[string](ada.tab, "document.querySelector('#issuer').value"); got != issuer {
		t.Errorf("after signing out, the provider is %q, want %q", got, issuer)
	}

	ada.do(chromedp.Navigate(app.origin + "/?code=stolen&state=forged"))
	ada.waitForText("#notice", "this tab did not start the sign-in")
}
