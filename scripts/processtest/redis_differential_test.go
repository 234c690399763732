package processtest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

const pipelinesPerSeed = 20

// Valkey and Holdfast get the same random pipelines. Their replies must be equal, except for the known differences.
// Commands run alone, in MULTI, after WATCH and in scripts, in RESP2 and RESP3, and the test also compares the keys,
// values and TTLs that they leave. It has one client, one node and no faults.
func TestRepliesEqualThoseOfValkey(t *testing.T) {
	t.Parallel()
	plainOnly(t)
	valkey := startValkey(t)
	node := startComparedNode(t)

	seed := uint64(0)
	commands := uint64(30_000)
	if isNightly() {
		seed = rand.Uint64N(1 << 32)
		commands = 1_000_000
	}
	seed = numberFromEnvironment(t, "VALKEY_SEED", seed)
	commands = numberFromEnvironment(t, "VALKEY_COMMANDS", commands)

	counts := &tally{sent: map[string]int{}, useful: map[string]int{}, tolerated: map[string]int{}}
	for ; counts.commands < int(commands); seed++ {
		sent := counts.commands
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { newComparison(t, node, valkey, counts).runSeed(seed) })
		if t.Failed() || counts.commands == sent { // -run can exclude the seed
			t.Fatalf("seed %d has not passed; VALKEY_SEED=%[1]d begins with it", seed)
		}
	}

	t.Logf("%d commands; %d ran in MULTI, and %d in scripts; tolerated: %v", counts.commands, counts.inMulti, counts.inScripts, counts.tolerated)
	counts.checkCoverage(t, dialCompared(t, node).ask("COMMAND"))
}

func numberFromEnvironment(t *testing.T, name string, otherwise uint64) uint64 {
	t.Helper()
	if os.Getenv(name) == "" {
		return otherwise
	}
	n, err := strconv.ParseUint(os.Getenv(name), 10, 64)
	must(t, err)
	return n
}

// tally counts the random commands of a run.
type tally struct {
	commands, inMulti, inScripts int
	sent, useful                 map[string]int // by command
	tolerated                    map[string]int // by difference
}

// add counts the reply of a command. A useful one is no error, and shows that the command has found or done something.
func (c *tally) add(s step, r redistest.Reply) {
	if strings.HasSuffix(s.command[0], "SCAN") && len(r.Items) == 2 {
		r = r.Items[1]
	}
	isUseful := r.Code() == "" && (len(r.Items) > 0 || r.Text != "") && (r.Type != ':' || r.Int() > 0)
	for _, name := range slices.Compact([]string{nameOf(s.args), nameOf(s.command)}) {
		c.sent[name]++
		if isUseful {
			c.useful[name]++
		}
	}
	if s.isInScript() {
		c.inScripts++
	}
}

// checkCoverage checks that each command in a reply of COMMAND has had useful replies, or has a reason to be left out.
func (c *tally) checkCoverage(t *testing.T, table redistest.Reply) {
	t.Helper()
	var excused []string
	for _, group := range notGenerated {
		excused = append(excused, strings.Fields(group.names)...)
		t.Logf("not compared: %s, because %s", group.names, group.reason)
	}

	var names []string
	for _, command := range table.Items {
		subcommands := command.Items[9].Items
		if len(subcommands) == 0 || command.Items[1].Int() == -1 { // it runs without a subcommand
			names = append(names, command.Items[0].Text)
		}
		for _, sub := range subcommands {
			names = append(names, sub.Items[0].Text)
		}
	}

	for _, name := range names {
		sent := c.sent[name]
		switch useful := c.useful[name]; {
		case slices.Contains(excused, name):
		case sent == 0 && !isAMD64: // floats and scripts are left out
		case sent == 0:
			t.Errorf("%s was never sent: give it a form, or a reason in notGenerated", name)
		case useful*10 < sent:
			t.Errorf("%s: only %d of %d replies were neither errors nor empty, want a tenth", name, useful, sent)
		}
	}

	for _, name := range excused {
		if !slices.Contains(names, name) || c.sent[name] > 0 {
			t.Errorf("notGenerated has %s, which is generated, or is no command", name)
		}
	}
}

// comparison has a connection to each server.
type comparison struct {
	t            *testing.T
	node, valkey comparedConn
	counts       *tally
	began        time.Time

	keepsHashOrder bool            // Valkey keeps all hashes as listpacks
	hasExpired     bool            // a value has expired, and may not be deleted yet
	choices        redistest.Reply // the last reply with the role before
	chosen         redistest.Reply // Holdfast's last reply to SPOP
}

// newComparison empties both servers.
func newComparison(t *testing.T, node, valkey string, counts *tally) *comparison {
	c := &comparison{t: t, node: dialCompared(t, node), valkey: dialCompared(t, valkey), counts: counts, began: time.Now()}
	c.compare(append([]step{plain("FLUSHALL"), plain("SCRIPT", "FLUSH")}, loadScripts()...), false)
	return c
}

func (c *comparison) runSeed(seed uint64) {
	g := newRandomCommands(seed)
	c.keepsHashOrder = !g.isLarge
	longestInListpack := "64"
	if c.keepsHashOrder {
		longestInListpack = "100000"
	}
	c.valkey.ask("CONFIG", "SET", "hash-max-listpack-value", longestInListpack)
	for i := range pipelinesPerSeed {
		if i == pipelinesPerSeed-2 {
			c.expire(g.pick(keysByType["expiring"]...))
		}
		c.compare(g.pipeline(), true)
		if i%10 == 9 {
			c.compareState()
		}
	}
}

