package processtest

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/chromedp/kb"
	"golang.org/x/time/rate"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// command clicks the button of a command, and confirms it when the dialog shows the equivalent command line.
// A value goes into the dialog's field.
func (p *tab) command(button, commandLine string, value ...string) {
	p.t.Helper()
	p.click("main button", button)
	for _, text := range value {
		p.typeInDialog(text)
	}
	p.waitForText("dialog .command", commandLine)
	p.click("dialog button[value=yes]", "")
}

// typeInDialog types as soon as a dialog's field has the focus, without clicking or selecting anything.
func (p *tab) typeInDialog(text string) {
	p.t.Helper()
	p.waitForText("dialog input:focus", "")
	p.press(text)
}

// readOften reads a key 50 times a second until the test ends.
func readOften(t *testing.T, c *client.Client, key string) {
	var reader sync.WaitGroup
	t.Cleanup(reader.Wait)
	reader.Go(func() {
		for pace := rate.NewLimiter(50, 1); pace.Wait(t.Context()) == nil; {
			_, _ = c.Get(t.Context(), key) // the test looks at what the console has counted
		}
	})
}

// Each command of the console reaches the coordinators, from a node's page and from a coordinator's. Meanwhile
// the views show the moves, the requests and the events.
func TestConsoleCommandsAndViews(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	b := newBrowser(t)
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 4, Partitions: 4})
	keys := newClient(t, client.Config{}, c.Nodes[0])

	value := make([]byte, 256<<10)
	for i := range 128 {
		_, _ = rand.Read(value) // it never fails
		_, err := keys.Put(t.Context(), fmt.Sprintf("photos/%d", i), value)
		must(t, err)
	}
	_, err := keys.Put(t.Context(), "{sale}:stock", []byte("7"))
	must(t, err)
	readOften(t, keys, "odd\xff\u202e")
	readOften(t, keys, "{sale}:stock")

	done := func(p *tab, button, commandLine string, value ...string) {
		t.Helper()
		p.command(button, commandLine, value...)
		p.waitForText(".done", commandLine)
	}

	p := b.open(c.Nodes[0].URL(), "#/nodes?node=n4")
	p.command("Throttle", "holdfast moves throttle 2KiB", "0.001")
	p.waitForText("dialog .error-message", "Not done.")
	p.inspect("error-message")
	p.press(kb.Escape)
	p.waitFor("document.activeElement.innerText === 'Throttle'")

	// The browser reports a closed dialog only with its next frame, by when the user may have opened another one.
	// Only a script is sure to be that fast.
	p.click("main button", "Throttle")
	p.waitForText("dialog[open] .command", "holdfast moves throttle")
	evaluate[bool](p, `document.querySelector('dialog').close(), `+element("main button", "Pause")+`.click(), true`)
	p.waitForText("dialog[open] .command", "holdfast moves pause")
	p.click("dialog button[value=no]", "")

	done(p, "Throttle", "holdfast moves throttle 64KiB", "0.0625") // so the moves last until they are cancelled
	done(p, "Pause", "holdfast moves pause")
	done(p, "Drain", "holdfast drain n4")
	p.waitForText("aside h2", "draining")
	p.waitForText("h2", "planned, paused")

	var moves mapjson.Moves
	must(t, c.Coordinators[0].Get(t.Context(), "/v1/moves", &moves))
	if !moves.Rebalance.Paused {
		t.Error("rebalancing is not paused, want a pause")
	}
	if got := moves.Rebalance.Throttle; got != 64<<10 {
		t.Errorf("got a throttle of %d bytes per second, want %d", got, 64<<10)
	}
	if len(moves.Moves) > 0 {
		t.Errorf("got the moves %+v, want none during the pause", moves.Moves)
	}

	done(p, "Resume", "holdfast moves resume")

	// The same move shows two numbers between 0 and 100 %.
	p.waitFor(`[...document.querySelectorAll('.move-table tbody tr')].some((row) => {
		const percent = parseInt(row.querySelector('.progress').innerText);
		return percent > (row.firstSeen ||= percent) && percent < 99;
	})`)
	p.inspect("nodes")

	p.openView("Partitions")
	p.waitForText(".legend", "moving")
	p.fill(".find input", "{sale}:stock")
	waitUntil(t, browserTimeout, "the page draws the key's primary", func() error { // a move may change the primary
		var want mapjson.Location
		must(t, c.Get(t.Context(), "/v1/locate/"+url.PathEscape("{sale}:stock"), &want))
		p.waitForText(".steps", "in "+want.Partition.String())
		if !evaluate[bool](p, "Boolean("+element(".path .primary", string(want.Primary))+")") {
			return fmt.Errorf("it does not show %s", want.Primary)
		}
		return nil
	})
	p.inspect("partitions")

	p.openView("Overview")
	p.waitFor(`parseFloat(` + element(".reading", "reads") + `?.querySelector('b').innerText) > 0`)
	p.inspect("overview")
	p.setHidden(true)

	p = b.open(c.Coordinators[0].URL(), "#/nodes?node=n4")
	done(p, "Weight", "holdfast weight n4 2.5", "2.5")
	done(p, "Remove", "holdfast remove n4")
	p.waitForText("aside h2", "removing")

	done(p, "Pause", "holdfast moves pause")
	p.click(".move-table button", "Cancel")
	cancel := p.text("dialog .command code")
	p.click("dialog button[value=yes]", "")
	p.waitForText(".done", cancel)
	p.waitFor("!" + element(".move-table a", "partition-"+strings.TrimPrefix(cancel, "holdfast moves cancel ")))

	done(p, "Undrain", "holdfast undrain n4")
	p.waitForText("aside h2", "live")
	var nodes mapjson.Nodes
	must(t, c.Coordinators[0].Get(t.Context(), "/v1/nodes", &nodes))
	if n := nodes.Nodes[3]; n.Weight != 2.5 || n.Membership != partition.Active {
		t.Errorf("got %+v, want an active node with weight 2.5", n)
	}

	// These views need no moves, so they come last.
	p.show("#/events?kind=setting")
	p.waitForText(".event .kind", "setting")
	p.openView("Events")
	p.waitForText(".event .kind", "node")
	p.inspect("events")

	p.openView("Hot keys")
	p.waitForText("tbody tr:nth-child(-n+2) a", "{sale}:stock")
	p.waitForText("tbody tr:nth-child(-n+2) a", `odd\xff\xe2\x80\xae`)
	p.inspect("hot-keys")
}

