package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	requestTimeout = 8 * time.Second
	// hotKeys are used all the time, so that requests overlap. The hot keys change every hotKeyLifetime, because
	// the checker needs short histories. coldKeys keep a lost write visible until the end.
	hotKeys, coldKeys = 8, 2000
	hotKeyLifetime    = 10 * time.Second
	counters          = 2 // they change like the hot keys, and are few so that increments compete
	minAcknowledged   = 200
)

// keyTest sends requests to servers that have keys and values, and records the requests.
type keyTest struct {
	*exampleTest
	http        *http.Client
	values      atomic.Int64
	joining     int         // the number of servers that join under load
	lacksUpdate atomic.Bool // some servers may run an old release, with which no server may call Update
}

func newKeyTest(e *exampleTest) *keyTest {
	t := &keyTest{exampleTest: e, http: &http.Client{Timeout: requestTimeout, Transport: &http.Transport{MaxIdleConnsPerHost: e.flags.Clients}}}
	t.lacksUpdate.Store(e.flags.Old != "")
	e.recovered = func(ctx context.Context) error {
		if err := forEach(e.cluster.Nodes, t.checkServes); err != nil {
			return err
		}
		return e.cluster.FullyReplicated(ctx)
	}
	return t
}

func (t *keyTest) checkServes(m *cluster.Member) error {
	if outcome, detail := t.send(m, http.MethodGet, &history.Operation{Kind: history.Get, Key: "probe"}); outcome != history.Applied {
		return fmt.Errorf("%s: %s", m.Name, detail)
	}
	return nil
}

func memoryArguments(m *cluster.Member) []string {
	return []string{"-addr", m.HTTP, "-peer-addr", m.Peer}
}

func bboltArguments(m *cluster.Member) []string { return append(memoryArguments(m), "-dir", m.Data) }

func prepareMemory(e *exampleTest, o *cluster.Options) (func(context.Context) error, error) {
	e.arguments = memoryArguments
	e.separatesFaults = true
	e.keepsOneServer = true
	return prepareTenServers(e, o), nil
}

func prepareBbolt(e *exampleTest, o *cluster.Options) (func(context.Context) error, error) {
	e.arguments = bboltArguments
	return prepareTenServers(e, o), nil
}

// prepareTenServers returns the test that no acknowledged write is lost. Six of the servers join under load.
func prepareTenServers(e *exampleTest, o *cluster.Options) func(context.Context) error {
	o.Nodes = 4
	o.Replicas = 3
	o.Partitions = 16
	t := newKeyTest(e)
	t.joining = 6
	return func(ctx context.Context) error {
		if err := t.injectUnderLoad(ctx); err != nil {
			return err
		}
		return t.check()
	}
}

// join starts the servers that do not run yet, and waits until they have their share.
func (t *keyTest) join(ctx context.Context) error {
	if t.joining == 0 {
		return nil
	}
	defer t.record("join nodes", fmt.Sprintf("%d servers join", t.joining))()
	if err := t.cluster.Start(); err != nil {
		return err
	}
	return await(ctx, t.cluster, "the new servers have their share", func(ctx context.Context) error { return t.cluster.Balanced(ctx, len(t.cluster.Nodes)) })
}

// injectUnderLoad injects faults while clients run. Then it reads every key, so that a lost write is in the history.
func (t *keyTest) injectUnderLoad(ctx context.Context) error {
	for range t.joining { // the list must not change while clients run
		m, err := t.cluster.NewNode()
		if err != nil {
			return err
		}
		t.cluster.Nodes = append(t.cluster.Nodes, m)
	}
	loading, stop := context.WithCancel(ctx)
	var clients sync.WaitGroup
	for i := range t.flags.Clients {
		clients.Go(func() { t.runClient(loading, i+1) })
	}
	for i, m := range t.cluster.Nodes {
		clients.Go(func() { t.runReader(loading, t.flags.Clients+2+i, m) }) // mustRequest has the number in between
	}
	err := t.join(ctx)
	if err == nil && t.flags.Old != "" {
		err = t.upgradeAndRollBack(ctx)
	}
	if err == nil {
		err = t.injectFaults(ctx, t.checkEnough)
	}
	stop()
	clients.Wait()
	for _, key := range t.history.Keys() {
		if err == nil {
			_, err = t.mustRequest(ctx, history.Get, key)
		}
	}
	return err
}

// runReader reads the hot keys at one server. Each server has its own reader, so its leases never lapse, and a server
// that hangs does not keep the others from being read.
func (t *keyTest) runReader(ctx context.Context, number int, at *cluster.Member) {
	for wait.Sleep(ctx, rand.N(100*time.Millisecond)) {
		t.sendTo(at, number, history.Get, t.hotKey())
	}
}

func (t *keyTest) hotKey() string {
	return fmt.Sprintf("hot-%d-%d", time.Since(t.start)/hotKeyLifetime, rand.IntN(hotKeys))
}

