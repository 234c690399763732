package redis

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// stepTime is how long each step of a bulk deletion takes in these tests.
const stepTime = timeout / 4

// fillForSteps stores keys, and makes each operation take stepTime. It returns the keys in their order.
func (n *testNode) fillForSteps(count int) (keys []string) {
	for i := range count {
		keys = append(keys, fmt.Sprintf("k%05d", i))
		n.put(keys[i], []byte("old"))
	}
	n.latency.Store(int64(stepTime))
	return keys
}

// send sends commands without reading their replies, and waits for some time.
func (c testConn) send(wait time.Duration, commands ...[]string) testConn {
	c.t.Helper()
	for _, command := range commands {
		c.Send(command...)
	}
	noError(c.t, c.Flush())
	synctest.Sleep(wait)
	return c
}

// wantOnlyNew waits for the end of all deletions, and checks that only the given keys remain, with the value "new".
func (n *testNode) wantOnlyNew(keys ...string) {
	n.t.Helper()
	synctest.Sleep(time.Minute)
	n.locked(func() {
		if got := slices.Sorted(maps.Keys(n.values)); !slices.Equal(got, keys) {
			n.t.Fatalf("got %d keys, which begin with %q, want %q", len(got), got[:min(len(got), 10)], keys)
		}
		for key, v := range n.values {
			if string(v.data) != "new" {
				n.t.Errorf("got %q for %s, want the new value", v.data, key)
			}
		}
	})
}

func TestFlushSparesWritesAfterItsClientHasLeft(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.fillForSteps(3 * maxOperations)
		noError(t, n.dial(StandalonePort).send(stepTime/2, []string{"FLUSHDB"}).Close())

		// The deletion of the first key is under way, the second key is in a later page, and the third is new.
		written := []string{"k00000", "k02000", "session"}
		for _, key := range written {
			n.put(key, []byte("new"))
		}
		n.wantOnlyNew(written...)
	})
}

// The new value of a counter or a hash contains the old one, so it must not survive a flush that replies OK.
func TestFlushDeletesChangedKeysWhileItsClientWaits(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.fillForSteps(3 * maxOperations)
		n.locked(func() {
			n.before = func(op *replica.Operation) {
				if key := string(op.Key); key == "k00000" { // this hot key changes before each operation
					n.store(key, value{exists: true, data: []byte("derived")})
				}
			}
		})

		c := n.dial(StandalonePort).send(stepTime/2, []string{"FLUSHDB"})
		n.put("k02000", []byte("derived"))
		c.want("+OK")
		n.wantOnlyNew()
	})
}

func TestResentFlushSparesWritesAfterItsReply(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		keys := n.fillForSteps(10)
		noError(t, n.dial(StandalonePort).send(stepTime/2, []string{"FLUSHALL"}).Close())

		// The second flush overtakes the operations of the first.
		n.latency.Store(0)
		n.dial(StandalonePort).run("FLUSHALL -> +OK\n SET " + keys[0] + " new -> +OK")
		n.wantOnlyNew(keys[0])
	})
}

func TestCommandsBehindAbandonedFlushDoNotRun(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.fillForSteps(5 * maxOperations)
		c := n.dial(StandalonePort).send(timeout, []string{"FLUSHDB"}, []string{"SET", "a", "old"}, []string{"FLUSHALL"})
		noError(t, c.Close())

		n.put("a", []byte("new"))
		n.wantOnlyNew("a")
	})
}

// nc and socat close their sending side at the end of their input, and then read the replies.
func TestFlushAfterHalfClose(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.fillForSteps(10)
		c := n.dial(StandalonePort).write("SET a old\r\nFLUSHDB\r\nSET b new\r\n")
		half, _ := c.Conn.Conn.(interface{ CloseWrite() error })
		noError(t, half.CloseWrite())

		c.wantEnd("+OK", "+OK", "+OK")
		n.wantOnlyNew("b")
	})
}
