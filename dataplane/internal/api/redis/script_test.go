package redis

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/sandbox"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/partition"
)

// Virtual time stands still while a worker runs, so only its limits end a script.
func TestHostileScripts(t *testing.T) {
	t.Parallel()
	file, err := os.ReadFile("testdata/hostile_scripts.txt")
	noError(t, err)

	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.server.workers = sandbox.NewPool(4, 200*time.Millisecond)
		c := n.dial(StandalonePort)
		other := n.dial(StandalonePort)

		var want *regexp.Regexp
		count := 0
		for line := range strings.SplitSeq(string(file), "\n") {
			if pattern, ok := strings.CutPrefix(line, "= "); ok {
				want = regexp.MustCompile(pattern)
			} else if line != "" && line[0] != '#' {
				count++
				if testing.Short() && count%6 != 1 { // many scripts use all of their CPU time
					continue
				}

				c.Send(append([]string{"EVAL", "redis.call('set', KEYS[1], 1) " + line}, strings.Fields("8 {h}1 {h}2 {h}3 {h}4 {h}5 {h}6 {h}7 {h}8")...)...)
				noError(t, c.Flush())
				other.run(fmt.Sprint("EVAL return(redis.call('incrby',KEYS[1],", count, ")) 1 n", count, " -> :", count))
				got := c.receive()
				if (got.Code() != "ERR" && got.Code() != "UNSUPPORTED") || !want.MatchString(got.Text) {
					t.Errorf("%s: got %.200s, want an error with %q", line, got, want)
				}

				if got.Code() == "ERR" { // an error of the script itself keeps the first write
					c.run("DEL {h}1 -> :1")
				}
				c.run("EXISTS {h}1 {h}2 -> :0")
			}
		}

		if count < 50 {
			t.Errorf("got %d scripts, want 50 or more", count)
		}
	})
}

func TestFailedScriptKeepsItsWrites(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		c := n.dial(StandalonePort)
		for _, failure := range []struct{ code, reply string }{
			{"return(redis.error_reply('LOW'))", "-ERR LOW"},
			{"error{err='LOW'}", "-LOW ..."},
			{"error('x')", "-ERR user_script:1: x ..."},
			{"return(1+{})", "-ERR user_script:1: attempt to perform arithmetic ..."},
			{"redis.call('lpop',KEYS[1])", "-WRONGTYPE ..."},
			{"return(redis.pcall('lpop',KEYS[1]))", "-WRONGTYPE ..."},
			{"redis.call('get')", "-ERR Wrong number of args ..."},
			{"redis.call('multi')", "-ERR This Redis command is not allowed from script..."},

			// The words of a script's own error have no meaning for the node.
			{`return{err='TRYAGAIN\32later'}`, "-TRYAGAIN later"},
			{`return{err='UNSUPPORTED\32currency'}`, "-UNSUPPORTED currency"},
			{`error{err='UNSUPPORTED\32currency'}`, "-UNSUPPORTED currency ..."},
		} {
			script := "redis.call('incr',KEYS[1])redis.call('rpush',KEYS[2],'x')" + failure.code
			eval := "EVAL " + script + " 2 {a}n {a}list -> "
			evalSHA := "EVALSHA " + interpreter.Digest([]byte(script)) + " 2 {a}n {a}list -> "

			c.run(eval + failure.reply + "\n GET {a}n -> \"1\"")
			c.pipeline(evalSHA + failure.reply + "\n INCR {a}n -> :3\n" + eval + failure.reply)
			c.run("MULTI -> +OK\n INCR {a}n -> +QUEUED\n" + eval + "+QUEUED\n INCR {a}n -> +QUEUED\n EXEC -> [:5 -...")
			c.run(`
				GET {a}n         -> "7"
				LLEN {a}list     -> :4
				DEL {a}n {a}list -> :2`)
		}
	})
}

func TestFailedScriptKeepsEachKindOfWrite(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		const failAfter = "EVAL redis.call(unpack(ARGV))error() 1 k "
		n.dial(StandalonePort).run(failAfter + `SET k 1 -> -ERR ...
			GET k -> "1"
			` + failAfter + `EXPIRE k 9 -> -ERR ...
			TTL k -> :9
			` + failAfter + `DEL k -> -ERR ...
			GET k -> nil`)
	})
}

