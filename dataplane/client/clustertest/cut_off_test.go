package clustertest

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/client/lock"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// maxUnreported is by how much the contents may be older than a watch claims. It covers the interval of the writes,
	// a failover, and the time for which a node trusts the last reply of a replica.
	maxUnreported = 4 * time.Second
	// maxStay is how long a client that knows healthy nodes may lack the changes.
	maxStay = 35 * time.Second
)

// A node that is cut off still responds to its clients. Their watches must not pass for current, whenever they have
// begun, and must move to a healthy node if they know one and receive no changes.
func TestWatchesAtNodeThatIsCutOff(t *testing.T) {
	t.Parallel()
	cuts := map[string]struct {
		replicas int
		from     []string
	}{
		"from all":             {3, []string{"c1", "n2", "n3"}},
		"from some partitions": {1, []string{"n3"}}, // the others keep changing
	}

	for name, cut := range cuts {
		for _, start := range []string{"established", "resumed", "new"} {
			t.Run(name+", "+start, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					maxAge := time.Hour
					if start == "resumed" {
						maxAge = 10 * time.Second // a stream that ends because of its age resumes at the first server
					}
					c := startClockCluster(t, cut.replicas, maxAge)
					c.watchesMayStay = cut.replicas == 1 && start != "new"

					if start != "new" {
						c.follow()
						<-time.After(3 * time.Second)
					}
					for _, other := range cut.from {
						c.group.Network.CutBoth("n1", other)
					}
					if start == "new" {
						<-time.After(10 * time.Second)
						c.follow()
					}
					c.checkFor(50 * time.Second)
				})
			})
		}
	}
}

// No other node would do better while a partition has no reachable replica, so a running watch must stay.
func TestWatchOutlastsLossOfPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startClockCluster(t, 1, time.Hour)
		m, err := c.connect(c.servers[:2]...).Mirror(c.ctx, "clock/")
		must(t, err)
		defer m.Close()

		for _, other := range []string{"c1", "n1", "n2"} {
			c.group.Network.CutBoth("n3", other)
		}
		<-time.After(time.Minute)
		before := m.View()
		<-time.After(2 * time.Second)

		if m.View() == before {
			t.Error("the mirror no longer receives the changes of the other partitions")
		}
		if m.Age() < time.Minute {
			t.Errorf("got an Age of %v, want the length of the outage", m.Age())
		}
	})
}

// clockCluster has three nodes, and writes the time to a key of each partition twice a second.
type clockCluster struct {
	t       *testing.T
	ctx     context.Context
	group   *coordinatortest.Group
	servers []string
	keys    []string
	lock    string // a lock whose primary is n3
	began   time.Time

	watchesMayStay bool // n1 keeps sending the changes of some partitions

	running   sync.WaitGroup
	followers []*follower
}

// A follower is a client that prefers n1.
type follower struct {
	name        string
	knowsOthers bool
	mustMove    bool
	began       time.Time
	// shown is the time of the oldest value that the follower has, in nanoseconds since the cluster began.
	shown atomic.Int64
}

func startClockCluster(t *testing.T, replicas int, maxConnectionAge time.Duration) *clockCluster {
	t.Helper()
	const partitions = 8
	c := &clockCluster{t: t, group: coordinatortest.New(t, 1), began: time.Now(), servers: make([]string, 3)}
	c.group.Settings = partition.Settings{Partitions: partitions, ReplicationFactor: replicas, ExpectNodes: 3}
	c.group.Start()

	for i := range c.servers {
		id := fmt.Sprint("n", i+1)
		config := dataplane.Config{
			NodeID: partition.NodeID(id), DataDir: t.TempDir(), HTTPAddr: "127.0.0.1:0", PeerAddr: id + ":7071",
			Coordinators: c.group.PeerAddrs(), Network: c.group.Host(id),
			ListenHTTP: memnet.ListenHTTP, DialHTTP: memnet.DialHTTP,
			Clock:        func() replica.Time { return replica.Time(time.Hour + time.Since(c.began)) },
			AddressSpace: 4 << 30, WALRetention: 1 << 20, ScrubRate: -1, Logger: coordinatortest.Logger(t),
		}
		config.Limits.MaxConnectionAge = maxConnectionAge
		n, err := dataplane.Start(t.Context(), config)
		must(t, err)
		t.Cleanup(func() { _ = n.Close() })
		c.servers[i] = n.HTTPAddr()
	}

	writer := c.connect(c.servers[1])
	_, err := writer.Put(t.Context(), "ready", nil)
	must(t, err)
	c.keys = make([]string, partitions)
	for i := range 100 {
		key := fmt.Sprintf("clock/{%d}", i)
		id := partition.Of([]byte(key), partitions)
		c.keys[id] = key
		if c.group.Leader().Map().Partitions[id].Primary == "n3" {
			c.lock = fmt.Sprint(i)
		}
	}

	ctx, cancel := context.WithCancel(t.Context())
	c.ctx = ctx
	t.Cleanup(func() {
		cancel()
		c.running.Wait()
	})
	c.writeTime(writer)
	<-time.After(time.Second)
	return c
}

