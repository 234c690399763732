package processtest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// keyFilter is the field above the list of keys.
const keyFilter = ".list .tools input"

// waitForField waits until a field of the form for a new key contains exactly a text.
func (p *tab) waitForField(name, text string) {
	p.t.Helper()
	p.waitFor(fmt.Sprintf(`document.querySelector('.create [name=%s]')?.value === %q`, name, text))
}

func TestConsoleOpensTypedKeys(t *testing.T) {
	t.Parallel()
	d := newDataViewTest(t)
	for _, key := range []string{"shop/a", "shop/b", "shop/shop/a", "other/c"} {
		d.put(key, "v")
	}
	p := d.open(d.cluster.Nodes[0].URL(), "#/data?prefix=shop/")

	for typed, want := range map[string]string{"shop/a": "shop/a", "b": "shop/b", "shop/shop/a": "shop/shop/a"} {
		p.fill(keyFilter, typed+"\r")
		p.waitForKey(want)
	}

	// The whole name of a key or a folder is found from any other folder.
	p.fill(keyFilter, "other/c")
	p.waitForText(".list", "Not in this folder, but elsewhere: other/c")
	p.inspect("data-elsewhere")
	p.fill(keyFilter, "other/c\r")
	p.waitForKey("other/c")
	p.fill(keyFilter, "shop/shop/\r")
	p.waitForText(".crumbs", "shop / shop")

	// If neither key exists, both can be created.
	p.fill(keyFilter, "other/new\r")
	p.waitForText(".entry h1", "shop/shop/other/new")
	p.click(".entry a", "Open other/new instead")
	p.click(".entry header button", "Create")
	p.waitForField("name", "other/new")
}

func TestConsoleCreatesTheKeyThatItShows(t *testing.T) {
	t.Parallel()
	d := newDataViewTest(t)
	p := d.open(d.cluster.Nodes[0].URL(), "#/data?create=1")

	// An abandoned form keeps its draft, but does not lend it to a missing key.
	p.fill("[name=name]", "earlier")
	p.show("#/data?key=missing")
	p.click(".entry header button", "Create")
	p.waitForField("name", "missing")
	p.click("button", "New key")
	p.waitForField("name", "earlier")

	// No key needs an escape for the letter d.
	p.fill("[name=name]", `C:\x64\bin`+"\r")
	p.waitForKey(`C:\x64\bin`)
	d.want(`C:\x64\bin`, "")

	p.click("button", "New key")
	p.fill("[name=name]", `C:\x86\bin`)
	p.waitForText(".create .escapes", `\x86 stands for one byte`)
	p.inspect("data-escape")
	p.click(".create button", "Use as text")
	p.waitForField("name", `C:\x5cx86\bin`)
	p.click(".create button", "Create")
	p.waitForKey(`C:\x5cx86\bin`)
	d.want(`C:\x86\bin`, "")

	d.put("山田\u3000'太郎'\\\xff", "v")
	p.openView("Data")
	p.click("button", "Refresh")
	p.openKey("山田\u3000'太郎'\\\\xff")
	p.click("button", "Delete")
	if got, want := p.text("dialog .command code"), "$'山田\u3000\\x27太郎\\x27\\x5c\\xff'"; !strings.HasSuffix(got, want) {
		t.Errorf("got the command %s, want it to end with %s", got, want)
	}
}

func TestConsoleWordsErrorsForItsForms(t *testing.T) {
	t.Parallel()
	d := newDataViewTest(t)
	d.put("a", "v")
	p := d.open(d.cluster.Nodes[0].URL(), "#/data?key=a")

	p.click("button", "TTL")
	p.typeInDialog("soon\r")
	p.waitForText("dialog .error-message", `Not done. The TTL "soon" is not a duration`)
	p.click("dialog button", "Cancel")

	tooLong := strings.Repeat("k", 1025)
	for _, test := range []struct{ key, field, text, want string }{
		{"b", "ttl", "9999d", `Not saved. The TTL "9999d" is out of range; use 1ms to 3660d.`},
		{"c", "type", "é", "Not saved. The type "},
		{tooLong, "ttl", "1h", "Not saved. The key is too long; use 1 to 1024 bytes."},
	} {
		p.show("#/data?create=1&key=" + test.key)
		p.waitForField("name", test.key)
		p.fill("[name="+test.field+"]", test.text+"\r")
		p.waitForText(".error-message", test.want)
	}

	p.show("#/data?key=" + tooLong)
	p.waitForText(".entry [role=alert]", "The key is too long")
}

// What one user has typed or sent is neither shown to the next user, nor sent with that user's token.
func TestConsoleForgetsRevokedUser(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	c := &accessCluster{Cluster: start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4, Secure: true}), t: t}
	c.run("put", "a", "stored")
	c.run("role", "set", "app", "--grant", "read,write,list:")
	first := c.newToken()
	second := c.newToken()
	third := c.newToken()

	p := b.open(c.Nodes[0].URL(), "#/data?key=a")
	p.signIn(first)
	p.click("button", "Edit")
	p.fill("textarea", "draft")

	// A user who signs in again under the same name, as with a renewed signed token, keeps the draft.
	evaluate[bool](p, `{
		const send = fetch;
		window.fetch = async () => {
			window.fetch = send;
			return Response.json({ detail: 'the token has expired' }, { status: 401 });
		};
	}; true`)
	p.waitFor("document.querySelector('main.sign-in') && !document.querySelector('textarea')")
	p.signIn(first)
	p.waitFor("document.querySelector('textarea')?.value === 'draft'")

	p.click("button", "New key")
	p.fill("[name=name]", "rejected")

	// A hidden tab does not poll, so the write is the first request to be rejected.
	p.setHidden(true)
	c.run("token", "revoke", idOf(first))
	p.press("\r")
	p.waitForText("main.sign-in", "Enter a token")
	p.setHidden(false)
	p.signIn(second)
	p.click("button", "New key")
	p.waitForField("name", "")
	p.openKey("a")
	if writes := p.asked("/v1/txn"); len(writes) != 1 {
		t.Errorf("the page has sent %d writes, want only the rejected one", len(writes))
	}

	// The page retries a write that a proxy has dropped, but only after the next user has signed in.
	evaluate[bool](p, `{
		const send = fetch;
		window.fetch = async (path, options) => {
			if (path !== '/v1/txn') return send(path, options);
			if (!window.drop) return new Promise((resolve) => { window.drop = () => resolve(new Response('', { status: 502 })); });
			return window.retried = await send(path, options);
		};
	}; true`)
	p.click("button", "Edit")
	p.fill("textarea", "dropped")
	p.click("button", "Save")
	p.waitFor("window.drop")
	c.run("token", "revoke", idOf(second))
	p.signIn(third)
	p.waitForText(".entry", "Select a key")
	p.openKey("a")
	evaluate[bool](p, "drop(), true")
	p.waitFor("window.retried?.status === 401")
	p.waitForText(".content", "stored")
}