// enlarged serves the console of a real node, with the status and the map of a cluster of the library that has
// 100 servers and the most partitions. The server n7 is down.
func enlarged(t *testing.T, m *cluster.Member) http.Handler {
	t.Helper()
	var s status.Status
	must(t, m.Get(t.Context(), "/v1/status", &s))
	s.Cluster.Application = "sessions"
	s.Nodes = make([]status.Node, 100)
	s.Cluster.Settings = partition.Settings{Partitions: partition.MaxPartitions, ReplicationFactor: 3, MinInSync: 2}
	name := func(i int) partition.NodeID { return partition.NodeID("n" + strconv.Itoa(i%len(s.Nodes)+1)) }
	for i := range s.Nodes {
		s.Nodes[i].Node = mapjson.Node{ID: name(i), State: "live", Weight: 1}
	}
	s.Nodes[6].State = "suspected"

	all := mapjson.Partitions{Partitions: make([]mapjson.Partition, partition.MaxPartitions)}
	for i := range all.Partitions {
		all.Partitions[i] = mapjson.Partition{
			ID: partition.ID(i), Epoch: 1, Primary: name(i), Replicas: []partition.NodeID{name(i), name(i + 1), name(i + 2)}, Learners: []partition.NodeID{},
		}
	}
	down := status.ImpairedPartitions{Condition: status.UnderReplicated, Detail: "2 of 3 replicas in sync."}
	for _, p := range all.Partitions {
		if slices.Contains(p.Replicas, "n7") {
			down.Partitions = append(down.Partitions, p.ID)
		}
	}
	s.Impaired = []status.ImpairedPartitions{down}

	mux := http.NewServeMux()
	mux.Handle("/", proxyOf(t, m))
	for path, body := range map[string]any{"/v1/status": s, "/v1/partitions": all} {
		mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(body) })
	}
	return mux
}

// The views fit the largest map and 100 nodes, and leave out what a cluster of the library does not have.
func TestConsoleOfLargeLibraryCluster(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	b := newBrowser(t)
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 1})
	server := httptest.NewServer(enlarged(t, c.Nodes[0]))
	t.Cleanup(server.Close)

	p := b.open(server.URL, "")
	p.waitForText(".tiles .warn", "n7")
	if views := strings.Fields(p.text("header nav")); strings.Join(views, " ") != "Overview Partitions Nodes Events" {
		t.Errorf("got the views %q, want none with keys", views)
	}
	p.inspect("large-overview")
	p.openView("Nodes")
	p.waitForText(".node-table tbody tr:first-child", "n7")
	p.inspect("large-nodes")

	p.openView("Partitions")
	p.waitForText(".legend", "fewer replicas 492")

	p.click(".grid", "")
	for _, step := range []struct{ key, want string }{
		{kb.End, "partition-16383: in sync, primary n84"},
		{kb.ArrowUp, "partition-16127: in sync, primary n28"},
		{kb.Home, "partition-0: in sync, primary n1"},
		{kb.ArrowRight, "partition-1: in sync, primary n2"},
	} {
		p.press(step.key)
		p.waitFor(fmt.Sprintf("document.activeElement.ariaValueText === %q", step.want))
	}

	for _, key := range []string{"carts/4821", "{}{a}", "a{ü}{b}", "}{x", "{{a}}", `\xff`} {
		p.fill(".find input", key)
		p.waitForText("aside h3", key)
		if got, want := p.text("aside h2"), partition.OfString(strings.ReplaceAll(key, `\xff`, "\xff"), partition.MaxPartitions); got != want.String() {
			t.Errorf("%s: the page has found %s, and the servers find %v", key, got, want)
		}
	}
	p.inspect("large-partitions")

	for _, path := range []string{"/v1/traffic", "/v1/load", "/v1/hot-keys"} {
		if len(p.asked(path)) > 0 {
			t.Errorf("the page has asked a cluster of the library for %s", path)
		}
	}
}