// expire lets a key expire at both servers.
func (c *comparison) expire(key string) {
	c.hasExpired = true
	c.compare([]step{plain("SELECT", "0"), plain("PEXPIRE", key, "1")}, false)
	waitUntil(c.t, time.Minute, "the key expires", func() error {
		if c.node.ask("EXISTS", key).Int()+c.valkey.ask("EXISTS", key).Int() > 0 {
			return errors.New("it exists")
		}
		return nil
	})
	c.t.Cleanup(func() { c.node.pipeline([]string{"SELECT", "0"}, []string{"SET", key, ""}) }) // DBSIZE must not count it for the next seed
}

// compareState compares the keys of all databases, with their types, values and expiries.
func (c *comparison) compareState() {
	readers := map[string][]string{
		"string": {"GET"}, "hash": {"HGETALL"}, "list": {"LRANGE", "0", "-1"}, "set": {"SMEMBERS"}, "zset": {"ZRANGE", "0", "-1", "WITHSCORES"},
	}
	for _, db := range databases {
		c.compare([]step{plain("SELECT", db), plain("KEYS", "*"), plain("DBSIZE")}, false)
		var steps []step
		for name, reader := range readers {
			keys := c.valkey.scan("*", "TYPE", name)
			if got := c.node.scan("*", "TYPE", name); !slices.Equal(got, keys) {
				c.t.Fatalf("SCAN with TYPE %s in database %s: got %q, want %q", name, db, got, keys)
			}
			for _, key := range keys {
				steps = append(steps, plain(slices.Insert(slices.Clone(reader), 1, key)...), plain("PTTL", key))
			}
		}
		c.compare(steps, false)
	}
}

// compare sends a pipeline to both servers. It ends the test at the first unknown difference, because their data may
// differ from then on.
func (c *comparison) compare(steps []step, isCounted bool) {
	c.t.Helper()
	var commands [][]string
	for _, s := range steps {
		commands = append(commands, s.args)
	}
	wanted := c.valkey.pipeline(commands...)

	var queued []step
	check := func(at int, s step, got, want redistest.Reply) {
		if isCounted {
			c.counts.add(s, want)
		}
		if c.accepts(s, got, want) {
			return
		}
		var log strings.Builder
		for i, earlier := range steps[:at+1] {
			fmt.Fprintf(&log, "%.200s: %.200s\n", fmt.Sprintf("%q", earlier.args), wanted[i])
		}
		c.t.Fatalf("%.300s:\n got %.500s\nwant %.500s\nValkey's replies to the pipeline:\n%s", fmt.Sprintf("%q", s.args), got, want, &log)
	}

	for i, got := range c.node.pipeline(commands...) {
		s := steps[i]
		want := wanted[i]
		switch {
		case want.String() == "+QUEUED" && got.String() == "+QUEUED":
			queued = append(queued, s)
		case s.args[0] == "EXEC" && len(queued) > 0 && len(got.Items) == len(queued) && len(want.Items) == len(queued):
			c.counts.add(s, want)
			c.counts.inMulti += len(queued)
			for n, q := range queued {
				check(i, q, got.Items[n], want.Items[n])
			}
		default:
			check(i, s, got, want)
		}
		if s.args[0] == "EXEC" || s.args[0] == "DISCARD" {
			queued = nil
		}
	}

	if isCounted {
		c.counts.commands += len(steps)
	}
}

var installValkey = sync.OnceValues(exec.Command("make", "-C", "../..", "bin/tools/valkey/installed").CombinedOutput)

// startValkey starts the pinned Valkey, and returns its address. One in PATH may have another version.
func startValkey(t *testing.T) string {
	t.Helper()
	needTools(t, "micromamba")
	if out, err := installValkey(); err != nil {
		t.Fatalf("install Valkey: %v\n%s", err, out)
	}
	path, err := filepath.Abs("../../bin/tools/valkey/bin/valkey-server")
	must(t, err)
	return startRedisBinary(t, path, "--locale-collate", "C").addr // SORT with ALPHA follows the locale
}

// startComparedNode starts a cluster of one node, and returns its Redis address.
func startComparedNode(t *testing.T) string {
	t.Helper()
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4, Redis: true, NodeFlags: []string{"--redis-timeout", "1m"}})
	return c.Nodes[0].RedisAddr
}

// comparedConn is a connection to one of the two servers. An error ends the test.
type comparedConn struct {
	*redistest.Conn
	t *testing.T
}

func dialCompared(t *testing.T, address string) comparedConn {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return comparedConn{redistest.NewConn(conn), t}
}

func (c comparedConn) ask(args ...string) redistest.Reply { return c.pipeline(args)[0] }

func (c comparedConn) pipeline(commands ...[]string) (replies []redistest.Reply) {
	for _, command := range commands {
		c.Send(command...)
	}
	for range commands {
		r, err := c.Receive()
		must(c.t, err)
		replies = append(replies, r)
	}
	return replies
}

// scan returns the keys of a whole SCAN, sorted and each once.
func (c comparedConn) scan(pattern string, options ...string) (keys []string) {
	for cursor := "0"; ; {
		r := c.ask(append([]string{"SCAN", cursor, "MATCH", pattern, "COUNT", "5"}, options...)...)
		if len(r.Items) != 2 {
			c.t.Fatalf("SCAN %s MATCH %q: got %s", cursor, pattern, r)
		}
		for _, key := range r.Items[1].Items {
			keys = append(keys, key.Text)
		}
		if cursor = r.Items[0].Text; cursor == "0" {
			slices.Sort(keys)
			return slices.Compact(keys)
		}
	}
}
