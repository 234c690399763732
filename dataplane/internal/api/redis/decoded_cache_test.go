package redis

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
)

func TestManyCommandsForOneCollection(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		c := n.dial(StandalonePort)
		long := strings.Repeat("x", 50)
		for _, command := range []string{"SADD s", "SISMEMBER s", "SREM s", "RPUSH l", "HSET h #", "ZADD z #"} {
			c.pipeline("MULTI -> +OK\n" + numbered(command+" #"+long+" -> +QUEUED\n", 1500) + "EXEC -> [:1 ...")
		}
		c.run("EXISTS s -> :0\n LLEN l -> :1500\n HLEN h -> :1500\n ZCARD z -> :1500")

		got := c.do("EVAL", "for i = 1, 800 do redis.call('sadd', 's', ('x'):rep(1000) .. i) end return redis.call('scard', 's')", "1", "s")
		if got.Int() != 800 {
			t.Errorf("got %v from the script, want 800", got)
		}
	})
}

func TestCollectionsStayDecodedWithinBudget(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		var kept []*collection.Collection
		n.addProbe(func(v *value) { kept = append(kept, v.decoded) })
		n.putJSON("{a}1", entry.ListFormat, longestList())
		n.putJSON("{a}2", entry.ListFormat, longestList())
		n.dial(StandalonePort).pipeline(`MULTI -> +OK
			RPOP {a}1     -> +QUEUED
			PROBE {a}1    -> +QUEUED
			EXPIRE {a}1 9 -> +QUEUED
			RPOP {a}1     -> +QUEUED
			PROBE {a}1    -> +QUEUED
			RPOP {a}2     -> +QUEUED
			PROBE {a}2    -> +QUEUED
			EXEC          -> [...
			LLEN {a}1     -> :349523
			LLEN {a}2     -> :349524`)
		if kept[0] == nil || kept[1] != kept[0] || kept[2] != nil {
			t.Errorf("got %p, %p and %p, want the first list twice, and no room for the second", kept[0], kept[1], kept[2])
		}
	})
}

// A single command decodes and encodes its collections. Commands that share them must get the same replies.
func TestDecodedCollectionsChangeNoReply(t *testing.T) {
	t.Parallel()
	forms := strings.Split("ZADD K N N N N,ZADD K N N,ZINCRBY K N N,ZREM K N N,ZRANK K N,ZRANGE K 0 -1 WITHSCORES,ZPOPMIN K,"+
		"ZRANGESTORE K K N N,ZUNIONSTORE K 2 K K WEIGHTS N N,ZMPOP 2 K K MAX,ZDIFF 2 K K,SADD K N N,SREM K N,SMOVE K K N,"+
		"SMEMBERS K,SUNIONSTORE K K K,SORT K STORE K,RPUSH K N N,RPOPLPUSH K K,LREM K 0 N,LSET K N N,LRANGE K 0 -1,"+
		"HSET K N N,HINCRBY K N N,HGETDEL K FIELDS 1 N,HGETALL K,COPY K K REPLACE,RENAME K K,DEL K,DELIFEQ K N,"+
		"SET K N IFEQ N,MEMORY USAGE K", ",")
	forms = append(forms, "EVAL return(redis.call('zadd',KEYS[1],1,1)) 1 K")
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		random := rand.New(rand.NewPCG(1, 2))
		single := n.dial(StandalonePort).run("SELECT 1 -> +OK")
		together := n.dial(StandalonePort).run("SELECT 2 -> +OK")
		for range 20 {
			together.run("MULTI -> +OK")
			var commands [][]string
			var want []redistest.Reply
			for range 200 {
				command := strings.Fields(forms[random.IntN(len(forms))])
				for i, word := range command {
					switch word {
					case "K":
						command[i] = "{k}" + strconv.Itoa(random.IntN(3))
					case "N":
						command[i] = []string{"-1", "-0", "0", "1", "2", "3"}[random.IntN(6)]
					}
				}
				commands = append(commands, command)
				want = append(want, single.do(command...))
				together.do(command...)
			}
			got := together.do("EXEC")
			if len(got.Items) != len(want) {
				t.Fatalf("EXEC: got %v", got)
			}
			for i := range want {
				if got.Items[i].String() != want[i].String() {
					t.Fatalf("after %q: got %v, want %v", commands[:i+1], got.Items[i], want[i])
				}
			}
		}
	})
}

func TestHSetNXIgnoresEarlierChanges(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.dial(StandalonePort).run("MULTI -> +OK\n HSETNX h f 1 -> +QUEUED\n HSETNX h f 2 -> +QUEUED\n EXEC -> [:1 :0]")
	})
}

// A decoded collection keeps the JSON that it came from, however much it has shrunk since.
func TestShrunkCollectionsStayWithinBudget(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		const size = 1_000_000
		kept := 0
		n.addProbe(func(v *value) {
			if v.decoded != nil {
				kept += size
			}
		})
		n.putJSON("{a}list", entry.ListFormat, `["`+strings.Repeat("x", size)+`"]`)

		const script = `for i = 2, #KEYS do
			redis.call('rpush', KEYS[1], i)
			redis.call('copy', KEYS[1], KEYS[i])
			redis.call('ltrim', KEYS[i], -1, -1)
			redis.call('probe', KEYS[i])
		end`
		command := append([]string{"EVAL", script, "25", "{a}list"}, strings.Fields(numbered("{a}# ", 24))...)
		if got := n.dial(StandalonePort).do(command...); got.String() != "nil" || kept > maxDecodedBytes {
			t.Errorf("got %v with %d bytes kept, want nil with at most %d", got, kept, maxDecodedBytes)
		}
	})
}
