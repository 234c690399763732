package processtest

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	cdpbrowser "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	cdplog "github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// browserTimeout limits each step in a tab. A test of a promised time measures that time itself.
const browserTimeout = 30 * time.Second

// The widths of the window, in pixels.
const wide, phone = 1440, 400

// browser is a headless Chromium that exits with its test.
type browser struct {
	t       *testing.T
	context func(...chromedp.ContextOption) (context.Context, context.CancelFunc) // the constructor of a new tab's context
}

// newBrowser starts Chromium, or skips the test without it. The browser accepts the certificate of any server.
func newBrowser(t *testing.T, options ...chromedp.ExecAllocatorOption) *browser {
	t.Helper()
	shell, _ := exec.LookPath("chromium-headless-shell") // without the browser's own windows, a page loads in half the time
	binary, err := exec.LookPath(cmp.Or(os.Getenv("HOLDFAST_CHROMIUM"), shell, "chromium"))
	if err != nil {
		t.Skip("needs chromium, or its path in HOLDFAST_CHROMIUM")
	}

	options = slices.Concat(chromedp.DefaultExecAllocatorOptions[:], options, []chromedp.ExecAllocatorOption{
		chromedp.ExecPath(binary), chromedp.DisableGPU, chromedp.IgnoreCertErrors, chromedp.WindowSize(wide, 900),
		chromedp.Flag("disable-component-update", true), chromedp.Flag("disable-quic", true),
		chromedp.WSURLReadTimeout(2 * time.Minute), // the first start on a new machine reads all fonts
	})

	allocator, free := chromedp.NewExecAllocator(context.WithoutCancel(t.Context()), options...)
	t.Cleanup(free)
	root, end := chromedp.NewContext(allocator)
	t.Cleanup(end)
	must(t, chromedp.Do(root))
	return &browser{t: t, context: func(o ...chromedp.ContextOption) (context.Context, context.CancelFunc) {
		return chromedp.NewContext(root, o...)
	}}
}

// tab is a page in a window of its own, so all tabs are visible at once. Its methods fail the test.
type tab struct {
	t   *testing.T
	ctx context.Context // chromedp identifies a tab by its context

	mu       sync.Mutex // mu guards the fields below
	requests []string   // URLs, in their order
	errors   []string   // exceptions, errors that scripts logged, and violations of the security policy
}

// newTab returns an empty tab.
func (b *browser) newTab() *tab {
	b.t.Helper()
	p := &tab{t: b.t}
	ctx, end := b.context(chromedp.WithListener(p.record))
	b.t.Cleanup(end)
	p.ctx = ctx
	must(b.t, chromedp.Do(ctx))
	return p
}

// openForeign loads a page that is not the console.
func (b *browser) openForeign(address string) *tab {
	b.t.Helper()
	p := b.newTab()
	p.do(chromedp.Navigate(address))
	return p
}

// open loads the console of the server at a URL, with a view such as "#/nodes". The test fails at its end if
// the page has had an error, has violated its security policy, or has asked another host.
func (b *browser) open(server, view string) *tab {
	b.t.Helper()
	p := b.newTab()
	b.t.Cleanup(func() {
		for _, address := range p.asked("") {
			if !strings.HasPrefix(strings.TrimPrefix(address, "blob:"), server+"/") && !strings.HasPrefix(address, "data:") {
				b.t.Errorf("the console of %s has asked %s", server, address)
			}
		}
		if errors := p.logged(); len(errors) > 0 {
			b.t.Errorf("the console of %s has had errors:\n%s", server, strings.Join(errors, "\n"))
		}
	})
	p.do(chromedp.Navigate(server + "/" + view))
	return p
}

// record keeps the requests and errors among the browser's events. A rejected request is no error of the page.
func (p *tab) record(event any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch e := event.(type) {
	case *network.EventRequestWillBeSent:
		p.requests = append(p.requests, e.Request.URL)
	case *runtime.EventExceptionThrown:
		p.errors = append(p.errors, e.ExceptionDetails.Text+" "+cmp.Or(e.ExceptionDetails.Exception, &runtime.RemoteObject{}).Description)
	case *runtime.EventConsoleAPICalled:
		if e.Type == "error" && len(e.Args) > 0 {
			p.errors = append(p.errors, string(e.Args[0].Value)+e.Args[0].Description)
		}
	case *cdplog.EventEntryAdded:
		if e.Entry.Level == "error" && (e.Entry.Source != "network" || !strings.Contains(e.Entry.URL, "/v1/")) {
			p.errors = append(p.errors, e.Entry.Text+" "+e.Entry.URL)
		}
	}
}

