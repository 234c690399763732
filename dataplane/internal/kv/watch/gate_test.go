package watch

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// keyIn returns a key of a partition. All its keys have the same hash tag, unless name contains one.
func keyIn(id partition.ID, name string) string {
	for i := 0; ; i++ {
		if key := fmt.Sprintf("%s{%d}", name, i); partition.Of([]byte(key), partitions) == id {
			return key
		}
	}
}

// otherKeyIn returns a key of a partition whose hash slot differs from that of keyIn.
func otherKeyIn(id partition.ID, name string) string {
	for i := 0; ; i++ {
		if key := fmt.Sprintf("%s{other%d}", name, i); partition.Of([]byte(key), partitions) == id {
			return key
		}
	}
}

// transaction writes one key in each of its partitions. The last one is the home.
type transaction struct {
	w        *world
	step     entry.Step
	keys     []string
	prepares []*entry.Entry
}

// prepare locks all keys but the last. The Prepares of a wide transaction do not list the participants.
func (w *world) prepare(isWide bool, keys ...string) *transaction {
	w.transactions++
	x := &transaction{w: w, keys: keys, step: entry.Step{ID: entry.TransactionID{Counter: w.transactions}}}
	for _, key := range keys[:len(keys)-1] {
		x.step.Participants = append(x.step.Participants, partition.OfString(key, partitions))
	}
	x.step.Home = partition.OfString(keys[len(keys)-1], partitions)

	step := x.step
	if isWide {
		step.Participants = nil
	}
	for i, id := range x.step.Participants {
		e := entry.NewPrepare(step, entry.Lock{Keys: [][]byte{[]byte(keys[i])}, Then: x.write(i)})
		w.applyIn(id, e)
		x.prepares = append(x.prepares, e)
	}
	return x
}

func (x *transaction) write(i int) []entry.Entry {
	return []entry.Entry{{Kind: entry.Put, Key: []byte(x.keys[i]), Value: []byte("v")}}
}

func (x *transaction) decide() *transaction {
	x.step.Branch = entry.Then
	x.w.apply(entry.NewDecide(x.step, "", x.write(len(x.keys)-1)))
	return x
}

func (x *transaction) finish(i int) { x.w.apply(entry.NewFinishOf(x.prepares[i], entry.Then)) }

// testClient is a client that applies each change once, when it is released. It outlasts its watches.
type testClient struct {
	w        *world
	request  Request
	messages chan *Content

	received map[EntryID]bool
	withheld map[EntryID]string
	shown    []string // the names of the keys without their hash tags, and the other events except bookmarks
	cursor   string
	behind   []partition.ID // that of the last bookmark
}

// connect starts a watch of whole transactions, and waits for its first cursor.
func (w *world) connect(prefix string) *testClient {
	c := w.start(Request{Target: Target{Text: prefix, IsWhole: true}})
	c.want("synced")
	return c
}

func (w *world) start(q Request) *testClient {
	c := &testClient{w: w, request: q, received: map[EntryID]bool{}, withheld: map[EntryID]string{}}
	c.messages, _ = w.watch(q)
	return c
}

// resume moves the client to the hub of another node.
func (c *testClient) resume(hub *Hub) {
	c.w.t.Helper()
	cursor, err := ParseCursor(c.cursor, partitions)
	if err != nil {
		c.w.t.Fatal(err)
	}

	c.w.hub = hub
	q := c.request
	q.Cursor = cursor
	c.messages, _ = c.w.watch(q)
}

// newHub returns a hub that knows which partitions are down.
func (w *world) newHub() *Hub {
	h := NewHub(partitions, 1<<20)
	h.Behind = func(first partition.ID, count int) []partition.ID {
		return slices.DeleteFunc(PartitionsFrom(first, count), func(id partition.ID) bool { return !w.isDown[id].Load() })
	}
	return h
}

func (c *testClient) receive(m *Content) {
	released := m.Release
	for _, e := range m.Events {
		switch e.Kind {
		case Changed:
			id := EntryID{e.Partition, e.Write.Sequence}
			if !c.received[id] {
				c.received[id] = true
				c.withheld[id], _, _ = strings.Cut(string(e.Write.Key), "{")
			}
			if !m.IsGated {
				released = append(released, id)
			}
		case Bookmark:
			c.behind = e.Behind
		case Resync:
			clear(c.withheld)
			c.shown = append(c.shown, "resync")
		case Synced:
			c.shown = append(c.shown, "synced")
		default:
		}
	}

	for _, id := range released {
		if name, ok := c.withheld[id]; ok {
			c.shown = append(c.shown, name)
			delete(c.withheld, id)
		}
	}
	if m.Offsets != nil {
		c.cursor = m.Offsets.Cursor()
	}
}

// wantAfter feeds the hub for some time, and compares what the client has shown since the last call.
func (c *testClient) wantAfter(d time.Duration, want string) {
	c.w.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); {
		c.w.feed()
		synctest.Sleep(hubCheckInterval)
		for len(c.messages) > 0 {
			c.receive(<-c.messages)
		}
	}

	if got := strings.Join(c.shown, " "); got != want {
		c.w.t.Fatalf("the client has shown %q and withholds %v, want it to show %q", got, c.withheld, want)
	}
	c.shown = nil
}

