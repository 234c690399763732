package main

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// completionScripts make a shell run `holdfast complete` with the current line in COMP_LINE. bash
// sets that variable itself, and so does zsh with bashcompinit.
var completionScripts = map[string]string{
	"bash": "complete -o default -C 'holdfast complete --' holdfast\n",
	"zsh":  "autoload -U +X bashcompinit && bashcompinit\ncomplete -o default -C 'holdfast complete --' holdfast\n",
	"fish": "complete -c holdfast -a '(COMP_LINE=(commandline -cp | string collect) holdfast complete)'\n",
}

type completionCommand struct {
	Shell string `arg:"" enum:"bash,zsh,fish" help:"The shell. To use the script now: source <(holdfast completion bash)."`
}

// Run prints the script.
func (c *completionCommand) Run(t *terminal) error {
	_, err := fmt.Fprint(t.out, completionScripts[c.Shell])
	return err
}

type completeCommand struct {
	Words []string `arg:"" optional:"" help:"Arguments that the shell adds. They are ignored."`
}

// Run prints one completion on each line.
func (c *completeCommand) Run(t *terminal) error {
	for _, word := range completions(allCommands(), os.Getenv("COMP_LINE")) {
		fmt.Fprintln(t.out, word)
	}
	return nil
}

// completions returns the commands and flags that complete the last word of a command line.
func completions(app *kong.Node, line string) (out []string) {
	words := strings.Fields(line)
	if strings.HasSuffix(line, " ") || len(words) == 0 {
		words = append(words, "")
	}
	prefix, command := words[len(words)-1], app
	for _, word := range words[min(1, len(words)-1) : len(words)-1] {
		if i := slices.IndexFunc(command.Children, func(n *kong.Node) bool { return n.Name == word }); i >= 0 {
			command = command.Children[i]
		}
	}
	for _, child := range command.Children {
		if !child.Hidden {
			out = append(out, child.Name)
		}
	}
	if strings.HasPrefix(prefix, "-") {
		for _, flags := range command.AllFlags(true) {
			for _, flag := range flags {
				out = append(out, "--"+flag.Name)
			}
		}
	}
	return slices.DeleteFunc(out, func(word string) bool { return !strings.HasPrefix(word, prefix) })
}
