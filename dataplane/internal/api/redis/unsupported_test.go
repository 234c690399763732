package redis

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/sandbox"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// unsupportedSeries returns the labels and the value of each series of the metric.
func (n *testNode) unsupportedSeries() (series []string) {
	families, err := n.metrics.Gather()
	noError(n.t, err)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			labels := m.GetLabel()
			if f.GetName() == "holdfast_redis_unsupported_commands_total" {
				series = append(series, fmt.Sprintf("%s %s %v", labels[0].GetValue(), labels[1].GetValue(), m.GetCounter().GetValue()))
			}
		}
	}
	return series
}

// Each command runs alone, in a transaction, in a script that catches its error, and in both.
func TestUnsupportedCommandAbortsEverything(t *testing.T) {
	t.Parallel()
	for command, labels := range map[string]string{
		"RPUSH {a}list x": "rpush limit",
		"HSET {a}new f " + strings.Repeat("\x01", largeSize-9):    "hset limit",
		"HSET {a}malformed f 1":                                   "hset limit",
		"HRANDFIELD {a}new -20000":                                "hrandfield limit",
		"APPEND {a}text " + strings.Repeat("x", largeSize):        "append limit",
		"SETRANGE {a}new 9000000 x":                               "setrange limit",
		"SET {a}new 1 EX 2147483647":                              "set limit",
		"EXPIRE {a}text 2147483647":                               "expire limit",
		"GETEX {a}text EX 2147483647":                             "getex limit",
		"SORT {a}list BY w*":                                      "sort undeclared-key",
		"HSETEX {a}new EX 9 FIELDS 1 f v":                         "hsetex command",
		"DELEX {a}text IFDEQ 0123456789abcdef":                    "delex command",
		"SET {a}new 1 IFDNE 0123456789abcdef":                     "set command",
		"HEXPIRE {a}new 9 FIELDS 1 f":                             "hexpire command",
		"DIGEST {a}text":                                          "digest command",
		"PFADD {a}new 1":                                          "pfadd command",
		"SWAPDB 0 1":                                              "swapdb command",
		"CLIENT TRACKING on":                                      "client|tracking command",
		"JSON.SET {a}new $ 1":                                     "other command",
		"EVAL while(1)do(type)(1)end 1 {a}new":                    "eval limit",
		"EVAL while(1)do(type)(1)end 0":                           "eval limit",
		"EVAL t=nil" + strings.Repeat("-", maxScriptBytes) + " 0": "eval limit",
		"EVAL redis.pcall('incr','b') 0":                          "incr undeclared-key",
		"EVAL pcall(redis.call,'incr','b') 1 {a}new":              "incr undeclared-key",
		"EVAL redis.pcall('keys','*') 1 {a}new":                   "keys nested",
		"EVAL redis.call('lastsave') 1 {a}new":                    "other command",
		"EVAL redis.call('info') 1 {a}new":                        "info nested",
		"EVAL redis.call('publish','c','m') 1 {a}new":             "publish command",
		"EVAL redis.pcall('randomkey') 1 {a}new":                  "randomkey nested",
		"EVAL redis.pcall('select',1) 1 {a}new":                   "select database",
		"RESTORE {a}new 0 x":                                      "restore command",
	} {
		t.Run(labels, func(t *testing.T) {
			t.Parallel()
			withNode(t, request.Options{Limits: request.Limits{MaxValueBytes: largeSize}}, func(t *testing.T, n *testNode) {
				if labels == "eval limit" {
					n.server.workers = sandbox.NewPool(1, 20*time.Millisecond)
				}
				n.putJSON("{a}malformed", entry.HashFormat, "1")
				n.putJSON("{a}list", entry.ListFormat, `["`+strings.Repeat("x", largeSize-4)+`"]`)
				c := n.dial(StandalonePort).run("SET {a}text x -> +OK")

				forms := []string{command}
				if !strings.HasPrefix(command, "EVAL") {
					forms = append(forms, "EVAL redis.call('incr',KEYS[1])redis.pcall(unpack(ARGV)) 5 {a}1 {a}list {a}new {a}text {a}malformed "+command)
				}
				isUnknownToRedis := slices.Contains([]string{"DIGEST", "HEXPIRE", "JSON.SET"}, strings.Fields(command)[0])
				for _, form := range forms {
					if form == command && isUnknownToRedis {
						c.run(form + " -> -ERR unknown command ...")
					} else {
						c.run(form + " -> -UNSUPPORTED ...")
					}
					c.pipeline("MULTI -> +OK\n INCR {a}1 -> +QUEUED\n" + form + " -> ...\n INCR {a}2 -> +QUEUED\n EXEC -> -...")
					c.run("EXISTS {a}1 {a}2 {a}new -> :0")
				}

				if got, want := n.unsupportedSeries(), fmt.Sprint(labels, " ", 2*len(forms)); !slices.Equal(got, []string{want}) {
					t.Errorf("got the series %q, want %q", got, want)
				}
			})
		})
	}
}

