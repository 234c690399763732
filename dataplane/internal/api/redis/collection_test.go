package redis

import (
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// putJSON stores a value as an HTTP client would.
func (n *testNode) putJSON(key string, format entry.Format, json string) {
	n.locked(func() { n.store(key, value{exists: true, data: []byte(json), format: format}) })
}

// mostElements is the length of longestList.
const mostElements = (collection.MaxBytes - 1) / len(`"",`)

// longestList returns the JSON of a list to which no element can be added.
func longestList() string { return "[" + strings.Repeat(`"",`, mostElements-1) + `""]` }

// largeSet returns the JSON of a set with many short members.
func largeSet(members int) string {
	var json []byte
	for i := range members {
		json = fmt.Appendf(json, `,"%x"`, i)
	}
	return "[" + string(json[1:]) + "]"
}

func TestCollectionsHaveLimits(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.putJSON("{a}2", entry.ListFormat, longestList())
		c := n.dial(StandalonePort)
		c.run(`LLEN {a}2         -> :349525
			LPUSH {a}2 x         -> -UNSUPPORTED a list may have 1048576 bytes as JSON; split it over several keys (key "{a}2" in database 0)
			SORT {a}2 ALPHA GET # GET # GET # -> -UNSUPPORTED SORT would repeat too many bytes...
			RPUSH a x            -> :1
			MULTI                -> +OK
			RPOPLPUSH a {a}2     -> +QUEUED
			EXEC                 -> -UNSUPPORTED a list may have...
			RPOPLPUSH a {a}2     -> -UNSUPPORTED a list may have...
			LLEN a               -> :1
			HSET h ` + strings.Repeat("f", collection.MaxBytes-len(`{"":"v"}`)) + ` v -> :1
			HSET h "" ""         -> -UNSUPPORTED a hash may have...
			HSCAN h 0 MATCH *` + strings.Repeat("f", 40) + `g -> -UNSUPPORTED the pattern is too long...
			HRANDFIELD h -16384  -> -UNSUPPORTED the values are too large...
			HRANDFIELD h -16385  -> -UNSUPPORTED value is out of range...
			HLEN h               -> :1
			RPUSH b ` + strings.Repeat(`\`, collection.MaxBytes/2) + ` -> -UNSUPPORTED a list may have...
			EXISTS b             -> :0
			SADD s ` + strings.Repeat("m", collection.MaxBytes-len(`[""]`)) + ` -> :1
			SADD {s}t x          -> :1
			SMOVE {s}t s x       -> -UNSUPPORTED a set may have...
			SUNIONSTORE {s}t s {s}t -> -UNSUPPORTED a set may have...
			ZUNIONSTORE {s}t 1 s -> -UNSUPPORTED a sorted set may have...
			SMEMBERS {s}t        -> ["x"]
			SINTER` + strings.Repeat(" s", 33) + ` -> -UNSUPPORTED the values are too large...`)
		c.run("MULTI -> +OK\n" + strings.Repeat("SINTERCARD 1 s -> +QUEUED\n", 33) + "EXEC -> -UNSUPPORTED the values are too large...")
	})
}

// The smallest budget must serve the collection with the most elements, but not a union of many such.
func TestCollectionsWithinSmallBudget(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{Limits: request.Limits{ResponseMemory: 8 << 20}}, func(t *testing.T, n *testNode) {
		n.putJSON("list", entry.ListFormat, longestList())
		for _, key := range []string{"a", "{a}b", "{a}c"} {
			n.putJSON(key, entry.SetFormat, largeSet(130_000))
		}

		c := n.dial(StandalonePort)
		if got := len(c.do("LRANGE", "list", "0", "-1").Items); got != mostElements {
			t.Errorf("got %d elements, want %d", got, mostElements)
		}
		c.run(`LPOP list          -> ""
			SINTERCARD 2 a a      -> :130000
			SINTERCARD 3 a {a}b {a}c    -> -UNSUPPORTED the values are too large...
			EVAL redis.pcall('sintercard',3,unpack(KEYS)) 3 a {a}b {a}c -> -UNSUPPORTED the values are too large...
			MULTI                 -> +OK
			SINTERCARD 3 a {a}b {a}c    -> +QUEUED
			EXEC                  -> -UNSUPPORTED the values are too large...`)
		n.wantNoMemory()
	})
}

// The replies are those of Valkey 9.1.
func TestCollectionsInRESP3(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.dial(StandalonePort).run(`HELLO 3 -> %...
			SADD s a                    -> :1
			SMEMBERS s                  -> ~["a"]
			SRANDMEMBER s 1             -> ["a"]
			ZADD z 0.1 a inf b 3 c 4 d 5 e -> :5
			ZSCORE z b                  -> ,inf
			ZRANK z a WITHSCORE         -> [:0 ,0.1]
			ZRANGE z 0 1 WITHSCORES     -> [["a" ,0.1] ["c" ,3]]
			ZSCAN z 0 MATCH a           -> ["0" ["a" "0.1"]]
			SADD {z}s a                 -> :1
			ZINTER 2 z {z}s WITHSCORES  -> [["a" ,1.1]]
			EVAL return(redis.call('zrange',KEYS[1],0,0,'withscores')) 1 z -> ["a" "0.1"]
			EVAL redis.setresp(3)return(redis.call('zrange',KEYS[1],0,0,'withscores')) 1 z -> [["a" ,0.1]]
			EVAL redis.setresp(3)return(redis.call('zscore',KEYS[1],'c').double+1) 1 z -> :4
			EVAL redis.setresp(3)return(redis.call('smembers',KEYS[1]).set.a) 1 s -> #t
			EVAL return(redis.call('zmpop',1,KEYS[1],'min')) 1 z -> ["z" [["a" "0.1"]]]
			ZMPOP 1 z MIN               -> ["z" [["c" ,3]]]
			ZPOPMIN z                   -> ["d" ,4]
			ZPOPMIN z 1                 -> [["e" ,5]]
			SPOP s 1                    -> ~["a"]
			COMMAND GETKEYS ZUNIONSTORE d 2 a b WEIGHTS 1 2 -> ["d" "a" "b"]
			COMMAND GETKEYS LMPOP 2 a b LEFT -> ["a" "b"]
			COMMAND GETKEYS SORT a BY store STORE d -> ["a" "d"]
			COMMAND GETKEYS ZUNION 3 a b -> -ERR Invalid arguments specified for command`)
	})
}

func TestCollectionsOfHTTPClients(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.putJSON("z", entry.SortedSetFormat, ` { "b" : "2.0", "\u0061": "1e1", "base64:Yw==": "-1" } `)
		n.putJSON("twice", entry.SetFormat, `["a","\u0061"]`)
		n.putJSON("{z}nan", entry.SortedSetFormat, `{"a":"NaN"}`)
		n.putJSON("empty", entry.SetFormat, `[]`)
		n.dial(StandalonePort).run(`
			ZRANGE z 0 -1 WITHSCORES -> ["c" "-1" "b" "2" "a" "10"]
			ZADD z 3 c 0 a           -> :0
			ZRANGE z 0 -1            -> ["a" "b" "c"]
			SCARD twice              -> -UNSUPPORTED the value has the content type of a set, but is not a JSON array of distinct strings...
			ZUNION 2 z {z}nan        -> -UNSUPPORTED the value has the content type of a sorted set...
			SPOP empty               -> nil
			SRANDMEMBER empty -2     -> []`)
	})
}

func TestStoreOnlyReadsItsSources(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(_ *testing.T, n *testNode) {
		token := n.newToken(access.Read, "{a}in/")
		grants := []access.Grant{{Prefix: "{a}in/", Verbs: access.Read}, {Prefix: "{a}out/", Verbs: access.Read | access.Write}}
		n.changePolicy(access.SetRole{Role: access.Role{Name: "role0", Grants: grants}})
		c := n.dialWith(token)
		for _, command := range []string{
			"SUNIONSTORE TO {a}out/2 FROM", "ZINTERSTORE TO 2 {a}out/2 FROM", "ZRANGESTORE TO FROM 0 1",
			"SORT FROM STORE TO", "COPY FROM TO",
		} {
			c.run(strings.NewReplacer("TO ", "{a}out/1 ", "FROM", "{a}in/1").Replace(command + " -> :0"))
			c.run(strings.NewReplacer("TO ", "{a}in/2 ", "FROM", "{a}in/1").Replace(command + " -> -NOPERM ..."))
			c.run(strings.NewReplacer("TO ", "{a}out/1 ", "FROM", "secret").Replace(command + " -> -NOPERM ..."))
		}
	})
}

func TestNumberedKeysAtClusterPort(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.dial(ClusterPort).run(`
			ZUNIONSTORE a 1 b -> -CROSSSLOT ...
			SORT a STORE b    -> -CROSSSLOT ...
			LMPOP 2 a b LEFT  -> -CROSSSLOT ...
			LMPOP 0 a b LEFT  -> -ERR numkeys should be greater than 0
			ASKING            -> +OK
			ZUNIONSTORE {a}1 1 {a}2 WEIGHTS 1 -> :0`)
	})
}

// The pops of a pipeline share commits, and each runs on the result of the one before.
func TestRandomPopsReturnEachMemberOnce(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		const members = 60
		n.putJSON("s", entry.SetFormat, largeSet(members))

		clients := []testConn{n.dial(StandalonePort), n.dial(StandalonePort)}
		for _, c := range clients {
			c.write(strings.Repeat("SPOP s 3\n", members/6))
		}

		var popped []string
		for i := range members / 3 {
			reply, err := clients[i%2].Receive()
			noError(t, err)
			for _, member := range reply.Items {
				popped = append(popped, member.Text)
			}
		}
		if distinct := slices.Compact(slices.Sorted(slices.Values(popped))); len(distinct) != members {
			t.Errorf("got %q, want %d different members", popped, members)
		}
		clients[0].run("EXISTS s -> :0")
	})
}

func TestLocalGetChecksType(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.dial(StandalonePort).run("HSET local f v -> :1\n GET local -> -WRONGTYPE ...")
	})
}

// largeHash returns the JSON of a hash with 1,000 fields, which all have the same value.
func largeHash(text string) string {
	fields := make([]string, 1000)
	for i := range fields {
		fields[i] = fmt.Sprintf(`"field:%d":%q`, i, text)
	}
	return "{" + strings.Join(fields, ",") + "}"
}

// The test is not parallel, because it counts allocations, and stops the garbage collector, which empties the cache.
func TestRepeatedReadsDecodeOnce(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	data := []byte(largeHash("old"))
	run := func(commands ...string) (reply resp.Reply) {
		values := []*value{{key: []byte("h"), exists: true, format: entry.HashFormat, data: data}}
		for _, command := range commands {
			p, err := parseExample(argsOf(strings.Fields(command)))
			noError(t, err)
			reply = p.apply(values, nil)
		}
		return reply
	}

	if got := run("HGET h field:1", "HSET h field:1 new", "HGET h field:1"); got.Content() != "new" {
		t.Errorf("got %q after a change, want new", got.Content())
	}

	var got resp.Reply
	allocated := allocatedBy(func() { got = run("HGET h field:1") })
	if got.Content() != "old" {
		t.Errorf("got %q after a change that was not committed, want old", got.Content())
	}
	if limit := collection.DecodedSize(collection.Hash, data) / 2; allocated > limit {
		t.Errorf("a second HGET allocates %d bytes, want at most %d", allocated, limit)
	}
}

// BenchmarkHGet runs the plan of HGET on a hash of 1,000 fields. Each read has a new copy of the JSON, as it would from
// a file or another node.
func BenchmarkHGet(b *testing.B) {
	// The garbage collector empties the cache, so let the heap grow to about 48 MiB, as it does in a small node.
	defer debug.SetGCPercent(debug.SetGCPercent(1200))

	p, err := parseExample(argsOf([]string{"HGET", "h", "field:500"}))
	if err != nil {
		b.Fatal(err)
	}

	versions := []string{largeHash("0123456789"), largeHash("9876543210")}
	for _, c := range []struct {
		name           string
		keys, versions int
	}{
		{"one key", 1, 1},
		{"64 keys", 64, 1},
		{"changing value", 1, 2},
	} {
		b.Run(c.name, func(b *testing.B) {
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				key := []byte{byte(i % c.keys)}
				v := &value{key: key, exists: true, format: entry.HashFormat, data: []byte(versions[i%c.versions])}
				if reply := p.apply([]*value{v}, nil); reply.IsError() {
					b.Fatal(reply.Content())
				}
			}
		})
	}
}
