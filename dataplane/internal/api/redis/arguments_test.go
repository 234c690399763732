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
	takesList := strings.Fields(`mget exists touch del unlink watch hmget hdel lpush rpush lpushx rpushx info
		sadd srem smismember sunion sinter sdiff sunionstore sinterstore sdiffstore zrem zmscore config|get
		command|info command|docs command|getkeys eval evalsha eval_ro evalsha_ro script|exists
		quit`) // QUIT takes anything, as in Redis
	valid := map[string]string{
		"set": "k v", "mset": "k v", "msetnx": "k v", "getex": "k", "expire": "k 1", "pexpire": "k 1", "expireat": "k 1", "pexpireat": "k 1",
		"hset": "h f v", "hmset": "h f v", "hscan": "h 0", "hrandfield": "h 1", "lpos": "l v", "lpop": "l 1", "rpop": "l 1",
		"lmpop": "1 l left", "hgetdel": "h fields 1 f", "hgetex": "h fields 1 f", "hsetex": "h fields 1 f v", "sort": "l", "sort_ro": "l",
		"sscan": "s 0", "spop": "s 0", "srandmember": "s 1", "sintercard": "1 s", "zadd": "z 1 m", "zscan": "z 0", "zrandmember": "z 1",
		"zrank": "z m", "zrevrank": "z m", "zpopmin": "z 0", "zpopmax": "z 0", "zmpop": "1 z min", "zrange": "z 0 1", "zrevrange": "z 0 1",
		"zrangebyscore": "z 0 1", "zrevrangebyscore": "z 0 1", "zrangebylex": "z - +", "zrevrangebylex": "z - +", "zrangestore": "{z}d z 0 1",
		"zunion": "1 z", "zinter": "1 z", "zdiff": "1 z", "zintercard": "1 z", "zunionstore": "{z}d 1 z", "zinterstore": "{z}d 1 z", "zdiffstore": "{z}d 1 z",
		"copy": "k k2", "scan": "0", "hello": "2", "auth": "user password", "ping": "a", "memory|usage": "k",
		"client|list": "", "flushdb": "", "flushall": "", "command": "", "script|flush": "", "function|flush": "", "lcs": "k k", "msetex": "1 k v",
	}
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		c := n.dial(StandalonePort)
		for name, cmd := range n.server.commands {
			if cmd.arity > 0 || slices.Contains(takesList, name) || (cmd.run == nil && cmd.plan == nil) {
				continue
			}
			text, ok := valid[name]
			if !ok {
				t.Errorf("%s: add valid arguments to this test", name)
			}
			args := append(strings.Split(name, "|"), strings.Fields(text)...)
			c.run("HSET h f v -> ...\n SADD s m -> ...\n ZADD z 1 m -> ...") // as in Redis, a scan reads its options only if the key exists
			without := c.do(args...)
			with := c.do(append(args, "junk")...)
			if with.Code() == "" || with.Text == without.Text {
				t.Errorf("%q: got %v, and %v with one more argument, want an error about that", args, without, with)
			}
		}
		c.run("CLIENT LIST TYPE junk -> -ERR Unknown client type 'junk'")
	})
}