// asked returns the URLs of the page's requests that contain a text.
func (p *tab) asked(text string) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(p.requests), func(address string) bool { return !strings.Contains(address, text) })
}

// logged returns the page's errors.
func (p *tab) logged() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.errors)
}

func runInTab[T any](p *tab, action chromedp.Action[T]) T {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, browserTimeout)
	defer cancel()
	result, err := chromedp.Run(ctx, action)
	must(p.t, err)
	return result
}

func (p *tab) do(steps ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	runInTab(p, chromedp.Steps(steps...))
}

// evaluate returns the value of a JavaScript expression, or of the promise that it returns.
func evaluate[T any](p *tab, expression string) T {
	p.t.Helper()
	return runInTab(p, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
}

// waitFor waits until a JavaScript expression is true.
func (p *tab) waitFor(expression string) {
	p.t.Helper()
	waitUntil(p.t, browserTimeout, expression, func() error {
		ctx, cancel := context.WithTimeout(p.ctx, browserTimeout)
		defer cancel()
		shown, err := chromedp.Run(ctx, chromedp.Evaluate[string](`(`+expression+`) ? '' : document.body.innerText || 'nothing'`))
		if shown != "" {
			return fmt.Errorf("the page shows:\n%.3000s\nerrors: %q", shown, p.logged())
		}
		return err
	})
}

// element returns the JavaScript for the first element that matches a CSS selector and shows a text.
// A space in the text matches any white space.
func element(selector, text string) string {
	return fmt.Sprintf(`[...document.querySelectorAll(%q)].find((e) => (e.innerText ?? e.textContent).replace(/\s+/g, ' ').includes(%q))`, selector, text)
}

// waitForText waits until an element that matches a CSS selector shows a text.
func (p *tab) waitForText(selector, text string) {
	p.t.Helper()
	p.waitFor(element(selector, text))
}

// text waits for an element, and returns what it shows.
func (p *tab) text(selector string) string {
	p.t.Helper()
	p.waitFor(`(window.shownText = ` + element(selector, "") + `?.innerText) !== undefined`)
	return evaluate[string](p, "shownText")
}

// click waits for an element with a text, and clicks its middle with the mouse. The page may move or cover the element
// before the click arrives. Such a click has no effect, and is retried.
func (p *tab) click(selector, text string) {
	p.t.Helper()
	waitUntil(p.t, browserTimeout, fmt.Sprintf("a click hits %s with %q", selector, text), func() error {
		p.waitFor(`((e) => {
			if (!e?.getClientRects().length) return false;
			e.scrollIntoView({ block: 'nearest' });
			const box = e.getClientRects()[0];
			return window.aim = { e, at: [box.x + box.width / 2, box.y + box.height / 2] };
		})(` + element(selector, text) + `)`)

		at := evaluate[[2]float64](p, `addEventListener('click', window.checkAim ??= (click) => {
			if (aim.e.contains(click.target)) return window.aim = null;
			click.preventDefault();
			click.stopPropagation();
		}, { capture: true, once: true }), aim.at`)
		p.do(chromedp.MouseClickXY(at[0], at[1]))

		// An error means that the click has made the page load again.
		if isMissed, _ := chromedp.Run(p.ctx, chromedp.Evaluate[bool]("Boolean(window.aim)")); isMissed {
			return fmt.Errorf("it has hit another element at %v", at)
		}
		return nil
	})
}

// press types into whatever has the focus. "\r" is the Enter key.
func (p *tab) press(keys string, modifiers ...chromedp.Modifier) {
	p.t.Helper()
	for _, r := range keys {
		// kb.Encode sends a character as an event of its own. A keyboard sends it with keydown, so that a handler which
		// cancels that event also suppresses the character.
		events := kb.Encode(r)
		down := events[0]
		up := events[len(events)-1]
		hasCharacter := len(events) == 3
		if hasCharacter && len(modifiers) == 0 {
			down.Text = events[1].Text
		}
		if r == 'a' && slices.Contains(modifiers, chromedp.ModifierCtrl) {
			down.Commands = []string{"selectAll"} // Ctrl+A means something else on macOS
		}

		for _, event := range []*input.DispatchKeyEventParams{down, up} {
			chromedp.KeyModifiers(modifiers...)(event)
			_, err := chromedp.Call(p.ctx, input.DispatchKeyEvent, *event)
			must(p.t, err)
		}
	}
}

// fill clicks a field, selects its text with Ctrl+A, and types over it.
func (p *tab) fill(selector, text string) {
	p.t.Helper()
	p.click(selector, "")
	p.press("a", chromedp.ModifierCtrl)
	p.press(text)
}

// signIn enters a token at the page's prompt.
func (p *tab) signIn(token string) {
	p.t.Helper()
	p.fill("input[name=token]", token+"\r")
}

// show follows a link such as "#/nodes?node=n1", which does not load the page again.
func (p *tab) show(view string) {
	p.t.Helper()
	evaluate[string](p, fmt.Sprintf("location.hash = %q", view))
}

// setHidden minimizes the tab's window, or brings it back.
func (p *tab) setHidden(hidden bool) {
	p.t.Helper()
	window, err := chromedp.Call(p.ctx, cdpbrowser.GetWindowForTarget, cdpbrowser.GetWindowForTargetParams{})
	must(p.t, err)
	bounds := &cdpbrowser.Bounds{WindowState: "normal"}
	if hidden {
		bounds.WindowState = "minimized"
	}
	_, err = chromedp.CallBrowser(p.ctx, cdpbrowser.SetWindowBounds, cdpbrowser.SetWindowBoundsParams{WindowID: window.WindowID, Bounds: bounds})
	must(p.t, err)
	p.waitFor(fmt.Sprintf("document.hidden === %t", hidden))
}

// setLook sets the window's width, and the colour scheme: "light" or "dark".
func (p *tab) setLook(width int64, scheme string) {
	p.t.Helper()
	_, err := chromedp.Call(p.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
	})
	must(p.t, err)
	p.do(chromedp.EmulateViewport(width, 900))
	evaluate[float64](p, "new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn)))")
}

