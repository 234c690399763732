package redis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/partition"
)

func TestPorts(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		plain := n.dial(StandalonePort).run("SET a 1 -> +OK\n SET b 2 -> +OK\n SET c 3 -> +OK\n SET d 4 -> +OK\n DBSIZE -> :4\n GET a -> \"1\"")
		c := n.dial(ClusterPort).run(`
			GET b      -> "2"
			GET a      -> -MOVED 15495 n3:16379
			WATCH d    -> -MOVED 11298 n2:16379
			UNWATCH    -> +OK
			READONLY   -> +OK
			DEL d      -> -MOVED 11298 n2:16379
			ASKING     -> +OK
			GET a      -> "1"
			GET a      -> -MOVED ...
			MGET a b   -> ["1" "2"]
			MULTI      -> +OK
			INCR a     -> -MOVED ...
			EXEC       -> -EXECABORT ...
			DBSIZE     -> :2
			KEYS *     -> ["b" "c"]
			KEYS {a}*  -> []
			SCAN 0     -> ["0" ["b" "c"]]
			FLUSHALL   -> +OK`)
		plain.run(`SCAN 0 -> ["0" ["a" "d"]]`)

		n.down.Store("n3", true) // n1 now stands in for it
		c.run("GET a -> \"1\"\n KEYS * -> [\"a\"]")
		n.down.Store("n2", true)
		c.run("SET {b}overloaded 1 -> -TRYAGAIN ...")
		plain.run("FLUSHDB ASYNC -> +OK\n DBSIZE -> :0")
	})
}

func TestSlots(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		m := n.Map()
		ids := strings.NewReplacer("ID1", redisNodeID(m, "n1"), "ID2", redisNodeID(m, "n2"), "ID3", redisNodeID(m, "n3"))
		n.dial(ClusterPort).run(ids.Replace(`
				CLUSTER SLOTS  -> [[:0 :8191 ["n1" :16379 "ID1" []]] [:8192 :12287 ["n2" :16379 "ID2" []]] [:12288 :16383 ["n3" :16379 "ID3" []]]]
				CLUSTER SHARDS -> [["slots" [:0 :8191] "nodes" [["id" "ID1" "port" :16379 "ip" "n1" "endpoint" "n1" ` +
			`"role" "master" "replication-offset" :0 "health" "online"]]] ["slots" [:8192 ...
				CLUSTER MYID   -> "ID1"
				CLUSTER INFO   -> "cluster_state:ok\r\ncluster_slots_assigned:16384\r\n...`))

		n.down.Store("n3", true)
		c := n.dial(ClusterPort).run(ids.Replace(`
			CLUSTER SLOTS -> [[:0 :8191 ["n1" :16379 "ID1" []]] [:8192 :12287 ["n2" :16379 "ID2" []]] [:12288 :16383 ["n1" :16379 "ID1" []]]]
			CLUSTER NODES -> "ID1 n1:16379@0 myself,master - 0 0 1 connected 0-8191 12288-16383\nID2 n2:16379@0 master - 0 0 1 connected 8192-12287\n` +
			`ID3 n3:16379@0 master,fail - 0 0 1 disconnected\n"`))

		succeeded := *m // n2 has taken over the address of n3
		succeeded.Nodes = slices.Clone(m.Nodes)
		succeeded.Nodes[1].Services = m.Nodes[2].Services
		n.partitionMap.Store(&succeeded)
		c.run(ids.Replace(`CLUSTER NODES -> "ID1 n1:16379@0 myself,master - 0 0 1 connected 0-8191 12288-16383\n` +
			`ID2 n3:16379@0 master - 0 0 1 connected 8192-12287\n"`))

		for _, m := range []*partition.Map{nil, fakeMap(2)} {
			n.partitionMap.Store(m)
			c.run(`
				CLUSTER INFO     -> "cluster_state:fail...
				INFO persistence -> "# Persistence\r\nloading:1...
				CLUSTER SLOTS    -> -TRYAGAIN ...
				DBSIZE           -> -TRYAGAIN ...
				SET a 1          -> -TRYAGAIN ...`)
		}
	})
}

func TestMovedWaitsForNewMapToSpread(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		c := n.dial(ClusterPort)
		n.partitionMap.Store(fakeMap(2, "n2", "n2", "n2", "n2"))
		for _, want := range []time.Duration{mapSpreadTime, 0} {
			if took := c.pipeline("GET b -> -MOVED 3300 n2:16379"); took != want {
				t.Errorf("got MOVED after %v, want %v", took, want)
			}
		}
	})
}

// The client retries the first SET, which must not replace the second one.
func TestSlotStaysMovedInPipeline(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		time.AfterFunc(slowTime, func() { n.partitionMap.Store(fakeMap(2, "n1", "n1", "n1", "n1")) })
		c := n.dial(ClusterPort)
		c.pipeline("SET a 1 -> -MOVED ...\n WATCH {b}slow -> +OK\n UNWATCH -> +OK\n SET a 2 -> -MOVED ...")
		c.run("GET a -> nil")
	})
}

