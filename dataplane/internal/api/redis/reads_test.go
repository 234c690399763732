package redis

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// atEachClusterVersion runs a test at the versions with and without a version for absent keys in forwarded reads.
func atEachClusterVersion(t *testing.T, test func(*testing.T, *testNode)) {
	t.Helper()
	for _, version := range []partition.ClusterVersion{partition.ClusterVersion4, partition.LatestClusterVersion} {
		withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
			m := *n.Map()
			m.ClusterVersion = version
			n.partitionMap.Store(&m)
			test(t, n)
		})
	}
}

// set changes a key while the caller holds mu. An empty text deletes the key.
func (f *fakeCluster) set(key, text string) {
	f.store(key, value{exists: text != "", data: []byte(text)})
}

// beforeFirstRead calls change before the first read of a key, with mu held.
func (f *fakeCluster) beforeFirstRead(key string, change func()) {
	isDone := false
	f.before = func(op *replica.Operation) {
		if string(op.Key) == key && !isDone {
			isDone = true
			change()
		}
	}
}

// keepChanging gives keys the same new number before each operation, unless a transaction has locked keys.
func (f *fakeCluster) keepChanging(padding int, keys ...string) {
	count := 0
	f.before = func(op *replica.Operation) {
		if op.Action == replica.Decide || len(f.prepared) > 0 {
			return
		}
		count++
		for _, key := range keys {
			f.set(key, fmt.Sprint(count, strings.Repeat(" ", padding)))
		}
	}
}

func (f *fakeCluster) countSent(action replica.Action) (count int) {
	f.locked(func() {
		for i := range f.sent {
			if f.sent[i].Action == action {
				count++
			}
		}
	})
	return count
}

func keysWith(prefix string, count int) (keys []string) {
	for i := range count {
		keys = append(keys, fmt.Sprint(prefix, i))
	}
	return keys
}

func withKeys(command string, keys []string) []string { return append([]string{command}, keys...) }

func TestReadsSeeOneMoment(t *testing.T) {
	t.Parallel()
	for _, keys := range [][2]string{{"a", "b"}, {"local1", "local2"}, {"local1", "b"}} {
		x, y := keys[0], keys[1]
		atEachClusterVersion(t, func(_ *testing.T, n *testNode) {
			c := n.dial(StandalonePort)
			n.beforeFirstRead(y, func() { n.set(x, "1"); n.set(y, "1") })
			c.run(fmt.Sprintf(`MGET %s %s -> ["1" "1"]`, x, y))

			n.locked(func() { n.set(y, "") })
			n.beforeFirstRead(y, func() { n.set(x, ""); n.set(y, "1") })
			c.run(fmt.Sprintf("EXISTS %s %s -> :1", x, y))
		})
	}
}

// One of the keys exists at any time, but never the one that is being read.
func TestKeyThatIsAbsentInBothReadsMayHaveExisted(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"EXISTS", "DEL"} {
		atEachClusterVersion(t, func(_ *testing.T, n *testNode) {
			moves := 0
			n.before = func(op *replica.Operation) {
				key := string(op.Key)
				if op.Action == replica.Inspect {
					key = string(op.Transaction.HomeKey())
				}
				if other := map[string]string{"a": "b", "b": "a"}[key]; other != "" && moves < 6 {
					moves++
					n.set(key, "")
					n.set(other, "1")
				}
			}
			n.dial(StandalonePort).run(command + " a b -> :1")
		})
	}
}

func TestSeveralKeysCanBeSplit(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.server.limits.SplitMultiKey = true
		n.beforeFirstRead("b", func() { n.set("a", "1"); n.set("b", "1") })
		n.dial(StandalonePort).run(`MGET a b -> [nil "1"]`)
	})
}

