package redis

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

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
		n.dial(PlainPort).pipeline(strings.ReplaceAll(commands+";", ";", " -> ...\n"))
		if !hasBegun {
			t.Errorf("%s: got no operation for the fast key", commands)
		}
	})
	return hasOvertaken
}

func TestPipelinesKeepOrderOfLocks(t *testing.T) {
	t.Parallel()
	for order, commands := range map[flags][]string{
		0:        {"SET @ 1", "SET @ 1 EX 9", "GET @", "MSET @ 1", "INCR @", "HSET @ f 1", "ZADD @ 1 m", "HSETEX @ FIELDS 1 f 1", "SETEX @ 9 1", "EXPIRE @ 9 GT", "EXPIRE @ 10", "GETEX @ PERSIST", "EVAL_RO return 1 @", "MULTI; SET @ 1; EXEC"},
		acquires: {"SET @ 1 NX PX 9", "SET @ 1 NX GET", "SETNX @ 1", "MSETNX @ 1", "HSETNX @ f 1", "HSETEX @ FNX FIELDS 1 f 1", "SADD @ m", "ZADD @ NX 1 m", "MULTI; SETNX @ 1; EXEC"},
		releases: {"DEL @", "UNLINK @", "DELIFEQ @ 1", "GETDEL @", "HDEL @ f", "HGETDEL @ FIELDS 1 f", "SREM @ m", "ZREM @ m", "ZREMRANGEBYSCORE @ 0 1", "ZINTERSTORE @ 1 @", "EXPIRE @ 0", "PEXPIRE @ 1", "EXPIRE @ 9 NX", "GETEX @ PX 1", "PEXPIREAT @ 1 LT", "GETEX @ EXAT 1", "SET @ 1 PXAT 1", "MULTI; DEL @; EXEC"},
		locking:  {"EVAL return 1 @", "SET @ 1 IFEQ 0", "SET @ 1 XX", "GETSET @ 1", "RENAME @ @2", "SMOVE @ @2 m", "SPOP @", "ZPOPMIN @", "ZADD @ XX 1 m", "MULTI; SETNX @ 1; EXPIRE @ 9; EXEC"},
	} {
		for _, command := range commands {
			for _, other := range []string{"SET @ 1", "GET @", "HSET @ f 1"} {
				for flag, pair := range map[flags][2]string{acquires: {command, other}, releases: {other, command}} {
					pipeline := strings.ReplaceAll(pair[0], "@", "{a}slow") + ";" + strings.ReplaceAll(pair[1], "@", "{a}fast")
					if got, want := overtakes(t, pipeline), order&flag == 0; got != want {
						t.Errorf("%s: the second command overtakes: got %v, want %v", pipeline, got, want)
					}
				}
			}
		}
	}
	for _, pipeline := range []string{"DEL {a}slow; DEL {a}fast", "WATCH {a}slow; MULTI; SET {a}slow 1; EXEC; GET {a}fast"} {
		if overtakes(t, pipeline) {
			t.Errorf("%s: the last command overtakes", pipeline)
		}
	}
}

func TestChainsKeepOrderOfLocks(t *testing.T) {
	t.Parallel()
	for seed := range uint64(2000) {
		random := rand.New(rand.NewPCG(seed, 0))
		r := round{lastJob: map[uint64]int{}}
		keys := 1 + random.IntN(3)
		for range 10 {
			j := job{plan: modifying(nil).ordered([]flags{0, 0, acquires, releases, locking}[random.IntN(5)])}
			j.keys = [][]byte{fmt.Append(nil, random.IntN(keys))}
			r.schedule(&j)
			for i, earlier := range r.jobs {
				mustFollow := j.order&releases != 0 || earlier.order&acquires != 0
				if mustFollow && earlier.wave >= j.wave && earlier.chain != j.chain {
					t.Fatalf("seed %d: job %d overtakes job %d", seed, len(r.jobs), i)
				}
			}
			r.jobs = append(r.jobs, j)
		}
		if keys == 1 && r.waves != 1 {
			t.Fatalf("seed %d: got %d waves for one key, want one shared commit", seed, r.waves)
		}
	}
}

func TestLockOutlastsWriteInDoubt(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		c := n.dial(PlainPort).run("SET lock 1 NX -> +OK")
		c.pipeline("SET stuck 1 -> -OUTCOMEUNKNOWN ...\n DEL lock -> -TRYAGAIN an earlier command ...")
		c.run("EXISTS lock -> :1")
	})
}
