// Package workload has clients that write and read keys of a cluster and record every
// operation (package history). scripts/chaos runs the clients, and then has the history checked.
package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	operationTimeout = 10 * time.Second // the timeout includes all attempts of the client
	maxValueSize     = 8 << 20          // the limit of a node
	keySetLifetime   = 15 * time.Second
)

// Workload is what the clients of a cluster share.
type Workload struct {
	Nodes       []*cluster.Member
	Start       time.Time
	History     *history.Recorder
	Prefix      string                     // all keys begin with Prefix
	Keys        int                        // keys in use at a time
	FixedKeys   []string                   // if set, these keys are in use all the time
	HasGroups   bool                       // Redis clients also use the keys of transactions
	ValueSize   int                        // values are padded to this many bytes
	LargeOneIn  int                        // one value in so many has up to 8 MiB; 0: none
	Pause       time.Duration              // mean time between two operations of a client
	IsReachable func(*cluster.Member) bool // whether a node's links work; nil: all do
	// LacksOrder reports whether a node may run a release that neither orders pipelines across keys, nor runs MGET and
	// DEL atomically, nor keeps the writes of a failed script. Nil: no node does.
	LacksOrder func(*cluster.Member) bool
	// LacksExactWatch reports whether a WATCH may miss that a key was set and deleted. Nil: no WATCH does.
	LacksExactWatch func() bool
	// HasSnapshots reports whether every node certainly has cluster version 6, so that each page of a list must be a
	// snapshot without expired values. Nil: a page is checked as a snapshot only if its response claims to be one.
	HasSnapshots func() bool
	// KeyLifetime is how long a set of keys is in use. The default is keySetLifetime.
	KeyLifetime time.Duration
	HasLongTTLs bool // see Session.HasLongTTLs
	// UncheckedUpTo, if set, sorts after all keys that are not in the history. No client lists or watches those.
	UncheckedUpTo string
	// Scope, if set, is the beginning of Prefix. No client lists or watches other keys, which may be in use by others.
	Scope string
	// Certificates and Token are those of the clients, or nil. UseCredentials needs the same ones.
	Certificates *certs.Store
	Token        *client.Token
	Retries      atomic.Int64 // writes that were retried and got a response
	Checked      ListChecks
	values       atomic.Int64
}

func (w *Workload) hasSnapshots() bool { return w.HasSnapshots != nil && w.HasSnapshots() }

// keys returns the keys in use at a time of the run. The keys change regularly, because
// the checker needs short histories. At the end, clients read the old keys again.
func (w *Workload) keys(at time.Duration) KeySet {
	if w.FixedKeys != nil {
		return KeySet{Scope: w.Scope, Prefix: w.Prefix, Keys: w.FixedKeys}
	}
	out := KeySet{Scope: w.Scope, Prefix: fmt.Sprintf("%s-%d-", w.Prefix, at/cmp.Or(w.KeyLifetime, keySetLifetime))}
	for i := range w.Keys {
		out.Keys = append(out.Keys, out.Prefix+strconv.Itoa(i))
	}
	if w.hasSnapshots() {
		out.HasSnapshots = true
		out.bundle = w.bundle(false)
	}
	return out
}

// Client sends one operation after another.
type Client struct {
	*Session
	w *Workload
	// clients has one client for each node if every operation goes to a single node.
	// Otherwise the map is nil, and the session's client finds a node.
	clients map[*cluster.Member]*client.Client
}

func (w *Workload) newSession(number int, seed uint64) *Session {
	return &Session{
		Number:      number,
		Start:       w.Start,
		Random:      rand.New(rand.NewPCG(seed, uint64(number))),
		Values:      &w.values,
		Retries:     &w.Retries,
		HasLongTTLs: w.HasLongTTLs,
	}
}

// newClient returns a client. Its number decides how it finds a node: any node in turn,
// the node that has the key, or a single node for each operation. With equal seeds it
// makes equal choices.
func (w *Workload) newClient(number int, seed uint64) (*Client, error) {
	c := &Client{w: w, Session: w.newSession(number, seed)}
	config := w.clientConfig(w.Nodes...)
	config.RoundRobin = true
	var err error
	switch number % 3 {
	case 0:
		c.Session.Client, err = client.New(config)
	case 1:
		config.Routing = client.Direct
		c.Session.Client, err = client.New(config)
	default:
		c.clients = map[*cluster.Member]*client.Client{}
		for _, m := range w.Nodes {
			one, failed := client.New(w.clientConfig(m))
			c.clients[m] = one
			err = errors.Join(err, failed)
		}
	}
	return c, err
}

func (w *Workload) clientConfig(nodes ...*cluster.Member) client.Config {
	config := client.Config{Certificates: w.Certificates, Token: w.Token}
	for _, m := range nodes {
		config.Servers = append(config.Servers, m.URL())
	}
	return config
}

// KnowsAllNodes reports whether the client of RunClient with that number goes to another node after a failure.
func KnowsAllNodes(number int) bool { return number%3 < 2 }

// Close closes the client's connections.
func (c *Client) Close() {
	if c.clients == nil {
		c.Session.Client.Close()
	}
	for _, one := range c.clients {
		one.Close()
	}
}

