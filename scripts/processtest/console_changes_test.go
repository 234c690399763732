package processtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

func TestConsoleKeepsCollectionsValid(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	b := newBrowser(t)
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4, Redis: true})
	redis := func(script string) {
		t.Helper()
		must(t, c.RunRedis(t.Context(), c.Nodes[0], script))
	}
	redis("HSET user age 36 -> :1\n RPUSH recent a -> :1")

	p := b.open(c.Nodes[0].URL(), "#/data?key=user")
	p.click("button", "Edit")
	p.fill("textarea", `{"age":37}`)
	p.click("button", "Save")
	p.waitForText(".error-message", "Not saved. The value has the content type of a Redis hash, so it must be a JSON object of strings")
	p.inspect("data-collection")
	redis(`HGET user age -> "36"`)

	p.fill("textarea", `{"age":"37"}`)
	p.click("button", "Save")
	p.waitForText(".report", "Saved")
	redis(`HGET user age -> "37"`)

	p.openKey("recent")
	p.replaceWith("a file")
	p.waitForText("dialog .error-message", "must be a JSON array of strings")
	redis("RPUSH recent b -> :2")
}

func TestConsoleSetsTTLAfterConflict(t *testing.T) {
	t.Parallel()
	d := newDataViewTest(t)
	d.put("counter", "1")
	p := d.open(d.cluster.Nodes[0].URL(), "#/data?key=counter")

	p.click("button", "TTL")
	p.typeInDialog("5m")
	d.put("counter", "2")
	p.press("\r")
	p.waitForText("dialog .notice", "2")
	p.inspect("data-ttl-conflict")
	if got := d.want("counter", "2").ExpiresIn; got != 0 {
		t.Errorf("after the conflict: got the TTL %v, want none", got)
	}

	// The second attempt succeeds although the counter keeps changing.
	p.click("dialog button", "Continue with the new value")
	p.waitForText("dialog .command", "holdfast touch counter 5m")
	d.put("counter", "3")
	p.press("\r")
	p.waitForText(".report", "The TTL is changed")
	if got := d.want("counter", "3").ExpiresIn; got <= 0 || got > 5*time.Minute {
		t.Errorf("got the TTL %v, want the 5m that were typed over the proposed 1h", got)
	}
}

func TestConsoleDropsOutdatedReports(t *testing.T) {
	t.Parallel()
	d := newDataViewTest(t)
	d.put("a", "first")
	p := d.open(d.cluster.Nodes[0].URL(), "#/data?key=a")
	wantNoReport := func(shown string) {
		t.Helper()
		p.waitForText(".entry", shown)
		if got := p.text(".report"); got != "" {
			t.Errorf("got the report %q beside %q, want none", got, shown)
		}
	}
	deleteBehindPage := func() {
		t.Helper()
		_, err := d.client.Delete(t.Context(), "a")
		must(t, err)
	}

	p.click("button", "Delete")
	p.click("dialog button", "Delete")
	p.waitForText(".report", "Deleted.")
	d.put("a", "second")
	wantNoReport("second")
	deleteBehindPage()
	wantNoReport("This key has no value")

	d.put("a", "third")
	p.click("button", "Edit")
	p.fill("textarea", "mine")
	p.click("button", "Save")
	p.waitForText(".report", "Saved.")
	d.put("a", "theirs")
	wantNoReport("theirs")
}

func TestConsoleDeletesFolder(t *testing.T) {
	t.Parallel()
	d := newDataViewTest(t)
	for batch := range 3 { // a request deletes only 1,000 keys
		var puts []client.Op
		for i := range 500 {
			puts = append(puts, client.PutOp(fmt.Sprintf("jobs/%d/%d", batch, i), nil))
		}
		_, err := d.client.Batch(t.Context(), puts)
		must(t, err)
	}
	d.put("jobs", "kept")
	d.put("jobs2/a", "kept")

	p := d.open(d.cluster.Nodes[0].URL(), "#/data")
	p.waitForText(".keys", "jobs/")
	if shown := p.text(".list"); strings.Contains(shown, "Delete") {
		t.Errorf("got %q, want no button that deletes all keys", shown)
	}

	p.click(".keys .folder", "jobs/")
	p.click("button", "Delete folder")
	p.waitForText("dialog", "Deletes 1,500 keys")
	p.waitForText("dialog .command", "holdfast delete --prefix=jobs/")
	p.inspect("data-delete-folder")
	p.press("\r") // the focus is on Cancel
	p.waitFor("!document.querySelector('dialog')")
	d.want("jobs/0/0", "")

	p.click("button", "Delete folder")
	p.click("dialog button", "Delete folder")
	p.waitForText(".list", "1,500 keys deleted.")
	p.waitForText(".pages", "No key begins with this")
	d.want("jobs", "kept")
	d.want("jobs2/a", "kept")

	d.put("jobs/new", "")
	p.click("button", "Refresh")
	p.waitForText(".keys", "new")
	p.waitFor("!" + element(".list", "keys deleted"))
}

func TestConsoleFollowsGrantsAndSignsOut(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	c := &accessCluster{Cluster: start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4, Secure: true}), t: t}
	grant := func(prefix string) { c.run("role", "set", "app", "--grant", "read,list,watch:"+prefix) }
	c.run("put", "patients/ada", "old")
	grant("")
	first := c.newToken()
	second := c.newToken()

	p := b.open(c.Nodes[0].URL(), "#/data?key=patients/ada&follow=1")
	p.signIn(first)
	p.waitForText(".content", "old")
	p.waitForText(".feed", "Following")
	p.waitForText("button[aria-disabled=true]", "Delete folder needs write")

	// The page learns of the first removal only from its rejected requests, as if the grant had returned at once.
	evaluate[bool](p, `window.send = fetch;
		window.fetch = (path, options) => (path === '/v1/caller' ? Promise.reject(new Error('lost')) : send(path, options));
		true`)
	grant("other/")
	p.waitFor("!document.querySelector('.content') && document.querySelector('.entry [role=alert]')")
	p.waitForText(".feed", "Not following")
	grant("")
	c.run("put", "patients/ada", "new")
	p.waitForText(".content", "new")
	p.waitFor("!document.querySelector('.browser [role=alert]')")

	evaluate[bool](p, "window.fetch = send, true")
	grant("other/")
	p.waitForText(".entry", "lacks the verb read")
	grant("")
	p.waitForText(".content", "new")

	p.click("button", "Sign out")
	p.waitForText("main.sign-in", "Enter a token")
	p.signIn(second)
	p.waitForText(".keys", "patients/")
	if shown := evaluate[string](p, "location.hash + document.body.innerText"); strings.Contains(shown, "ada") {
		t.Errorf("got %q, want nothing of the first user's key", shown)
	}
}
