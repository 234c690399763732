package redis

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

// The table of commandsPage names each command, and no others. The script with the replies uses each too.
func TestEachCommandIsDocumentedAndTested(t *testing.T) {
	t.Parallel()
	document, err := os.ReadFile("../../../../" + commandsPage)
	noError(t, err)
	script, err := os.ReadFile("../../../testdata/redis_commands.txt")
	noError(t, err)

	_, rows, _ := strings.Cut(string(document), "\n| command | remarks |")
	rows, _, _ = strings.Cut(rows, "\n\n")
	commands := newCommandTable()
	documented := map[string]bool{}
	for _, row := range strings.Split(rows, "\n")[2:] {
		for i, quoted := range strings.Split(strings.Split(row, "|")[1], "`") {
			name := strings.ToLower(strings.ReplaceAll(quoted, " ", "|"))
			if i%2 == 1 {
				documented[name] = true
				if commands[name] == nil {
					t.Errorf("%s has %s, which is no command", commandsPage, quoted)
				}
			}
		}
	}

	for name, cmd := range commands {
		isTested := strings.Contains(string(script), "\n"+strings.ToUpper(strings.ReplaceAll(name, "|", " "))+" ")
		if (cmd.run != nil || cmd.subcommands == nil) && (!documented[name] || !isTested) {
			t.Errorf("%s: documented %v, tested %v", name, documented[name], isTested)
		}
	}
}

func TestCommandsWithAnyNumberOfArguments(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		c := n.dial(StandalonePort)
		for name := range n.server.commands {
			for count := 0; count < 6 && name != "quit"; count++ {
				for _, word := range []string{"", "1", "-9223372036854775808", "9223372036854775807"} {
					args := append(strings.Split(name, "|"), slices.Repeat([]string{word}, count)...)
					for _, command := range [][]string{args, {"RESET"}, {"MULTI"}, args, {"EXEC"}, {"RESET"}} {
						c.do(command...)
					}
				}
			}
		}
	})
}

// The arity rejects an extra argument only if it is fixed. Each other command must do so itself, or take a list.
func TestNoCommandIgnoresArguments(t *testing.T) {
	t.Parallel()
	takesList := strings.Fields(`mget exists touch del unlink watch hmget hdel lpush rpush lpushx rpushx info
		sadd srem smismember sunion sinter sdiff sunionstore sinterstore sdiffstore zrem zmscore config|get
		command|info command|docs command|getkeys eval evalsha eval_ro evalsha_ro script|exists
		quit`) // QUIT takes anything, as in Redis

	for cmd, examples := range examples(t) {
		if cmd.arity > 0 || slices.Contains(takesList, cmd.name) {
			continue
		}

		for _, words := range validExamples(examples) {
			longer := append(slices.Clone(words), "junk")
			for tr := range trials(t, [][]string{longer}) {
				// As in Redis, a scan reads its options only if the key exists.
				if !tr.values[0].exists || tr.text != strings.Join(longer, " ") {
					continue
				}
				if reply, _ := tr.run(); !reply.IsError() {
					t.Errorf("%s succeeds; reject the last argument, or add the command to takesList", tr.text)
					break
				}
			}
		}
	}

	// The commands without keys have no examples.
	valid := map[string]string{
		"scan": "0", "hello": "2", "auth": "user password", "ping": "a",
		"client|list": "", "flushdb": "", "flushall": "", "command": "", "script|flush": "", "function|flush": "",
	}
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		c := n.dial(StandalonePort)
		for name, cmd := range n.server.commands {
			if cmd.arity > 0 || slices.Contains(takesList, name) || cmd.run == nil {
				continue
			}
			text, ok := valid[name]
			if !ok {
				t.Errorf("%s: add valid arguments to this test", name)
			}

			args := append(strings.Split(name, "|"), strings.Fields(text)...)
			without := c.do(args...)
			with := c.do(append(args, "junk")...)
			if with.Code() == "" || with.Text == without.Text {
				t.Errorf("%q: got %v, and %v with one more argument, want an error about that", args, without, with)
			}
		}
		c.run("CLIENT LIST TYPE junk -> -ERR Unknown client type 'junk'")
	})
}