func (t *keyTest) runClient(ctx context.Context, number int) {
	for wait.Sleep(ctx, rand.N(20*time.Millisecond)) {
		period := time.Since(t.start) / hotKeyLifetime
		kind := []history.Kind{history.Get, history.Put}[rand.IntN(2)]
		switch rand.IntN(3) {
		case 0:
			t.sendToAny(number, kind, fmt.Sprintf("cold-%d", rand.IntN(coldKeys)))
		case 1:
			t.sendToAny(number, kind, t.hotKey())
		default:
			if !t.lacksUpdate.Load() {
				t.sendToAny(number, history.Increment, fmt.Sprintf("counter-%d-%d", period, rand.IntN(counters)))
			}
		}
	}
}

// sendToAny sends a request to a random server, once, and records the request.
func (t *keyTest) sendToAny(client int, kind history.Kind, key string) history.Operation {
	return t.sendTo(t.cluster.Nodes[rand.IntN(len(t.cluster.Nodes))], client, kind, key)
}

// sendTo is sendToAny for a given server.
func (t *keyTest) sendTo(to *cluster.Member, client int, kind history.Kind, key string) history.Operation {
	o := history.Operation{Client: client, Node: to.Name, Kind: kind, Key: key, Blind: kind != history.Get, Call: time.Since(t.start)}
	method := http.MethodGet
	if kind == history.Put {
		method = http.MethodPut
		o.Value = fmt.Sprintf("%d", t.values.Add(1))
	}
	if kind == history.Increment {
		method = http.MethodPost
		o.Delta = 1
	}
	o.Outcome, o.Detail = t.send(to, method, &o)
	o.Return = time.Since(t.start)
	t.history.Add(o)
	return o
}

// send sends the request of an operation. It returns the outcome and the text of an error.
func (t *keyTest) send(to *cluster.Member, method string, o *history.Operation) (outcome history.Outcome, detail string) {
	url := "http://" + to.HTTP + "/kv/" + o.Key
	if o.Kind == history.Increment {
		url += "/increment"
	}
	r, err := http.NewRequest(method, url, strings.NewReader(o.Value))
	if err != nil {
		return history.NotApplied, err.Error()
	}
	response, err := t.http.Do(r)
	var network *net.OpError
	switch {
	case errors.As(err, &network) && network.Op == "dial":
		return history.NotApplied, err.Error()
	case err != nil:
		return history.Unknown, err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	switch {
	case response.StatusCode == http.StatusServiceUnavailable:
		return history.NotApplied, string(body)
	case err != nil:
		return history.Unknown, err.Error()
	case response.StatusCode == http.StatusNoContent && o.Kind == history.Put, response.StatusCode == http.StatusNotFound && o.Kind == history.Get:
		return history.Applied, ""
	case response.StatusCode == http.StatusOK && o.Kind != history.Put:
		o.Found = o.Kind == history.Get
		o.Read = string(body)
		return history.Applied, ""
	}
	return history.Unknown, response.Status + ": " + string(body)
}

// mustRequest retries a request until a server applies it.
func (t *keyTest) mustRequest(ctx context.Context, kind history.Kind, key string) (o history.Operation, err error) {
	err = await(ctx, t.cluster, fmt.Sprintf("%s of %s succeeds", kind, key), func(context.Context) error {
		if o = t.sendToAny(t.flags.Clients+1, kind, key); o.Outcome != history.Applied {
			return errors.Join(errors.New(o.Detail), t.revive())
		}
		return nil
	})
	return o, err
}

// check checks the history.
func (t *keyTest) check() error {
	operations := t.history.Operations()
	s := history.Summarize(operations, func(string) string { return "" })
	fmt.Printf("%d writes acknowledged, %d reads, %d not applied, %d of unknown outcome\n", s.Acknowledged, s.Reads, s.NotApplied, s.Unknown)
	verdict := history.Check(operations, t.flags.CheckTimeout, filepath.Join(t.dir, visualizationFile))
	verdict.Print(os.Stdout)
	return cmp.Or(checkVerdict(&verdict), t.checkEnough(), t.checkAllHaveRead(operations))
}

// checkAllHaveRead returns an error unless the history has a read of a value at every server.
func (t *keyTest) checkAllHaveRead(operations []history.Operation) error {
	return forEach(t.cluster.Nodes, func(m *cluster.Member) error {
		if !slices.ContainsFunc(operations, func(o history.Operation) bool { return o.Node == m.Name && o.Found }) {
			return inconclusive("no read at %s has returned a value", m.Name)
		}
		return nil
	})
}

func (t *keyTest) checkEnough() error {
	if n := countAcknowledged(t.history.Operations()); n < minAcknowledged {
		return inconclusive("%d acknowledged writes, want at least %d", n, minAcknowledged)
	}
	return nil
}
