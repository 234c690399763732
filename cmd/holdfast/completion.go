package main

import (
	"embed"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// completionScripts make a shell run `holdfast complete` with the current line in COMP_LINE, as bash does natively.
// The deb and rpm packages install the same files.
//
//go:embed completion
var completionScripts embed.FS

type completionCommand struct {
	Shell string `arg:"" enum:"bash,zsh,fish" help:"The shell. To use the script now: source <(holdfast completion bash)."`
}

// Run prints the script.
func (c *completionCommand) Run(t *terminal) error {
	script, err := completionScripts.ReadFile("completion/holdfast." + c.Shell)
	if err != nil {
		return err
	}
	_, err = t.out.Write(script)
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
	last := len(words) - 1
	prefix := words[last]

	// Follow the subcommands between the program's name and the word that is being completed.
	command := app
	for _, word := range words[min(1, last):last] {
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
		const skipHidden = true
		for _, flags := range command.AllFlags(skipHidden) {
			for _, flag := range flags {
				out = append(out, "--"+flag.Name)
			}
		}
	}
	return slices.DeleteFunc(out, func(word string) bool { return !strings.HasPrefix(word, prefix) })
}