func (c *clockCluster) connect(servers ...string) *client.Client {
	transport := memnet.NewHTTPTransport()
	user, err := client.New(client.Config{Servers: servers, Transport: transport})
	must(c.t, err)
	c.t.Cleanup(transport.CloseIdleConnections)
	return user
}

func (c *clockCluster) now() time.Duration { return time.Since(c.began) }

// writeTime keeps writing the time to all keys, and acquiring the lock with the time as its value.
func (c *clockCluster) writeTime(writer *client.Client) {
	now := func() string { return strconv.FormatInt(int64(c.now()), 10) }
	for _, key := range c.keys {
		c.running.Go(func() {
			for wait.Sleep(c.ctx, 500*time.Millisecond) {
				_, _ = writer.Put(c.ctx, key, []byte(now())) // a write that fails makes the followers look stale
			}
		})
	}

	c.running.Go(func() {
		for c.ctx.Err() == nil {
			if l, err := lock.Acquire(c.ctx, writer, c.lock, lock.Options{Value: now()}); err == nil {
				wait.Sleep(c.ctx, 5*time.Second)
				_ = l.Release(c.ctx)
			}
		}
	})
}

// follow starts each kind of follower twice: with n1 alone, and with n1 as the first of its servers.
func (c *clockCluster) follow() {
	kinds := map[string]func(*client.Client, *follower) error{"Mirror": c.mirror, "Watch": c.watch, "Observe": c.observe}
	for kind, run := range kinds {
		for _, servers := range [][]string{c.servers[:1], c.servers} {
			f := &follower{name: fmt.Sprintf("%s with %d servers", kind, len(servers)), began: time.Now()}
			f.knowsOthers = len(servers) > 1
			f.mustMove = f.knowsOthers && (kind == "Observe" || !c.watchesMayStay)
			c.followers = append(c.followers, f)

			user := c.connect(servers...)
			c.running.Go(func() {
				err := run(user, f)
				cannotBegin := !f.knowsOthers && f.shown.Load() == 0 && errors.Is(err, client.ErrUnavailable)
				if c.ctx.Err() == nil && !cannotBegin {
					c.t.Errorf("%s has ended: %v", f.name, err)
				}
			})
		}
	}
}

// show records the oldest of a follower's values, and returns its age.
func (c *clockCluster) show(f *follower, values map[string][]byte) (staleness time.Duration) {
	oldest := int64(c.now())
	for _, value := range values {
		written, _ := strconv.ParseInt(string(value), 10, 64)
		oldest = min(oldest, written)
	}
	f.shown.Store(oldest)
	return c.now() - time.Duration(oldest)
}

func (c *clockCluster) mirror(user *client.Client, f *follower) error {
	m, err := user.Mirror(c.ctx, "clock/")
	if err != nil {
		return err
	}
	defer m.Close()

	for wait.Sleep(c.ctx, 100*time.Millisecond) {
		values := map[string][]byte{}
		for item := range m.View().List("") {
			values[item.Key] = item.Value
		}

		staleness := c.show(f, values)
		if staleness > m.Age()+maxUnreported {
			return fmt.Errorf("it is %v stale with an Age of %v", staleness, m.Age())
		}
		if f.mustMove && m.Age() > maxStay {
			return fmt.Errorf("it has an Age of %v", m.Age())
		}
	}
	return nil
}

func (c *clockCluster) watch(user *client.Client, f *follower) error {
	values := map[string][]byte{}
	for e, err := range user.Watch(c.ctx, "clock/", client.WithInitial(), client.WithValues()) {
		if err != nil {
			return err
		}
		if e.Key != "" {
			values[e.Key] = e.Value
		}

		// This is the test that an application makes, and must also work for clients without IsCurrent.
		seemsCurrent := e.Kind == client.EventSynced || (e.Kind == client.EventBookmark && len(e.Behind) == 0)
		if len(values) == 0 {
			continue
		}
		if staleness := c.show(f, values); seemsCurrent && staleness > maxUnreported {
			return fmt.Errorf("a %v event without Behind came while it was %v stale", e.Kind, staleness)
		}
	}
	return nil
}

func (c *clockCluster) observe(user *client.Client, f *follower) error {
	for owner, err := range lock.Observe(c.ctx, user, c.lock) {
		if err != nil {
			return err
		}
		if owner.Token == 0 {
			continue
		}

		// An owner holds the lock for 5 s, so an older one is no longer the current one.
		if age := c.show(f, map[string][]byte{"": []byte(owner.Value)}); age > 5*time.Second+maxUnreported {
			return fmt.Errorf("it has yielded an owner from %v ago", age)
		}
	}
	return nil
}

// checkFor checks at each step that the followers that must move have recent values.
func (c *clockCluster) checkFor(d time.Duration) {
	for range d / time.Second {
		<-time.After(time.Second)
		for _, f := range c.followers {
			staleness := min(c.now()-time.Duration(f.shown.Load()), time.Since(f.began))
			if f.mustMove && staleness > maxStay {
				c.t.Fatalf("%s is %v stale, want that it has moved to a healthy node", f.name, staleness)
			}
		}
	}
}
