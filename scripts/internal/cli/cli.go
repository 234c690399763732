// Package cli is the main function of the tools under scripts. It parses flags, cancels
// the tool's context on SIGINT and SIGTERM, and turns errors into exit codes.
package cli

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/alecthomas/kong"
)

// Inconclusive is the error of a run that proves nothing about the cluster, for example
// because too few faults happened. The tool exits with code 2.
type Inconclusive struct{ error }

// Inconclusively marks an error as Inconclusive; nil stays nil.
func Inconclusively(err error) error {
	if err == nil {
		return nil
	}
	return Inconclusive{err}
}

// Unwrap returns the reason.
func (e Inconclusive) Unwrap() error { return e.error }

// ExitCode returns 2.
func (e Inconclusive) ExitCode() int { return 2 }

// Main runs a tool and exits if it fails. tool points to a struct with kong's
// tags. It, or each of its commands, has a method Run(context.Context) error.
func Main(description string, tool any) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	parser := kong.Must(tool, kong.Description(description), kong.BindTo(ctx, (*context.Context)(nil)), kong.WithHyphenPrefixedParameters(true))
	command, err := parser.Parse(twoDashes(os.Args[1:]))
	parser.FatalIfErrorf(err)
	parser.FatalIfErrorf(command.Run())
}

// InDirectory calls run with a directory for its files: dir, or a new temporary one if dir
// is empty. It removes a temporary directory if run succeeds, unless keep is set.
func InDirectory(dir string, keep bool, run func(dir string) error) error {
	temporary := dir == ""
	if temporary {
		var err error
		if dir, err = os.MkdirTemp("", "holdfast-"); err != nil {
			return err
		}
	} else if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	err := run(dir)
	if err == nil && temporary && !keep {
		return os.RemoveAll(dir)
	}
	fmt.Printf("Data and logs are in %s\n", dir)
	return err
}

// twoDashes turns -flag into --flag: Go's flag package, which other tools here use,
// accepts both.
func twoDashes(args []string) []string {
	out := make([]string, len(args))
	for i, arg := range args {
		if len(arg) > 2 && arg[0] == '-' && arg[1] != '-' && !strings.ContainsAny(arg[:2], "0123456789") {
			arg = "-" + arg
		}
		out[i] = arg
	}
	return out
}
