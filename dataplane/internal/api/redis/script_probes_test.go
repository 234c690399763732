package redis

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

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