func TestReadsBeyondTheLimitsOfTransactions(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		port        Port
		prefix      string
		count, size int
	}{
		"many keys":                {StandalonePort, "k", 3 * transaction.MaxKeys, 1},
		"many keys of a slot":      {ClusterPort, "{b}", 3 * transaction.MaxKeys, 1},
		"large values":             {StandalonePort, "k", 20, 1 << 20},
		"large values of one slot": {ClusterPort, "{b}", 20, 1 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			atEachClusterVersion(t, func(t *testing.T, n *testNode) {
				keys := keysWith(test.prefix, test.count)
				first, last := keys[0], keys[len(keys)-1]
				for i := 0; i < len(keys); i += 2 {
					n.put(keys[i], make([]byte, test.size))
				}

				n.beforeFirstRead(last, func() { n.set(first, "new"); n.set(last, "new") })
				c := n.dial(test.port)
				got := c.do(withKeys("MGET", keys)...)
				if len(got.Items) != len(keys) || got.Items[0].Text != "new" || got.Items[len(keys)-1].Text != "new" {
					t.Errorf("got %.100v, want the new first and last value", got)
				}
				if got, want := c.do(withKeys("EXISTS", keys)...).String(), fmt.Sprint(":", len(keys)/2+1); got != want {
					t.Errorf("got %s from EXISTS, want %s", got, want)
				}
				if locks := n.countSent(replica.Prepare); locks != 0 {
					t.Errorf("got %d locks, want none", locks)
				}
			})
		})
	}
}

func TestMGetOfHotKeys(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		hot       []string
		quiet     int
		wantLocks int
	}{
		"one":                 {[]string{"a"}, 20, 0},
		"two":                 {[]string{"a", "b"}, 20, 1},
		"two among very many": {[]string{"a", "b"}, 2 * transaction.MaxKeys, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			atEachClusterVersion(t, func(t *testing.T, n *testNode) {
				n.keepChanging(0, test.hot...)
				got := n.dial(StandalonePort).do(withKeys("MGET", slices.Concat(test.hot, keysWith("k", test.quiet)))...)
				if len(got.Items) == 0 || got.Items[0].Text != got.Items[len(test.hot)-1].Text {
					t.Errorf("got %.100v, want equal values for the hot keys", got)
				}
				if locks := n.countSent(replica.Prepare); locks != test.wantLocks {
					t.Errorf("got %d locks, want %d", locks, test.wantLocks)
				}
			})
		})
	}
}

func TestMGetFailsIfKeysKeepChangingAndCannotBeLocked(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.isFull = true
		n.keepChanging(0, "a", "b")
		n.dial(StandalonePort).run("MGET a b -> -TRYAGAIN other clients changed the keys repeatedly...")
	})
}

func TestOnlyForwardedReadNeedsNoConfirmation(t *testing.T) {
	t.Parallel()
	atEachClusterVersion(t, func(t *testing.T, n *testNode) {
		n.put("local1", []byte("1"))
		n.put("local2", []byte("2"))
		n.dial(StandalonePort).run(`MGET local1 a local2 -> ["1" nil "2"]`)
		if len(n.sent) != 1 {
			t.Errorf("got %d forwarded operations, want 1", len(n.sent))
		}
	})
}

func TestDelOfMissingKeysTakesNoLocks(t *testing.T) {
	t.Parallel()
	atEachClusterVersion(t, func(t *testing.T, n *testNode) {
		c := n.dial(StandalonePort).run("DEL a b c -> :0\n UNLINK a b a -> :0")
		if locks := n.countSent(replica.Prepare); locks != 0 {
			t.Errorf("got %d locks for missing keys, want none", locks)
		}

		c.run("SET a 1 -> +OK\n DEL a b c -> :1")
		if locks := n.countSent(replica.Prepare); locks != 2 {
			t.Errorf("got %d locks with an existing key, want 2", locks)
		}
	})
}

func TestDelOfWriterAlwaysTakesLocks(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(t *testing.T, n *testNode) {
		n.dialWith(n.newToken(access.Write, "")).run("DEL a b -> :2")
		reads := n.localReads.Load()
		if locks := n.countSent(replica.Prepare); reads != 0 || locks != 1 {
			t.Errorf("got %d reads and %d locks, want 0 and 1", reads, locks)
		}
	})
}

// readAll runs read commands with readInOrder as a pipeline does. It returns their replies, and when each was ready.
func (n *testNode) readAll(commands ...string) (replies []string, times []time.Duration) {
	n.t.Helper()
	var jobs []*job
	for _, text := range commands {
		args := bytes.Fields([]byte(text))
		cmd, err := n.server.commands.find(args)
		noError(n.t, err)
		keys, err := cmd.storedKeys(0, args)
		noError(n.t, err)
		p, err := cmd.parse(invocation{args: args}, keys)
		noError(n.t, err)
		jobs = append(jobs, &job{plan: p, slot: slotOf(keys)})
	}

	began := time.Now()
	for len(replies) < len(jobs) {
		call := n.server.requests.NewCall(n.t.Context(), "", timeout)
		var attempts []*attempt
		for _, j := range jobs[len(replies):] {
			memory := jobMemory{server: n.server, share: minShare}
			attempts = append(attempts, &attempt{job: j, server: n.server, call: call, memory: memory})
		}

		readInOrder(attempts, false)
		for ; len(attempts) > 0 && attempts[0].isDone; attempts = attempts[1:] {
			replies = append(replies, describeOutcome(attempts[0]))
			times = append(times, time.Since(began))
			attempts[0].reset()
		}
		if slices.ContainsFunc(attempts, func(a *attempt) bool { return a.isDone }) {
			n.t.Fatal("got a finished read after an unfinished one")
		}
		n.wantNoMemory()
	}
	return replies, times
}

