package processtest

import (
	"testing"

	"github.com/chromedp/chromedp/kb"
)

// interceptWrites passes the response to each write through a JavaScript function, which may return a promise.
func (p *tab) interceptWrites(function string) {
	p.t.Helper()
	evaluate[bool](p, `window.send ??= fetch;
		window.fetch = (path, options) => send(path, options).then(options.headers['Idempotency-Key'] ? `+function+` : null);
		true`)
}

// The Data view loses nothing, and reports nothing wrong, if a proxy, a response or the user is slow.
func TestConsoleLosesNothingWhileItWaits(t *testing.T) {
	t.Parallel()
	d := newDataViewTest(t)
	d.put("a", "old")
	p := d.open(d.cluster.Nodes[0].URL(), "#/data?key=a")

	// The value changes while the file chooser covers the page.
	p.openFileChooser()
	d.put("a", "unseen")
	p.waitForText(".content", "unseen")
	p.chooseReplacement("file")
	p.waitForText("dialog .error-message", "has changed since you saw it")
	d.want("a", "unseen")
	p.press(kb.Escape)

	// A proxy sends its own 503 after the node has applied the write.
	p.interceptWrites(`() => Response.json({ code: 503 }, { status: 503 })`)
	p.click("button", "Edit")
	p.fill("textarea", "applied")
	p.click("button", "Save")
	p.waitForText(".error-message", "Outcome unknown")
	d.want("a", "applied")

	// The user leaves a slow save, comes back, and types more.
	p.interceptWrites(`(response) => new Promise((resolve) => { window.deliver = () => resolve(response); })`)
	p.click("button", "Save")
	p.waitFor("window.deliver")
	p.openView("Data")
	p.waitFor("!document.querySelector('textarea')")
	p.show("#/data?key=a")
	p.fill("textarea", "more")
	evaluate[bool](p, "deliver(), true")
	for _, value := range []string{"later", "last"} { // the save ends before the page has asked twice more
		d.put("a", value)
		p.waitForText(".entry", value)
	}
	if got := evaluate[string](p, "document.querySelector('textarea')?.value ?? 'no editor'"); got != "more" {
		t.Errorf("got %q, want the text that was typed after the save began", got)
	}
	p.click("button", "Discard my text")

	// The end of a slow command does not close the dialog that the user has opened since.
	evaluate[bool](p, "delete window.deliver")
	p.click("button", "TTL")
	p.click("dialog button", "Set")
	p.waitFor("window.deliver")
	p.click("dialog button", "Cancel")
	p.click("button", "Delete")
	evaluate[bool](p, "deliver(), true")
	for _, value := range []string{"one", "two"} {
		d.put("a", value)
		p.waitForText(".content", value)
	}
	p.waitForText("dialog", "Delete this key?")
}