// Redis would have continued these scripts, so their first write alone must not commit.
func TestUnsupportedScriptWritesNothing(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		for _, failure := range []string{
			"redis.call('info')",
			"return(redis.pcall('info'))",
			"error(redis.pcall('info').err..redis.call('incr',KEYS[1]))",
			"error(select(2,pcall(redis.call,'info')))",
			"os.clock()",
			"redis.pcall('get','other')error('x')",
			"redis.pcall('setrange',KEYS[1],5e8,'x')return{err='LOW'}",
		} {
			eval := "EVAL redis.call('incr',KEYS[1])" + failure + " 1 k -> "
			n.dial(StandalonePort).run(eval + `-UNSUPPORTED ...
				MULTI  -> +OK
				INCR k -> +QUEUED
				` + eval + `+QUEUED
				EXEC   -> -UNSUPPORTED ...
				GET k  -> nil`)
		}
	})
}

func TestScriptWithoutWorkerFailsItsTransaction(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.server.workers = sandbox.NewPool(0, time.Second)
		n.dial(StandalonePort).run(`
			EVAL return 0      -> -TRYAGAIN the script has not finished in time...
			EVAL_RO return 1 k -> -TRYAGAIN the script has not finished in time...
			MULTI              -> +OK
			SET k 1            -> +QUEUED
			EVAL return 1 k    -> +QUEUED
			EXEC               -> -TRYAGAIN the script has not finished in time...
			GET k              -> nil`)
	})
}

func TestScriptsWithoutKeysShareTimeoutOfTransaction(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.server.workers = sandbox.NewPool(0, time.Second)
		n.latency.Store(int64(timeout / 4))
		c := n.dial(StandalonePort)
		for first, script := range map[string]string{"INCR k": "SCRIPT LOAD return", "PING": "EVAL return 0"} {
			c.run("MULTI -> +OK\n" + first + " -> +QUEUED\n" + strings.Repeat(script+" -> +QUEUED\n", 10))
			began := time.Now()
			got := c.do("EXEC").Items
			if took := time.Since(began); took > timeout {
				t.Errorf("%s: EXEC took %v, want at most %v", first, took, timeout)
			}
			if got[0].Code() != "" {
				t.Errorf("%s: got %v, want a success", first, got[0])
			}
			for _, i := range []int{1, 10} {
				if got[i].Code() != "ERR" {
					t.Errorf("%s: got %v for script %d, want ERR, which clients do not retry", first, got[i], i)
				}
			}
		}

		c.run(`GET k -> "1"`)
	})
}

func TestScriptsWithoutMemory(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.server.limits.LacksScriptMemory = true
		for _, command := range []string{"EVAL return 0", "EVAL return 1 k", "SCRIPT LOAD return"} {
			n.dial(StandalonePort).run(command + " -> -" + errNoScriptMemory.Error())
		}
	})
}

func TestScriptLimits(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		c := n.dial(StandalonePort).run(`
			EVAL return(('x'):rep(1e5)) 0   -> -UNSUPPORTED a script without keys may return at most 64 KiB...
			EVAL return(('x'):rep(1e5)) 1 k -> "xxx...`)
		c.run("EVAL_RO return 4097" + strings.Repeat(" k", 4097) + " -> -" + errTooManyKeys.Error())
		c.run("SCRIPT LOAD " + strings.Repeat("-", maxScriptBytes+1) + " -> -" + errScriptTooLarge.Error())
		cache := &n.server.scripts
		used := cache.add([]byte("used"))
		unused := cache.add([]byte("unused"))
		for i := range 2*maxCachedBytes/maxScriptBytes + 2 {
			cache.add(append(make([]byte, maxScriptBytes-1), byte(i)))
			cache.get(used)
		}
		c.run("SCRIPT EXISTS " + used + " " + unused + " -> [:1 :0]")
	})
}

func TestScriptPermissions(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(_ *testing.T, n *testNode) {
		n.dial(StandalonePort).run("EVAL return 0 -> -NOAUTH ...\n SCRIPT LOAD return -> -NOAUTH ...")
		n.dialWith(n.newToken(access.Read|access.Write, "{a}/")).run(`
			EVAL return 2 {a}/1 {a}secret             -> -NOPERM ...
			EVAL redis.call('get','{a}secret') 1 {a}/1 -> -UNSUPPORTED Script attempted to access the undeclared key...
			SCRIPT FLUSH                              -> -NOPERM ...`)
		reader := n.dialWith(n.newToken(access.Read, ""))
		reader.Send("EVAL", "#!lua flags=no-writes\nredis.call('del', 'k')", "1", "k")
		reader.want("-ERR Write commands are not allowed from read-only scripts...")
	})
}

func TestOtherNodesCannotDelayOrForgeScripts(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.server.callNode = func(ctx context.Context, _ partition.NodeID, _ string, _ time.Duration) []byte {
			<-ctx.Done()
			return []byte("return 1")
		}
		took := n.dial(StandalonePort).pipeline(strings.Repeat("EVALSHA "+strings.Repeat("a", digestLength)+" 1 k -> -NOSCRIPT ...\n", 20))
		if want := n.server.limits.Timeout / 3; took != want {
			t.Errorf("took %v of virtual time, want %v", took, want)
		}
	})
}

