package redis

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

// The table of docs/use/redis.md names each command, and no others. The script with the replies uses each too.
func TestEachCommandIsDocumentedAndTested(t *testing.T) {
	t.Parallel()
	document, err := os.ReadFile("../../../../" + docsPage)
	noError(t, err)
	script, err := os.ReadFile("../../../testdata/redis_commands.txt")
	noError(t, err)
	_, rows, _ := strings.Cut(string(document), "\n| command | |")
	rows, _, _ = strings.Cut(rows, "\n\n")
	commands := newCommandTable()
	documented := map[string]bool{}
	for _, row := range strings.Split(rows, "\n")[2:] {
		for i, quoted := range strings.Split(strings.Split(row, "|")[1], "`") {
			name := strings.ToLower(strings.ReplaceAll(quoted, " ", "|"))
			if i%2 == 1 {
				documented[name] = true
				if commands[name] == nil {
					t.Errorf("%s has %s, which is no command", docsPage, quoted)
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
