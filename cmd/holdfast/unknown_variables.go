package main

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/alecthomas/kong"
	"github.com/hbollon/go-edlib"
)

const variablePrefix = "HOLDFAST_"

// serviceVariable matches the variables that Kubernetes sets for a service whose name begins with "holdfast".
var serviceVariable = regexp.MustCompile(`^\w+_(SERVICE_HOST=|SERVICE_PORT\w*=|PORT_\d+_(TCP|UDP|SCTP)\w*=|PORT=\w+://)`)

// unknownVariables returns the names of the variables that look like ours, but that no command reads. It fails if one
// is a near miss of a variable of the server, which would otherwise start with a default that may be permanent.
func unknownVariables(parsed *kong.Context) (names []string, _ error) {
	var own []string
	for _, flag := range parsed.Flags() {
		own = append(own, flag.Envs...)
	}
	known := sync.OnceValue(func() []string { // the model of all commands is slow to build, and rarely needed
		return append(flagVariables(allCommands()), tokenVariable, sourceUserVariable, sourcePasswordVariable)
	})

	var errs []error
	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		isOurs := strings.HasPrefix(strings.ToUpper(name), variablePrefix) && !serviceVariable.MatchString(variable)
		if !isOurs || value == "" || slices.Contains(own, name) || slices.Contains(known(), name) {
			continue
		}

		if meant, ok := nearMiss(name, own); ok {
			errs = append(errs, fmt.Errorf("environment variable %s is unknown: rename it to %s, or unset it",
				quoteWord(name), meant))
		}
		names = append(names, name)
	}
	return names, errors.Join(errs...)
}

func (t *terminal) logUnknownVariables(logger *slog.Logger) {
	for _, name := range t.unknownVariables {
		logger.Warn("unknown environment variable; starting without it", "name", name)
	}
}

// nearMiss returns the candidate of which name is most likely a misspelling. A short name allows fewer typos, so that
// HOLDFAST_UID is not taken for HOLDFAST_ID.
func nearMiss(name string, candidates []string) (meant string, ok bool) {
	const lettersPerTypo, maxTypos = 4, 2
	name = strings.ToUpper(strings.ReplaceAll(name, "-", "_"))

	fewest := maxTypos + 1
	for _, candidate := range candidates {
		allowed := len(strings.TrimPrefix(candidate, variablePrefix)) / lettersPerTypo
		if typos := edlib.OSADamerauLevenshteinDistance(name, candidate); typos <= allowed && typos < fewest {
			meant = candidate
			fewest = typos
		}
	}
	return meant, meant != ""
}