// inspect checks what the tab shows: dark, on a phone, and wide. axe-core must find nothing serious, and the page
// must not be wider than the window, nor a dialog's text than the dialog. If HOLDFAST_SCREENSHOTS names a directory,
// it gets a screenshot of each variant.
func (p *tab) inspect(name string) {
	p.t.Helper()
	if !evaluate[bool](p, "'axe' in window") {
		source, err := os.ReadFile(filepath.Join("testdata", "axe-core", "axe.min.js"))
		must(p.t, err)
		evaluate[bool](p, string(source)+"\n;true")
	}

	for _, look := range []struct {
		name, scheme string
		width        int64
		rules        string // the options of axe.run
	}{
		{"dark", "dark", wide, `{ runOnly: ['color-contrast', 'link-in-text-block'] }`}, // only colours differ
		{"phone", "light", phone, `{ runOnly: ['scrollable-region-focusable'] }`},
		{"wide", "light", wide, `{}`},
	} {
		p.setLook(look.width, look.scheme)
		for _, found := range evaluate[[]string](p, `axe.run({ preload: false, resultTypes: ['violations'], ...`+look.rules+` }).then(
			({ violations }) => violations.filter((v) => ['serious', 'critical'].includes(v.impact))
				.map((v) => v.id + ': ' + v.nodes[0].html + '\n' + v.nodes[0].failureSummary))`) {
			p.t.Errorf("%s, %s: axe-core: %s", name, look.name, found)
		}

		if width := evaluate[int64](p, "document.documentElement.scrollWidth"); width > look.width {
			p.t.Errorf("%s, %s: the page is %d pixels wide, and the window %d", name, look.name, width, look.width)
		}
		if evaluate[bool](p, "[...document.querySelectorAll('dialog[open]')].some((d) => d.scrollWidth > d.clientWidth)") {
			p.t.Errorf("%s, %s: the dialog cuts off its text", name, look.name)
		}
		if dir := os.Getenv("HOLDFAST_SCREENSHOTS"); dir != "" {
			screenshot := runInTab(p, chromedp.FullScreenshot(100))
			must(p.t, os.WriteFile(filepath.Join(dir, name+"-"+look.name+".png"), screenshot, 0o600))
		}
	}
}