func (c *testClient) want(want string) {
	c.w.t.Helper()
	c.wantAfter(20*hubCheckInterval, want)
}

func (c *testClient) wantBehind(want ...partition.ID) {
	c.w.t.Helper()
	if !slices.Equal(c.behind, want) {
		c.w.t.Fatalf("the last bookmark is behind in %v, want %v", c.behind, want)
	}
}

func TestTransactionWithholdsOnlyItsHashSlots(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		c := w.connect("")

		x := w.prepare(false, keyIn(0, "from"), keyIn(3, "to")).decide()
		w.put(keyIn(3, "sameTag"), "v")
		w.put(otherKeyIn(3, "unrelated"), "v")
		c.want("unrelated")
		if got := w.hub.Withheld(); got != 2 {
			t.Errorf("got %d withheld changes, want 2", got)
		}

		c.wantAfter(bookmarkInterval, "")
		c.wantBehind(3)

		x.finish(0)
		c.wantAfter(bookmarkInterval, "to from sameTag")
		c.wantBehind()
		if got := w.hub.Withheld(); got != 0 {
			t.Errorf("got %d withheld changes, want none", got)
		}
	})
}

func TestPartOutsideOfPrefixIsChecked(t *testing.T) {
	for _, isWide := range []bool{false, true} {
		t.Run(fmt.Sprint("wide ", isWide), func(t *testing.T) {
			run(t, func(t *testing.T, w *world) {
				c := w.connect("in")

				x := w.prepare(isWide, keyIn(0, "in"), keyIn(1, "out"), keyIn(3, "out")).decide()
				x.finish(0)
				c.want("")

				x.finish(1)
				c.want("in")

				checks := w.checks
				c.wantAfter(2*bookmarkInterval, "")
				if w.checks != checks {
					t.Errorf("an idle watch has caused %d checks, want none", w.checks-checks)
				}
			})
		})
	}
}

// The Finishes of a wide transaction could belong to any partition, but its Decide lists them.
func TestUnrelatedOutageWithholdsOnlyWideTransactionsUntilTheirDecide(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		c := w.connect("in")
		w.isDown[2].Store(true)

		w.prepare(false, keyIn(0, "inNarrow"), keyIn(3, "out")).decide().finish(0)
		c.want("inNarrow")

		w.isDown[3].Store(true)
		x := w.prepare(true, keyIn(0, "inWide"), keyIn(1, "out"), keyIn(3, "inHome")).decide()
		x.finish(0)
		x.finish(1)
		c.want("")

		w.isDown[3].Store(false)
		c.want("inWide inHome")
	})
}

func TestTransactionsThatFinishInOppositeOrdersAreReleased(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		c := w.connect("in")

		x := w.prepare(false, keyIn(0, "inX0"), keyIn(1, "inX1"), keyIn(3, "out")).decide()
		y := w.prepare(false, keyIn(0, "inY0"), keyIn(1, "inY1"), keyIn(3, "out")).decide()
		x.finish(0)
		y.finish(0)
		y.finish(1)
		x.finish(1)
		c.want("inX0 inX1 inY0 inY1")
	})
}

// Each release must visit only a few units, or the end of an outage would keep the hub's lock for seconds.
func TestUnitsBehindStuckTransactionFormAChain(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		c := w.connect("")
		stuck := w.prepare(false, keyIn(0, "from"), keyIn(3, "hot")).decide()
		const writes = 100
		for range writes {
			w.put(keyIn(3, "hot"), "v")
		}
		c.want("")

		for u := range w.hub.groups[c.request.Target].gate.withheld {
			if len(u.waiters) > 1 {
				t.Fatalf("unit %d has %d waiters, want at most one", u.number, len(u.waiters))
			}
		}
		stuck.finish(0)
		c.want("hot from" + strings.Repeat(" hot", writes))
	})
}

func TestNewWatchWaitsOnlyForLocksOnItsKeys(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		w.prepare(false, keyIn(1, "a"), keyIn(3, "a"))
		w.prepare(false, keyIn(1, "z"), keyIn(3, "z"))
		x := w.prepare(false, keyIn(0, "inFrom"), keyIn(3, "inTo")).decide()

		c := w.start(Request{Target: Target{Text: "in", IsWhole: true}, Initial: true})
		c.want("")

		x.finish(0)
		c.want("inFrom synced")
	})
}

func TestWatchesShareTheChecksOfTheirStart(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		var clients []*testClient
		for i := range 100 {
			clients = append(clients, w.start(Request{Target: Target{Text: fmt.Sprint(i), IsWhole: true}}))
		}
		for _, c := range clients {
			c.want("synced")
		}
		if w.checks > 2*partitions {
			t.Errorf("got %d checks, want at most two for each partition", w.checks)
		}

		w.checks = 0
		other := w.newHub()
		for _, c := range clients {
			c.resume(other)
			c.want("")
			c.wantBehind()
		}
		if w.checks > 0 {
			t.Errorf("watches that have missed nothing have caused %d checks, want none", w.checks)
		}
	})
}

