package redis

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// overtakes reports whether an operation for a fast key arrives before the last one for a slow key, unless they share
// a transaction. Semicolons separate the commands of the pipeline.
func overtakes(t *testing.T, port Port, isBySlot bool, commands string) (hasOvertaken bool) {
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.server.limits.OrderBySlot = isBySlot
		n.put("{b}fast", []byte("1"))
		n.put("{c}fast", []byte("1"))
		hasBegun := false
		n.before = func(op *replica.Operation) {
			keys := string(op.Key)
			if op.Transaction != nil {
				keys = fmt.Sprintf("%s", slices.Collect(op.Transaction.Keys))
			}
			if op.Action.IsTurn() || (request.IsRead(op) && !strings.Contains(commands, "GET")) {
				return // the operation only prepares a write
			}
			isFast := strings.Contains(keys, "fast")
			isSlow := strings.Contains(keys, "slow")
			hasOvertaken = hasOvertaken || (hasBegun && isSlow && !isFast)
			hasBegun = hasBegun || isFast
		}

		n.dial(port).pipeline(strings.ReplaceAll(commands+";", ";", " -> ...\n"))
		if !hasBegun {
			t.Errorf("%s: got no operation for the fast key", commands)
		}
	})
	return hasOvertaken
}

// The primary of the slots {b} and {c} is this node.
func TestNoCommandOvertakesWrite(t *testing.T) {
	t.Parallel()
	writes := []string{"SET @ 1", "SET @ 1 NX", "INCR @", "HSET @ f 1", evalOf("incr @"), "MULTI; SET @ 1; EXEC"}
	for _, test := range []struct {
		name     string
		port     Port
		isBySlot bool
		fastKey  string
		want     bool
	}{
		{"standalone port", StandalonePort, false, "{c}fast", false},
		{"cluster port, one slot", ClusterPort, false, "{b}fast", false},
		{"cluster port, two slots", ClusterPort, false, "{c}fast", true},
		{"order by slot, one slot", StandalonePort, true, "{b}fast", false},
		{"order by slot, two slots", StandalonePort, true, "{c}fast", true},
	} {
		for _, first := range writes {
			for _, second := range []string{"SET @ 2", "SET @ 2 XX", "INCR @", "APPEND @ 1", evalOf("incr @"), "GET @", "DEL @"} {
				commands := strings.ReplaceAll(first, "@", "{b}slow") + ";" + strings.ReplaceAll(second, "@", test.fastKey)
				if got := overtakes(t, test.port, test.isBySlot, commands); got != test.want {
					t.Errorf("%s: %s: the second command overtakes: got %v, want %v", test.name, commands, got, test.want)
				}
			}
		}
	}
}

// The end of the read buffer, or of a packet, may fall between two commands.
func TestFailureRejectsCommandsThatHaveArrivedMeanwhile(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		c := n.dial(StandalonePort).write("SET stuck 1\r\n").write("SET ready 1\r\n")
		c.want("-OUTCOMEUNKNOWN ...", "-TRYAGAIN an earlier command ...")
		c.run("GET ready -> nil")
	})
}

