package redis

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// overtakes reports whether the key "{a}fast" gets an operation before the last one of "{a}slow". Semicolons
// separate the commands of the pipeline.
func overtakes(t *testing.T, commands string) (hasOvertaken bool) {
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		hasBegun := false
		n.before = func(op *replica.Operation) {
			key := op.Key
			if op.Transaction != nil {
				key = op.Transaction.Then[0].Key
			}
			hasBegun = hasBegun || strings.HasPrefix(string(key), "{a}fast")
			hasOvertaken = hasOvertaken || (hasBegun && strings.HasPrefix(string(key), "{a}slow"))
		}
		n.dial(StandalonePort).pipeline(strings.ReplaceAll(commands+";", ";", " -> ...\n"))
		if !hasBegun {
			t.Errorf("%s: got no operation for the fast key", commands)
		}
	})
	return hasOvertaken
}

func TestPipelinesKeepOrderOfLocks(t *testing.T) {
	t.Parallel()
	for order, commands := range map[flags][]string{
		0: {
			"SET @ 1", "SET @ 1 EX 9", "GET @", "MSET @ 1", "INCR @", "HSET @ f 1", "ZADD @ 1 m",
			"HSETEX @ FIELDS 1 f 1", "SETEX @ 9 1", "EXPIRE @ 9 GT", "EXPIRE @ 10", "GETEX @ PERSIST",
			"EVAL_RO return 1 @", "MULTI; SET @ 1; EXEC",
		},
		acquires: {
			"EVAL redis.call('incr',KEYS[1]) 1 @", "SET @ 1 NX PX 9", "SET @ 1 NX GET", "SETNX @ 1", "MSETNX @ 1",
			"HSETNX @ f 1", "HSETEX @ FNX FIELDS 1 f 1", "SADD @ m", "ZADD @ NX 1 m", "MULTI; SETNX @ 1; EXEC",
		},
		releases: {
			"DEL @", "UNLINK @", "DELIFEQ @ 1", "GETDEL @", "HDEL @ f", "HGETDEL @ FIELDS 1 f", "SREM @ m",
			"ZREM @ m", "ZREMRANGEBYSCORE @ 0 1", "ZINTERSTORE @ 1 @", "EXPIRE @ 0", "PEXPIRE @ 1", "EXPIRE @ 9 NX",
			"GETEX @ PX 1", "PEXPIREAT @ 1 LT", "GETEX @ EXAT 1", "SET @ 1 PXAT 1", "MULTI; DEL @; EXEC",
		},
		locking: {
			"SET @ 1 IFEQ 0", "SET @ 1 XX", "GETSET @ 1", "RENAME @ @2", "SMOVE @ @2 m", "SPOP @", "ZPOPMIN @",
			"ZADD @ XX 1 m", "MULTI; SETNX @ 1; EXPIRE @ 9; EXEC",
		},
	} {
		for _, command := range commands {
			for _, other := range []string{"SET @ 1", "GET @", "HSET @ f 1"} {
				for flag, pair := range map[flags][2]string{acquires: {command, other}, releases: {other, command}} {
					pipeline := strings.ReplaceAll(pair[0], "@", "{a}slow") + ";" + strings.ReplaceAll(pair[1], "@", "{a}fast")
					isWriteAfterAcquisition := flag == acquires && other != "GET @"
					if got, want := overtakes(t, pipeline), order&flag == 0 || isWriteAfterAcquisition; got != want {
						t.Errorf("%s: the second command overtakes: got %v, want %v", pipeline, got, want)
					}
				}
			}
		}
	}

	for _, pipeline := range []string{
		"DEL {a}slow; DEL {a}fast",
		"WATCH {a}slow; MULTI; SET {a}slow 1; EXEC; GET {a}fast",
		"SET {a}slow 1 NX; HGETEX {a}fast FIELDS 1 f",
	} {
		if overtakes(t, pipeline) {
			t.Errorf("%s: the last command overtakes", pipeline)
		}
	}
}

func TestLockOutlastsWriteInDoubt(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		c := n.dial(StandalonePort).run("SET lock 1 NX -> +OK")
		c.pipeline("SET stuck 1 -> -OUTCOMEUNKNOWN ...\n DEL lock -> -TRYAGAIN an earlier command ...")
		c.run("EXISTS lock -> :1")
	})
}

// The GET fails in the first wave, which leaves the release as the only job of its chain.
func TestReleaseBeforeFailureRunsWithoutItsChain(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.dial(StandalonePort).run("SET lock 1 -> +OK").pipeline(`SET data 1 -> +OK
			DEL lock        -> :1
			GET unreachable -> -TRYAGAIN ...
			SET lock 2 NX   -> -TRYAGAIN an earlier command ...`)
	})
}

// evalOf returns an EVAL for the key @ that calls some commands, which semicolons separate.
func evalOf(commands string) string {
	text := ""
	for command := range strings.SplitSeq(commands, ";") {
		text += "redis.call('" + strings.Join(strings.Fields(command), "','") + "')"
	}
	return "EVAL " + strings.ReplaceAll(text, "'@'", "KEYS[1]") + " 1 @"
}

