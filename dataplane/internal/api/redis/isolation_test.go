package redis

import (
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
	"weak"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

// addProbe adds the command PROBE key, which has the plan of a command for a collection.
func (n *testNode) addProbe(run func(*value)) {
	n.server.commands["probe"] = forKeys("probe", 2, writes, oneKey, func(r invocation) (plan, error) {
		return r.onCollections(modifying, func(v []*value) (resp.Reply, error) {
			run(v[0])
			return resp.OK, nil
		}), nil
	}, "")
}

func TestSlowTransactionDoesNotFailItsGroup(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		const commands = 100
		n.addProbe(func(*value) { <-time.After(30 * time.Millisecond) })
		slow := n.dial(StandalonePort).run("MULTI -> +OK\n APPEND a y -> +QUEUED" + strings.Repeat("\n PROBE a -> +QUEUED", commands))
		began := time.Now()
		leader := n.inOneGroup("a", "APPEND a x")[0]
		slow.write("EXEC\n")
		leader.want(":1")
		if took := time.Since(began); took > n.server.limits.Timeout/3 {
			t.Errorf("the leader took %v of virtual time", took)
		}
		slow.want("-TRYAGAIN ...")
		slow.run(`GET a -> "x"`)
	})
}

func TestTransactionReservesRepliesAsTheyGrow(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"LRANGE {a}l 0 -1", "HRANDFIELD {a}h -1000"} {
		withNode(t, smallBudgets, func(t *testing.T, n *testNode) {
			n.addProbe(func(*value) { t.Errorf("%s: the transaction has continued beyond the budget", command) })
			c := n.dial(StandalonePort).run("HSET {a}h f v -> :1" + strings.Repeat("\n RPUSH {a}l"+strings.Repeat(" x", 100)+" -> :...", 10))
			c.run("MULTI -> +OK" + strings.Repeat("\n"+command+" -> +QUEUED", 100))
			c.run("PROBE a -> +QUEUED\n EXEC -> -UNSUPPORTED the values are too large...")
		})
	}
}

// No memory is reserved for the versions of a value that a group has replaced.
func TestRepliesOfGroupDoNotKeepValues(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.put("a", make([]byte, largeSize))
		var versions []weak.Pointer[byte]
		n.addProbe(func(v *value) {
			runtime.GC()
			versions = slices.DeleteFunc(versions, func(p weak.Pointer[byte]) bool { return p.Value() == nil })
			versions = append(versions, weak.Make(&v.data[0]))
			if len(versions) > 5 {
				t.Errorf("got %d versions in memory", len(versions))
			}
		})
		n.dial(StandalonePort).pipeline(strings.Repeat("SETRANGE a 0 x -> :...\n GETRANGE a 0 0 -> \"x\"\n PROBE a -> +OK\n", 8))
	})
}