func TestLockOutlastsWriteInDoubt(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		c := n.dial(StandalonePort).run("SET lock 1 NX -> +OK")
		c.pipeline("SET stuck 1 -> -OUTCOMEUNKNOWN ...\n DEL lock -> -TRYAGAIN an earlier command ...")
		c.run("EXISTS lock -> :1")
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

// sampleCommands are the commands of generated pipelines. Each @ stands for a key, and semicolons separate commands.
var sampleCommands = []string{
	"SET @ 1", "SET @ 2 NX", "SET @ 3 XX", "SET @ long KEEPTTL", "SET @ 4 EX 50", "GET @", "STRLEN @", "INCR @",
	"APPEND @ 0", "DEL @", "DEL @ @", "EXPIRE @ 100", "EXPIRE @ 0", "PERSIST @", "TTL @", "TYPE @", "GETDEL @",
	"SADD @ m", "RENAME @ @", "MULTI;GET @;INCR @;EXEC", "MULTI;SET @ 1;SET @ 1;EXEC", "MSETNX @ 1 @ 1",
	"MSET @ 1 @ 22", "MGET @ @", "DELIFEQ @ 1", "MEMORY USAGE @", "PING", "SELECT 0",
	evalOf("del @"), evalOf("setnx @ 5"), evalOf("incr @"), evalOf("set @ x;incr @"),
	"EVAL_RO return(redis.call('get',KEYS[1])) 1 @",
}

// fillKeys replaces each @ of a command with the next key.
func fillKeys(command string, next func() string) string {
	for strings.Contains(command, "@") {
		command = strings.Replace(command, "@", next(), 1)
	}
	return command
}

// pipelineModes are the settings that change how a pipeline is divided.
var pipelineModes = []pipelineMode{{false, false}, {true, false}, {true, true}, {false, true}}

type pipelineMode struct{ isBySlot, isSplit bool }

func (n *testNode) useMode(mode pipelineMode) {
	n.server.limits.OrderBySlot = mode.isBySlot
	n.server.limits.SplitMultiKey = mode.isSplit
}

// However a pipeline is divided, it has the replies and the effect that its commands have one by one.
func TestRandomPipelinesEqualSingleCommands(t *testing.T) {
	t.Parallel()
	for m, mode := range pipelineModes {
		synctest.Test(t, func(t *testing.T) {
			single := startNode(t, request.Options{}).dial(StandalonePort)
			node := startNode(t, request.Options{})
			node.useMode(mode)
			pipelined := node.dial(StandalonePort)

			for seed := range uint64(40) {
				random := rand.New(rand.NewPCG(seed, uint64(m)))
				keys := 1 + random.IntN(40)
				anyKey := func() string { return fmt.Sprint("key", random.IntN(keys)) }
				var texts []string
				for range 5 + random.IntN(40) {
					texts = append(texts, fillKeys(sampleCommands[random.IntN(len(sampleCommands))], anyKey))
				}
				texts = append(texts, "MGET"+numbered(" key#", keys))
				if seed%3 == 0 {
					node.server.conflicts.note([]byte("key0"), node.Now())
				}

				script := ""
				for command := range strings.SplitSeq(strings.Join(texts, ";"), ";") {
					script += fmt.Sprintln(command, "->", single.do(strings.Fields(command)...))
				}
				if err := pipelined.RunPipeline(script); err != nil {
					t.Fatalf("seed %d, mode %+v: %v", seed, mode, err)
				}
			}
		})
	}
}

// randomShape returns a few commands, as an application sends them for each of many items. In their keys, # stands for
// the item and + for the next one.
func randomShape(random *rand.Rand) (shape string) {
	keys := []string{"a#", "a#", "b#", "{#}c", "{#}d", "a+", "total", "index"}
	anyKey := func() string { return keys[random.IntN(len(keys))] }
	for range 1 + random.IntN(5) {
		shape += fillKeys(sampleCommands[random.IntN(len(sampleCommands))], anyKey) + ";"
	}
	return shape
}

// commitsInSequence sends a pipeline, and counts the different moments at which the primaries log its entries.
func (n *testNode) commitsInSequence(c testConn, commands []string) int {
	moments := map[replica.Time]bool{}
	n.latency.Store(int64(time.Millisecond))
	n.locked(func() {
		n.before = func(op *replica.Operation) {
			isLogged := !request.IsRead(op) && op.Action != replica.Inspect
			if isLogged && op.Action != replica.Forget { // no client waits for a Forget
				moments[n.Now()] = true
			}
		}
	})

	for _, command := range commands {
		c.Send(strings.Fields(command)...)
	}
	for _, command := range commands {
		if reply := c.receive(); reply.Code() != "" && reply.Code() != "ERR" && reply.Code() != "WRONGTYPE" {
			n.t.Errorf("%s: got %v", command, reply)
		}
	}

	n.locked(func() { n.before = nil })
	return len(moments)
}

// A client resends a pipeline that takes too long, so no shape may need a commit for each of its items.
func TestAnyPipelineTakesFewCommits(t *testing.T) {
	t.Parallel()
	const commitsPerRound = maxSingleCommits
	seeds := uint64(200)
	if testing.Short() {
		seeds = 30
	}

	for m, mode := range pipelineModes {
		withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
			n.useMode(mode)
			c := n.dial(StandalonePort)

			for seed := range seeds {
				shape := randomShape(rand.New(rand.NewPCG(seed, uint64(m))))
				rounds := 1
				if seed%10 == 0 {
					rounds = 4
				}

				var commands []string
				for item := range rounds * (usualRound - 1) / strings.Count(shape, ";") {
					numbers := strings.NewReplacer("#", fmt.Sprintf("%d/%d", seed, item), "+", fmt.Sprintf("%d/%d", seed, item+1))
					commands = append(commands, strings.Split(numbers.Replace(strings.TrimSuffix(shape, ";")), ";")...)
				}

				if got, want := n.commitsInSequence(c, commands), rounds*commitsPerRound; got > want {
					t.Errorf("mode %+v: %d commands of the shape %q: got %d commits in sequence, want at most %d",
						mode, len(commands), shape, got, want)
				}
			}
		})
	}
}

func TestDelBeforeWriteNeedsNoMemoryForOldValue(t *testing.T) {
	t.Parallel()
	for _, write := range []string{"SET b new -> +OK", "HSET b field new -> :1"} {
		withNode(t, smallBudgets, func(t *testing.T, n *testNode) {
			n.put("b", make([]byte, 2*maxShare))
			defer n.takeAll(n.server.requests.ResponseMemory)()

			n.dial(StandalonePort).pipeline("DEL b -> :1\n" + write)
		})
	}
}