// wantNoScripts checks that each command for scripts gets an error, and leaves the cache empty.
func wantNoScripts(t *testing.T, n *testNode, c testConn, want string) {
	t.Helper()
	digest := interpreter.Digest([]byte("return"))
	for _, command := range []string{
		"EVAL return 0", "EVAL return 1 k", "EVAL_RO return 0", "EVALSHA " + digest + " 0", "EVALSHA_RO " + digest + " 0",
		"SCRIPT LOAD return", "SCRIPT EXISTS " + digest, "SCRIPT FLUSH",
	} {
		step := command + " -> -" + want + "\n"
		c.run(step + "MULTI -> +OK\n" + step + "EXEC -> -EXECABORT ...")
	}
	if _, ok := n.server.scripts.get(digest); ok {
		t.Error("a rejected script is in the cache")
	}
}

func TestScriptsNeedGrant(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(t *testing.T, n *testNode) {
		token, text := access.NewToken(access.TokenRandomness{200})
		token.Role = "viewer"
		n.changePolicy(access.CreateToken{Token: token})
		wantNoScripts(t, n, n.dialWith(text), "NOPERM ...")
		n.dialWith(n.newToken(access.Read, "a/")).run("EVAL return(1) 0 -> :1")
	})
}

func TestDisabledScripts(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.server.limits.DisableScripts = true
		wantNoScripts(t, n, n.dial(StandalonePort), errScriptsDisabled.Error())
	})
}

func TestScriptsCountForTheirRole(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(t *testing.T, n *testNode) {
		n.server.workers = sandbox.NewPool(2, time.Minute)
		busy := n.dialWith(n.newToken(access.Read, ""))
		role := n.server.requests.RBACPolicy().Tokens[0].Role
		other := n.dialWith(n.newToken(access.Read, ""))
		_, err := n.server.workers.Run(t.Context(), &sandbox.Script{Role: role, Reserve: func(int) error {
			busy.run("EVAL return 0 -> -TRYAGAIN ...\n EVAL_RO return 1 k -> -TRYAGAIN ...\n SCRIPT LOAD return -> -TRYAGAIN ...")
			other.run("EVAL return 0 -> nil\n EVAL_RO return 1 k -> nil")
			return nil
		}})
		noError(t, err)
	})
}

func TestScriptsContinueAfterProbes(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		probes := []string{
			"assert(not(pcall(redis.set_repl,redis.REPL_NONE)))",
			"assert(not(pcall(function()return(os)end)))",
			"assert(redis.acl_check_cmd('incr','k')==true)",
			"assert(not(pcall(redis.acl_check_cmd,'get','other')))",
		}
		for _, command := range []string{
			"'info','server'", "'cluster','info'", "'command','info','unlink'", "'wait',0,0", "'role'", "'module','list'",
			"'config','set','a','b'", "'object','encoding','k'", "'PUBLISH','c','m'", "'nosuch'", "'select','x'", "'select',-1",
		} {
			probes = append(probes, "assert(redis.pcall("+command+").err)", "assert(not(pcall(redis.call,"+command+")))")
		}

		c := n.dial(StandalonePort)
		for _, probe := range probes {
			script := "EVAL " + probe + "return(redis.call('incr',KEYS[1])) 1 k"
			c.run(script + " -> :1\n MULTI -> +OK\n" + script + " -> +QUEUED\n EXEC -> [:2]\n DEL k -> :1")
			c.run("EVAL " + probe + "return{err='LOCKED'} 1 k -> -LOCKED")
		}
		if got := n.unsupportedSeries(); got != nil {
			t.Errorf("got the series %q, want none", got)
		}
		c.run("EVAL os.clock() 0 -> -UNSUPPORTED ...\n EVAL redis.set_repl(0) 0 -> -UNSUPPORTED ...")
	})
}

func TestScriptSelectsItsOwnDatabase(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		const lock = "EVAL redis.pcall('select',ARGV[1])return(redis.call('setnx',KEYS[1],1)) 1 b "
		n.dial(StandalonePort).run(lock + `0 -> :1
			SELECT 3 -> +OK
			EVAL return(redis.call('select',3)) 0 -> +OK
			` + lock + `0 -> -UNSUPPORTED Script attempted to access another database...
			` + lock + "3 -> :1")
		n.dial(ClusterPort).run(lock + "5 -> :0") // Redis Cluster rejects this SELECT too
	})
}
