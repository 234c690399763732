package redis

import (
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

// The arity rejects an extra argument only if it is fixed. Each other command must do so itself, or take a list.
func TestNoCommandIgnoresArguments(t *testing.T) {
	t.Parallel()
	takesList := strings.Fields(`mget exists touch del unlink watch hmget hdel lpush rpush lpushx rpushx info config|get
		command|info command|docs command|getkeys eval evalsha eval_ro evalsha_ro script|exists
		quit`) // QUIT takes anything, as in Redis
	valid := map[string]string{
		"set": "k v", "mset": "k v", "msetnx": "k v", "getex": "k", "expire": "k 1", "pexpire": "k 1", "expireat": "k 1", "pexpireat": "k 1",
		"hset": "h f v", "hmset": "h f v", "hscan": "h 0", "hrandfield": "h 1", "lpos": "l v", "lpop": "l 1", "rpop": "l 1",
		"copy": "k k2", "scan": "0", "hello": "2", "auth": "user password", "ping": "a", "memory|usage": "k",
		"client|list": "", "flushdb": "", "flushall": "", "command": "", "script|flush": "", "function|flush": "", "lcs": "k k",
	}
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		c := n.dial(PlainPort)
		for name, cmd := range n.server.commands {
			if cmd.arity > 0 || slices.Contains(takesList, name) || (cmd.run == nil && cmd.plan == nil) {
				continue
			}
			text, ok := valid[name]
			if !ok {
				t.Errorf("%s: add valid arguments to this test", name)
			}
			args := append(strings.Split(name, "|"), strings.Fields(text)...)
			c.do("hset", "h", "f", "v") // as in Redis, HSCAN reads its options only if the key exists
			without := c.do(args...)
			with := c.do(append(args, "junk")...)
			if with.Code() == "" || with.Text == without.Text {
				t.Errorf("%q: got %v, and %v with one more argument, want an error about that", args, without, with)
			}
		}
		c.run("CLIENT LIST TYPE junk -> -ERR Unknown client type 'junk'")
	})
}