func describeOutcome(a *attempt) string {
	if a.err != nil {
		return "failed"
	}
	return strings.TrimSpace(a.reply.Content())
}

func TestPipelinedReadsTakeEffectInOrder(t *testing.T) {
	t.Parallel()
	large := strings.Repeat(" ", 2*minShare)

	// A writer sets the data and then a flag. The first read sees the flag, so the second must see the data.
	for name, test := range map[string]struct{ flag, data, old, padding string }{
		"the second is local":  {"a", "local1", "old", ""},
		"the second is absent": {"a", "local1", "", ""},
		"both are forwarded":   {"slow", "b", "old", ""},
		"absent and forwarded": {"slow", "b", "", ""},
		"the first is large":   {"local1", "local2", "old", large},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			atEachClusterVersion(t, func(t *testing.T, n *testNode) {
				n.set(test.flag, "old"+test.padding)
				n.set(test.data, test.old)
				n.before = func(op *replica.Operation) {
					if string(op.Key) == test.flag && op.MaxValueSize > len(test.padding) {
						n.set(test.data, "new")
						n.set(test.flag, "new"+test.padding)
					}
				}
				if got, _ := n.readAll("GET "+test.flag, "GET "+test.data); !slices.Equal(got, []string{"new", "new"}) {
					t.Errorf("got %q, want two new values", got)
				}
			})
		})
	}
}

func gets(keys []string) (commands []string) {
	for _, key := range keys {
		commands = append(commands, "GET "+key)
	}
	return commands
}

func TestCostOfPipelinedReads(t *testing.T) {
	t.Parallel()
	const count = 128
	oneHot := keysWith("k", count)
	twoHot := keysWith("k", count)
	for i := 0; i < count; i += 8 {
		oneHot[i] = "hot0"
		twoHot[i] = fmt.Sprint("hot", i/8%2)
	}

	for name, test := range map[string]struct {
		keys             []string
		size             int
		maxReads, rounds int
	}{
		"local":          {keysWith("local", count), 1, count, 0},
		"forwarded":      {keysWith("k", count), 1, 2 * count, 2},
		"local, large":   {keysWith("local", count), 100 << 10, 2 * count, 0},
		"large":          {keysWith("k", count), 100 << 10, 3 * count, 1 + count},
		"very large":     {keysWith("k", count), 300 << 10, 2 * count, 1 + count},
		"one is hot":     {oneHot, 1, 3 * count, 4},
		"two are hot":    {twoHot, 1, 4 * count, 2 + 2*count/8},
		"only a hot key": {slices.Repeat([]string{"hot0"}, count), 1, 2 * count, 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
				data := bytes.Repeat([]byte("x"), test.size)
				for _, key := range test.keys {
					n.put(key, data)
				}
				n.keepChanging(0, "hot0", "hot1")
				n.latency.Store(int64(time.Millisecond))

				replies, times := n.readAll(gets(test.keys)...)
				if slices.Contains(replies, "failed") || slices.Contains(replies, "") {
					t.Error("got a read without a value")
				}
				if got := int(n.localReads.Load()); got > test.maxReads { // each read first tries this node's replica
					t.Errorf("got %d reads, want at most %d", got, test.maxReads)
				}
				if got := int(times[count-1] / time.Millisecond); got > test.rounds {
					t.Errorf("got %d round trips, want at most %d", got, test.rounds)
				}
			})
		})
	}
}