// Lettuce, Jedis, Redisson and phpredis recognize an unknown command only if the error begins with ERR.
func TestLibrariesCanFallBackFromNewerCommands(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.dial(StandalonePort).run(`
			HPTTL h FIELDS 1 f -> -ERR unknown command 'HPTTL': Holdfast has no expiry of hash fields; see ` + docsPage + ` (UNSUPPORTED)
			xdelex s IDS 1 0-1 -> -ERR unknown command 'xdelex': Holdfast has no streams...
			INCREX n           -> -ERR unknown command 'INCREX'...
			BF.ADD filter a    -> -ERR unknown command 'BF.ADD'...
			XDEL s 0-1         -> -UNSUPPORTED unknown command 'XDEL'...
			SCRIPT KILL        -> -UNSUPPORTED unknown command 'SCRIPT KILL'...
			LOLWUT             -> -UNSUPPORTED unknown command 'LOLWUT'...`)
	})
}

func TestErrorOfRedisFailsOnlyItsCommand(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		c := n.dial(StandalonePort).run("SET {a}text x -> +OK")
		for _, command := range []string{"LPOP {a}text", "INCR {a}text", "SET {a}text 1 EX 0", "SETRANGE {a}text 536870912 x", "EVAL error() 0"} {
			c.run("MULTI -> +OK\n INCR {a}1 -> +QUEUED\n" + command + " -> +QUEUED\n EXEC -> [:1 -...")
			c.run("EVAL redis.call('incr',KEYS[1])redis.pcall(unpack(ARGV)) 2 {a}1 {a}text " + command + " -> nil")
			c.run(`GETDEL {a}1 -> "2"`)
		}
		for _, probe := range []string{"CLIENT MAINT_NOTIFICATIONS on", "CLIENT CAPA redirect", "CONFIG SET a b", "SENTINEL MASTERS", "SLOWLOG LEN"} {
			c.run(probe + " -> -ERR unknown command ...")
		}
		if got := n.unsupportedSeries(); got != nil {
			t.Errorf("got the series %q, want none", got)
		}
	})
}

func TestUnsupportedCommandsAreReported(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(t *testing.T, n *testNode) {
		c := n.dialWith(n.newToken(access.Read, ""))
		for i := range 400 {
			c.run(fmt.Sprint("secret", i, " -> -ERR unknown command ..."))
		}
		c.run("SELECT 16 -> -UNSUPPORTED ...\n GET a -> -UNSUPPORTED ...")
		if got, want := n.unsupportedSeries(), []string{"get database 1", "other command 400", "select database 1"}; !slices.Equal(got, want) {
			t.Errorf("got the series %q, want %q", got, want)
		}

		recent := n.server.requests.Metrics.Unsupported
		reported := recent()
		if len(reported) != 3 {
			t.Fatalf("got %+v, want three commands", reported)
		}
		if reported[0].Count != 400 {
			t.Errorf("got the count %d for the first command, want 400", reported[0].Count)
		}
		if reported[0].Role == "" {
			t.Error("got no role for the first command, want one")
		}

		for name := range strings.FieldsSeq(missingFeatures["pub/sub"] + " " + missingFeatures["geospatial indexes"] + " " + missingFeatures["streams"]) {
			c.run(name + " -> -...")
		}
		if got := recent(); len(got) != status.MaxUnsupported || got[len(got)-1].Command != "xtrim" {
			t.Errorf("got %+v, want the last %d commands", got, status.MaxUnsupported)
		}

		<-time.After(status.UnsupportedLifetime)
		if got := recent(); got != nil {
			t.Errorf("got %+v after a pause, want none", got)
		}
	})
}

func TestUnknownScriptAbortsTransaction(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		for _, keys := range []string{" 0", " 1 k"} {
			n.dial(StandalonePort).run(`
				MULTI  -> +OK
				INCR k -> +QUEUED
				EVALSHA ` + strings.Repeat("a", digestLength) + keys + ` -> +QUEUED
				EXEC   -> -` + errNoScript.Error() + `
				GET k  -> nil`)
		}
	})
}

func TestRejectedScriptsAreNotCached(t *testing.T) {
	t.Parallel()
	withNode(t, authorized, func(_ *testing.T, n *testNode) {
		c := n.dialWith(n.newToken(access.Read, ""))
		for _, command := range []string{"EVAL_RO return -1", "EVAL_RO return 2 k", "EVAL_RO #!other 0", "EVAL return 1 k"} {
			digest := interpreter.Digest([]byte(strings.Fields(command)[1]))
			c.run(command + " -> -...\n SCRIPT EXISTS " + digest + " -> [:0]")
		}
	})
}

func TestLongClientNameIsUnsupported(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.dial(StandalonePort).run("CLIENT SETNAME " + strings.Repeat("x", maxNameBytes+1) + " -> -UNSUPPORTED ...")
	})
}