// Between the pages, keys come and go, among them the one of the cursor. Each page comes from one of two nodes.
func TestScanMissesNoKey(t *testing.T) {
	t.Parallel()
	for _, count := range []string{"1", "7", "1000"} {
		withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
			other := startNode(t, request.Options{})
			missing := map[string]bool{}
			other.values = n.values
			for i := range 60 {
				n.put(fmt.Sprint("k", i), nil)
				missing[fmt.Sprint("k", i)] = true
			}

			conns := []testConn{n.dial(StandalonePort), other.dial(StandalonePort)}
			for page, cursor := 0, ""; cursor != "0"; page++ {
				got := conns[page/2%2].do("SCAN", cmp.Or(cursor, "0"), "COUNT", count)
				cursor = got.Items[0].Text
				if page > 1000 {
					t.Fatal("the scan does not end")
				}

				keys := got.Items[1].Items
				for _, key := range keys {
					delete(missing, key.Text)
				}
				if page%3 == 0 && len(keys) > 0 && page < 50 {
					conns[0].do("DEL", keys[len(keys)-1].Text)
					n.put(fmt.Sprint("k", page, "new"), nil)
				}
			}

			if len(missing) > 0 {
				t.Errorf("COUNT %s: missed %v", count, missing)
			}
		})
	}
}

func TestCursors(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		after := func(key string) uint64 { return cursorAt(0, []byte(key)) }
		n.dial(StandalonePort).run(fmt.Sprintf(`
			MSET {b}1 x {b}2 x {b}3 x {b}4 x -> +OK
			# The node has not returned these cursors.
			SCAN %[2]d -> ["0" ["{b}3" "{b}4"]]
			DEL {b}2   -> :1
			SCAN %[2]d -> ["0" ["{b}1" "{b}3" "{b}4"]]
			# The node remembers this one.
			SCAN 0 COUNT 2 -> ["%[3]d" ["{b}1" "{b}3"]]
			DEL {b}3       -> :1
			SCAN %[3]d     -> ["0" ["{b}4"]]
			SCAN %[1]d     -> ["0" []]`, uint64(1<<64-1), after("{b}2"), after("{b}3")))

		for i := range 3 * rememberedCursors {
			key := fmt.Append(nil, i)
			cursor := cursorAt(partition.Slots-1, key)
			n.server.cursors.remember(0, cursor, key)
			if cursor >= 1<<53 {
				t.Fatalf("got the cursor %d, which is no exact float", cursor)
			}
		}
		if got := len(n.server.cursors.newer) + len(n.server.cursors.older); got < rememberedCursors || got > 2*rememberedCursors {
			t.Errorf("got %d remembered cursors", got)
		}
	})
}

func TestManyKeys(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		var pairs, keys []string
		for i := range transaction.MaxKeys + 1 {
			keys = append(keys, fmt.Sprint("{b}", i))
			pairs = append(pairs, keys[i]+" x")
		}

		n.dial(StandalonePort).run(`
			MSETNX ` + strings.Join(pairs, " ") + `       -> -UNSUPPORTED an atomic command or a transaction is limited to 4096 keys; nothing...
			MSET ` + strings.Join(pairs, " ") + `         -> -UNSUPPORTED an atomic command or a transaction is limited to 4096 keys; nothing...
			WATCH ` + strings.Join(keys, " ") + `         -> -UNSUPPORTED an atomic command or a transaction is limited to 4096 keys; nothing...
			MSETNX ` + strings.Join(pairs[1:], " ") + `   -> :1
			MSET ` + strings.Join(pairs[:4096], " ") + `  -> +OK
			EXISTS ` + strings.Join(keys, " ") + `        -> :4097
			KEYS {b}19??                                  -> ["{b}1900" ...
			KEYS {b}19?*                                  -> -UNSUPPORTED more than 100 keys match; use SCAN...
			KEYS ` + strings.Repeat("?", 1025) + `        -> -UNSUPPORTED a pattern is limited to 1024 bytes
			CONFIG GET ` + strings.Repeat("save ", 4097) + ` -> -UNSUPPORTED the patterns are limited to 16384 bytes
			DEL ` + strings.Join(keys[:200], " ") + `     -> :200
			FLUSHALL                                      -> +OK
			DBSIZE                                        -> :0
			SET a 1                                       -> +OK`)

		n.put("full", nil)
		n.dial(StandalonePort).run("FLUSHALL -> -OUTCOMEUNKNOWN ...\n FLUSHALL -> -OOM ...")
	})
}

func TestClusterInfoCountsFailedSlots(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.partitionMap.Store(fakeMap(2, "n1", "", "n2", "n2"))
		n.down.Store("n2", true)
		n.dial(ClusterPort).run(`CLUSTER INFO -> "cluster_state:ok\r\ncluster_slots_assigned:16384\r\ncluster_slots_ok:4096\r\n` +
			`cluster_slots_pfail:8192\r\ncluster_slots_fail:4096\r\n...`)
	})
}

func TestOnlyClusterPortLooksLikeCluster(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		const disabled = "-ERR This instance has cluster support disabled on this port; connect cluster clients to the cluster port, "
		n.dial(ClusterPort).run(`
			INFO cluster               -> "# Cluster\r\ncluster_enabled:1\r\n"
			CONFIG GET cluster-enabled -> ["cluster-enabled" "yes"]`)
		c := n.dial(StandalonePort).run(`
			INFO cluster               -> "# Cluster\r\ncluster_enabled:0\r\n"
			CONFIG GET cluster-enabled -> ["cluster-enabled" "no"]
			CLUSTER SLOTS              -> ` + disabled + "n1:16379")
		n.partitionMap.Store(nil)
		c.run("CLUSTER SLOTS -> " + disabled + "which --redis-cluster-addr sets")
	})
}