// anyReplies returns a script of commands for a key, which semicolons separate.
func anyReplies(commands, key string) string {
	return strings.NewReplacer(";", " -> ...\n", "@", key).Replace(commands + ";")
}

// After a write in doubt, the pipeline rejects exactly those scripts that have to wait for it.
func TestScriptsReleaseByWhatTheyDo(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		before, calls string
		isRelease     bool
	}{
		{"SET @ 1", "del @", true},
		{"SET @ 1", "pexpire @ 1", true},
		{"SET @ 1 EX 30", "set @ 1 px 1", true},
		{"SET @ token", "set @ free", true},
		{"SET @ 1", "getset @ 2", true},
		{"SET @ 2", "decr @", true},
		{"HSET @ f 2", "hincrby @ f -1", true},
		{"ZADD @ 1 a 2 b", "zrem @ a", true},
		{"ZADD @ 1 a", "zadd @ 2 b; zrem @ a", true},
		{"RPUSH @ a b", "lrem @ 1 a", true},
		{"PING", "del @", false},
		{"PING", "incr @; expire @ 1", false},
		{"SET @ 1", "get @; echo del", false},
		{"SET @ 1 PX 500", "incr @; expire @ 1", false},
		{"SET @ 1", "set @ 1.5 ex 60", false},
		{"HSET @ f 2", "hincrby @ f 1", false},
		{"ZADD @ 5 a", "zremrangebyscore @ 0 1; zadd @ 6 b", false},
	} {
		withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
			want := map[bool][2]string{false: {"nil", "[nil]"}, true: {"-TRYAGAIN ...", "-TRYAGAIN ..."}}[test.isRelease]
			c := n.dial(StandalonePort).run(anyReplies(test.before, "a") + anyReplies(test.before, "b"))
			eval := strings.TrimSuffix(evalOf(test.calls), "@")
			c.pipeline("SET stuck 1 -> -OUTCOMEUNKNOWN ...\n" + eval + "a -> " + want[0] +
				"\n MULTI -> +OK\n" + eval + "b -> +QUEUED\n EXEC -> " + want[1])
		})
	}
}

// The previous holder of the lock changes the data just before the acquisition takes effect.
func TestReadsFollowAcquisitions(t *testing.T) {
	t.Parallel()
	const get = "EVAL return(redis.call('get',KEYS[1])) 1 {a}data"
	for _, acquisition := range []string{"SET @ 1 NX", evalOf("setnx @ 1")} {
		for _, read := range []string{
			`GETEX {a}data PERSIST -> "new"`,
			get + ` -> "new"`,
			get + " -> \"new\"\n GET {a}data -> \"new\"\n APPEND {a}data er -> :5",
			"EVAL return(redis.error_reply(redis.call('get',KEYS[1])..string.char(32,33))) 1 {a}data -> -new !",
			"MULTI -> +OK\n GET {a}data -> +QUEUED\n EXPIRE {a}data 60 -> +QUEUED\n EXEC -> [\"new\" :1]",
			"MULTI -> +OK\n" + get + " -> +QUEUED\n INCR {a}n -> +QUEUED\n EXEC -> [\"new\" :1]",
			"MULTI -> +OK\n INCR {a}n -> +QUEUED\n" +
				"EVAL return(redis.call('get',KEYS[2])) 2 {a}n {a}data -> +QUEUED\n EXEC -> [:1 \"new\"]",
		} {
			withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
				n.put("{a}data", []byte("old"))
				time.AfterFunc(slowTime/2, func() { n.put("{a}data", []byte("new")) })
				n.dial(StandalonePort).pipeline(anyReplies(acquisition, "slow") + read)
			})
		}
	}
}

// However a pipeline is divided, repeated and merged, it has the replies that its commands have one by one.
func TestRandomPipelinesEqualSingleCommands(t *testing.T) {
	t.Parallel()
	commands := []string{
		"SET @ 1", "SET @ 2 NX", "SET @ 3 XX", "GET @", "STRLEN @", "INCR @", "APPEND @ 0", "DEL @", "DEL @ {a}0", "EXPIRE @ 1",
		"TTL @", "GETDEL @", "SADD @ m", "RENAME @ {a}1", "MULTI;GET @;INCR {a}2;EXEC", "MSETNX @ 1 {a}3 1",
		evalOf("del @"), evalOf("setnx @ 5"), evalOf("incr @"), "EVAL return(redis.call('get',KEYS[1])) 1 @",
	}

	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		single := n.dial(StandalonePort)
		pipelined := n.dial(StandalonePort)
		for seed := range uint64(60) {
			random := rand.New(rand.NewPCG(seed, 0))
			keys := 1 + random.IntN(12)
			script := ""
			for range 5 + random.IntN(40) {
				text := strings.ReplaceAll(commands[random.IntN(len(commands))], "@", fmt.Sprint("{a}", random.IntN(keys)))
				for command := range strings.SplitSeq(text, ";") {
					script += fmt.Sprintln(command, "->", single.do(strings.Fields(command)...))
				}
			}

			if err := pipelined.RunPipeline(strings.ReplaceAll(script, "{a}", "{b}")); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
	})
}
