package main

import (
	"embed"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

type helpCommand struct {
	Command []string `arg:"" optional:"" help:"Name of the command."`
}

// Run prints the same text as the command with --help.
func (c *helpCommand) Run(t *terminal) error {
	if err := checkOldName(c.Command); err != nil {
		return usageError(err)
	}
	_, err := newParser(&commandLine{}, t.out, t.err).Parse(append(c.Command, "--help"))
	return usageError(err)
}

// printHelp prints the help of the selected command, or the overview if there is none.
func printHelp(o kong.HelpOptions, ctx *kong.Context) error {
	if ctx.Selected() == nil {
		return printOverview(ctx.Stdout, ctx.Model.Help)
	}
	return kong.DefaultHelpPrinter(o, ctx)
}

// describeValue returns the help text of a flag or an argument, with its default, its limit and its
// environment variable.
func describeValue(v *kong.Value) string {
	text := []string{v.Help}
	if d := defaultText(v); d != "" {
		text = append(text, "Default: "+d+".")
	}
	if l := limitText(v); l != "" {
		text = append(text, "Limit: "+l+".")
	}
	if v.Flag != nil && len(v.Flag.Envs) > 0 {
		text = append(text, "($"+strings.Join(v.Flag.Envs, ", $")+")")
	}
	return strings.Join(text, " ")
}

// defaultText returns the default of a flag. The struct tag "computed" describes a default that
// depends on other settings or that the server chooses.
func defaultText(v *kong.Value) string {
	if v.HasDefault {
		return v.Default
	}
	return v.Tag.Get("computed")
}

// limitText describes the values that a flag accepts, according to its "enum" or "limit" struct tag.
func limitText(v *kong.Value) string {
	if v.Enum != "" {
		return strings.ReplaceAll(v.Enum, ",", ", ")
	}
	return v.Tag.Get("limit")
}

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
		for _, flags := range command.AllFlags(true) {
			for _, flag := range flags {
				out = append(out, "--"+flag.Name)
			}
		}
	}
	return slices.DeleteFunc(out, func(word string) bool { return !strings.HasPrefix(word, prefix) })
}