func TestUnavailableKeyFailsOnlyItsRead(t *testing.T) {
	t.Parallel()
	for _, isKnown := range []bool{false, true} {
		atEachClusterVersion(t, func(t *testing.T, n *testNode) {
			if isKnown {
				n.down.Store("n3", true) // the primary of the key a
			}
			n.put("b", []byte("1"))

			got, times := n.readAll("GET b", "GET c", "GET b", "GET {a}stuck", "GET b")
			if want := []string{"1", "", "1", "failed", "1"}; !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
			if times[3] > timeout {
				t.Errorf("got the failure after %v, want at most %v", times[3], timeout)
			}
			if isKnown && times[2] > 0 {
				t.Errorf("got the earlier replies after %v, want them at once", times[2])
			}
		})
	}
}

// sendAll sends each command on a connection of its own, one after the other, and returns the replies.
func (n *testNode) sendAll(commands ...string) (replies []string) {
	var conns []testConn
	for _, command := range commands {
		conns = append(conns, n.dial(StandalonePort).write(command+"\n"))
	}
	for _, c := range conns {
		replies = append(replies, c.receive().String())
	}
	return replies
}

func TestReadersOfHotKeysShareLocks(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.latency.Store(int64(time.Millisecond))
		n.keepChanging(0, "a", "b")
		for _, reply := range n.sendAll(slices.Repeat([]string{"MGET a b"}, 50)...) {
			if values := strings.Fields(strings.Trim(reply, "[]")); len(values) != 2 || values[0] != values[1] {
				t.Errorf("got %s, want two equal values", reply)
			}
		}
		if locks := n.countSent(replica.Prepare); locks > 5 {
			t.Errorf("got %d locks for 50 readers, want at most 5", locks)
		}
	})
}

func TestOverlappingDelsShareOneCommit(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		for _, key := range []string{"a", "b", "c", "d"} {
			n.put(key, []byte("1"))
		}
		n.latency.Store(int64(time.Millisecond))

		// The second MSET keeps the queue busy until all DELs wait in it.
		got := n.sendAll("MSET a 2 {b}x 2", "MSET a 3 {b}x 3", "DEL a b", "DEL a b c", "DEL a b c d")
		slices.Sort(got)
		total := 0
		for _, reply := range got[2:] {
			count, _ := strconv.Atoi(strings.TrimPrefix(reply, ":"))
			total += count
		}
		if total != 4 {
			t.Errorf("got %q, want each of 4 keys counted once", got)
		}
		if commits := n.countSent(replica.Decide); commits != 3 {
			t.Errorf("got %d commits, want 2 for the MSETs and 1 for the DELs", commits)
		}
	})
}

// Each operation raises the counter in a, and one of them also copies it to b.
func TestPipelinedReadsOfHotKeyNeverGoBack(t *testing.T) {
	t.Parallel()
	for changeAt := range 12 {
		withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
			count := 0
			n.set("b", "0")
			n.before = func(*replica.Operation) {
				count++
				n.set("a", strconv.Itoa(count))
				if count == changeAt {
					n.set("b", strconv.Itoa(count))
				}
			}

			got, _ := n.readAll("GET c", "GET a", "GET b", "GET a", "GET b")
			first, _ := strconv.Atoi(got[1])
			second, _ := strconv.Atoi(got[3])
			missesChange := func(a int, b string) bool { return changeAt > 0 && a >= changeAt && b == "0" }
			if second < first || missesChange(first, got[2]) || missesChange(second, got[4]) {
				t.Errorf("change at %d: got %q, which no order of the reads explains", changeAt, got)
			}
		})
	}
}

// The values together exceed the budget, so the lanes must not all read theirs while an earlier reply is missing.
func TestLanesReadLargeValuesAtClientsPace(t *testing.T) {
	t.Parallel()
	const count = 20
	large := strings.Repeat("v", 1<<20)
	for name, test := range map[string]struct{ before, each string }{
		"after two commits": {"SET b 1 -> +OK\n DEL b -> :1\n", "GET local{#}a -> @\n"},
		"two in each slot":  {"", "GET local{#}a -> @\n GET local{#}b -> @\n"},
	} {
		t.Run(name, func(t *testing.T) {
			withNode(t, request.Options{Limits: request.Limits{ResponseMemory: 16 << 20}}, func(_ *testing.T, n *testNode) {
				n.server.limits.OrderBySlot = true
				data := []byte(large)
				for i := 1; i <= count; i++ {
					n.put(fmt.Sprintf("local{%d}a", i), data)
					n.put(fmt.Sprintf("local{%d}b", i), data)
				}
				n.dial(StandalonePort).pipeline(test.before + strings.ReplaceAll(numbered(test.each, count), "@", `"vvv...`))
			})
		})
	}
}
