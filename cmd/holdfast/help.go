package main

import (
	"fmt"
	"runtime"
	"strings"

	"github.com/alecthomas/kong"
)

type helpCommand struct {
	Command []string `arg:"" optional:"" help:"Name of the command."`
}

// Run prints the same text as the command with --help.
func (c *helpCommand) Run(t *terminal) error {
	_, err := newParser(&commandLine{}, t.out, t.err).Parse(append(c.Command, "--help"))
	return usageError(err)
}

// printHelp prints the help of a command, and the exit codes.
func printHelp(o kong.HelpOptions, ctx *kong.Context) error {
	if err := kong.DefaultHelpPrinter(o, ctx); err != nil {
		return err
	}
	_, err := fmt.Fprint(ctx.Stdout, "\n"+exitHelp())
	return err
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

// limitText returns which values a flag accepts, from the struct tags "limit" and "enum".
func limitText(v *kong.Value) string {
	if v.Enum != "" {
		return strings.ReplaceAll(v.Enum, ",", ", ")
	}
	return v.Tag.Get("limit")
}

type versionCommand struct {
	outputFlags
}

// Run prints the version.
func (c *versionCommand) Run(t *terminal) error {
	return c.printResult(t, map[string]string{"version": version, "go": runtime.Version(), "os": runtime.GOOS, "arch": runtime.GOARCH}, versionText())
}

func versionText() string {
	return fmt.Sprintf("holdfast %s, built with %s for %s/%s", version, runtime.Version(), runtime.GOOS, runtime.GOARCH)
}