// RunClient sends operations with a new client until ctx is done. An error means that a response contradicts
// the documentation.
func (w *Workload) RunClient(ctx context.Context, number int, seed uint64) error {
	c, err := w.newClient(number, seed)
	if err != nil {
		return err
	}
	defer c.Close()
	for ctx.Err() == nil {
		o := c.Choose(c.anyKey())
		if o.WritesValue() {
			o.Size = c.w.ValueSize
			if c.w.LargeOneIn > 0 && c.Random.IntN(c.w.LargeOneIn) == 0 {
				o.Size = 1 + c.Random.IntN(maxValueSize)
			}
		}
		if err := c.execute(&o, o.IsWrite() && c.Random.IntN(6) == 0); err != nil {
			return err
		}
		wait.Sleep(ctx, time.Duration(c.Random.Int64N(int64(2*c.w.Pause)+1)))
	}
	return nil
}

// anyKey draws one of the keys in use.
func (c *Client) anyKey() string {
	keys := c.w.keys(time.Since(c.Start)).Keys
	return keys[c.Random.IntN(len(keys))]
}

// execute sends an operation and records it.
func (c *Client) execute(o *history.Operation, withRetry bool) error {
	c.Session.Client = c.chooseClient()
	err := c.Do(o, operationTimeout, withRetry)
	c.w.History.Add(*o)
	return err
}

// chooseClient returns the Go client for the next operation.
func (c *Client) chooseClient() *client.Client {
	if c.clients != nil {
		return c.clients[c.w.chooseNode(c.Random)]
	}
	return c.Session.Client
}

// chooseNode returns a random node that can respond, or any node if none can. If clients used
// other nodes too, all of them would soon wait for one that is down, paused or cut off.
func (w *Workload) chooseNode(random *rand.Rand) *cluster.Member {
	first := random.IntN(len(w.Nodes))
	for i := range w.Nodes {
		m := w.Nodes[(first+i)%len(w.Nodes)]
		if w.canRespond(m) {
			return m
		}
	}
	return w.Nodes[first]
}

func (w *Workload) canRespond(m *cluster.Member) bool {
	isRunning := m.IsExternal() || (m.Running() && !m.Paused())
	return isRunning && (w.IsReachable == nil || w.IsReachable(m))
}

// NewSeveralKeys returns a client that lists, and sends batches and transactions.
func NewSeveralKeys(w *Workload, number int, seed uint64) *SeveralKeys {
	c := &SeveralKeys{
		Session: w.newSession(number, seed),
		Keys:    func() KeySet { return w.keys(time.Since(w.Start)) },
		Record:  w.History.Add, Pause: w.Pause, Timeout: operationTimeout,
	}
	c.Node = func() (name, address string) {
		m := w.chooseNode(c.Random)
		return m.Name, m.URL()
	}
	return c
}

// NewWatchers returns clients that watch. Their numbers begin with first.
func NewWatchers(w *Workload, count, first int, seed uint64) (out []*Watcher) {
	for i := range count {
		one := &Watcher{Number: first + i, Start: w.Start, Random: rand.New(rand.NewPCG(seed, uint64(first+i)))}
		switch i {
		case 0: // the first watcher watches everything that it can check
			one.Prefix = w.Scope
			if w.UncheckedUpTo != "" {
				one.Prefix = w.Prefix
			}
		case 1:
			one.Prefix = w.Prefix
		default: // the others watch a group of keys that transactions write
			keys := w.keys(time.Duration(i-2) * keySetLifetime)
			one.Prefix = string(keys.group(0))
		}
		one.Node = func() (name, address string) {
			m := w.chooseNode(one.Random)
			return m.Name, m.URL()
		}
		out = append(out, one)
	}
	return out
}

// newClientOf returns a client that uses only one node.
func (w *Workload) newClientOf(m *cluster.Member, number int, seed uint64) (c *Client, err error) {
	c = &Client{w: w, Session: w.newSession(number, seed)}
	c.Session.Client, err = client.New(w.clientConfig(m))
	return c, err
}

// RunReader reads keys at one node until ctx is done, also while the node is cut off or paused. Only such a
// client sees the old values of a replica that has been removed. The timeouts are short, so that the client soon
// asks for a key that the node does not forward.
func (w *Workload) RunReader(ctx context.Context, number int, seed uint64, m *cluster.Member) error {
	c, err := w.newClientOf(m, number, seed)
	if err != nil {
		return err
	}
	defer c.Close()
	for err == nil && wait.Sleep(ctx, Between(c.Random, 0, 2*w.Pause+time.Millisecond)) {
		o := history.Operation{Client: number, Kind: history.Get, Key: c.anyKey()}
		err = c.Do(&o, Between(c.Random, 20*time.Millisecond, 500*time.Millisecond), false)
		w.History.Add(o)
	}
	return err
}

// Put writes a new value of that size at a node, with a new client of that number. An error means that a
// response contradicts the documentation.
func (w *Workload) Put(number int, m *cluster.Member, key string, size int) (o history.Operation, err error) {
	c, err := w.newClientOf(m, number, 0)
	if err != nil {
		return o, err
	}
	defer c.Close()
	o = history.Operation{Client: number, Kind: history.Put, Key: key, Value: c.NewValue(), Size: size}
	err = c.execute(&o, false)
	return o, err
}