func TestWatchResumesInsideTransaction(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		c := w.connect("")
		x := w.prepare(false, keyIn(0, "from"), keyIn(3, "to")).decide()
		c.wantAfter(2*cursorInterval, "")

		c.resume(w.newHub())
		w.put(otherKeyIn(3, "unrelated"), "v")
		c.wantAfter(2*cursorInterval, "unrelated")
		c.wantBehind(3)

		x.finish(0)
		c.want("to from")
		c.wantBehind()

		w.prepare(false, keyIn(0, "from"), keyIn(3, "to")).decide().finish(0)
		c.want("from to")
	})
}

func TestWatchBeginsAgainWhenTooMuchIsWithheld(t *testing.T) {
	for _, isAlone := range []bool{false, true} {
		t.Run(fmt.Sprint("alone ", isAlone), func(t *testing.T) {
			run(t, func(t *testing.T, w *world) {
				c := w.connect("")
				x := w.prepare(false, keyIn(0, "from"), keyIn(3, "to")).decide()
				c.want("")
				if isAlone {
					c.resume(w.newHub())
					c.want("")
				}

				for range w.hub.limit/(unitSize+slotWriteSize) + 1 {
					w.put(keyIn(3, "to"), "v")
				}
				c.wantAfter(time.Second, "resync")
				if got := w.hub.Withheld(); got != 0 {
					t.Errorf("got %d withheld changes, want none", got)
				}

				x.finish(0)
				c.want("from synced")
			})
		})
	}
}

func TestUnsafeRecoveryEndsTheWaitForALostPart(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		c := w.connect("")
		w.prepare(false, keyIn(0, "from"), keyIn(3, "to")).decide()
		c.want("")

		w.unfinished[0] = nil
		w.lineage++
		c.wantAfter(time.Second, "resync synced")
	})
}

func TestNothingIsWithheldBeforeClusterVersion6(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		w.version = partition.ClusterVersion5
		c := w.connect("")
		w.prepare(false, keyIn(0, "from"), keyIn(3, "old")).decide()
		c.want("old")
		if w.checks > 0 {
			t.Errorf("got %d checks, which older nodes do not understand", w.checks)
		}

		w.version = partition.ClusterVersion6
		w.prepare(false, keyIn(1, "from"), keyIn(3, "new")).decide()
		c.want("")
	})
}

func TestWatchResumesWithoutPartitionThatIsDown(t *testing.T) {
	for name, prepareHub := range map[string]func(w *world){
		"the hub does not know it": func(w *world) {
			w.put(keyIn(2, "missed"), "v")
		},
		"the hub is ahead in it": func(w *world) {
			other := w.start(Request{})
			other.want("synced")
			w.put(keyIn(2, "missed"), "v")
			other.want("missed")
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, w *world) {
				c := w.start(Request{})
				c.want("synced")

				w.hub = w.newHub()
				prepareHub(w)
				w.isDown[2].Store(true)
				w.put(keyIn(1, "before"), "v")
				c.resume(w.hub)
				c.wantAfter(outagePatience+time.Second, "before")
				c.wantBehind(2)

				w.put(keyIn(3, "during"), "v")
				c.wantAfter(2*bookmarkInterval, "during")
				c.wantBehind(2)

				// The cursor from during the outage must not skip the missed change.
				c.resume(w.newHub())
				c.wantAfter(outagePatience+time.Second, "")
				w.isDown[2].Store(false)
				w.feed()
				w.put(keyIn(2, "after"), "v")
				c.wantAfter(3*time.Second, "missed after")
				c.wantBehind()
			})
		})
	}
}

func TestWatchFollowsWholeTransactionsDuringOutage(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		c := w.connect("")

		// The other node has received all of a transaction, and a check of each partition, before one goes down.
		w.hub = w.newHub()
		other := w.connect("")
		x := w.prepare(false, keyIn(2, "from"), keyIn(3, "to")).decide()
		x.finish(0)
		other.want("from to")
		w.isDown[2].Store(true)

		c.resume(w.hub)
		c.wantAfter(outagePatience+time.Second, "")
		w.prepare(false, keyIn(0, "a"), keyIn(1, "b")).decide().finish(0)
		c.wantAfter(2*cursorInterval, "a b")
		c.wantBehind(2, 3)

		// A check that arrives before the watch has caught up with the partition must not release the other part.
		w.isDown[2].Store(false)
		c.wantAfter(3*time.Second, "to from")
		c.wantBehind()
	})
}

func TestLockMayWritePrefix(t *testing.T) {
	t.Parallel()
	l := lock{first: "b/2", last: "d/2"}
	for prefix, want := range map[string]bool{
		"": true, "a": false, "b/1": false, "b/": true, "b/2": true, "c": true, "d/": true, "d/2": true, "d/20": false,
	} {
		if got := l.mayWrite(prefix); got != want {
			t.Errorf("%q: got %t, want %t", prefix, got, want)
		}
	}
}
