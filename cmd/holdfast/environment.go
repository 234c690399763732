package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// cleanEnvironment makes an environment file mean the same under Docker, systemd and a shell, which treat quotes and
// white space differently. It rewrites the variables in place, because kong and the S3 client read them directly. It
// returns an error for every flag variable that a shell would have interpreted differently.
func cleanEnvironment(commands *kong.Node) error {
	flagNames := flagVariables(commands)
	var errs []error
	for _, variable := range os.Environ() {
		name, raw, _ := strings.Cut(variable, "=")
		isFlag := slices.Contains(flagNames, name)
		isCredential := name == tokenVariable || strings.HasPrefix(name, "AWS_")
		if !isFlag && !isCredential {
			continue
		}

		value, mistake := parseVariable(raw)
		switch {
		case mistake != "" && isFlag: // credentials are exempt, because they may contain any character
			errs = append(errs, fmt.Errorf("environment variable %s: %s", name, mistake))
		case value == "": // an empty variable counts as unset
			errs = append(errs, os.Unsetenv(name))
		case value != raw:
			errs = append(errs, os.Setenv(name, value))
		}
	}
	return errors.Join(errs...)
}

// flagVariables returns the environment variables of a command and its subcommands.
func flagVariables(command *kong.Node) (names []string) {
	for _, flag := range command.Flags {
		names = append(names, flag.Envs...)
	}
	for _, child := range command.Children {
		names = append(names, flagVariables(child)...)
	}
	return names
}

var (
	trailingComment   = regexp.MustCompile(`\s#`)
	variableReference = regexp.MustCompile(`\$[{(A-Z]`)
)

// parseVariable strips surrounding white space and one pair of quotes. If the result cannot be what the operator
// meant, mistake explains why. The explanation never includes the value, which may be a URL with a password.
func parseVariable(raw string) (value, mistake string) {
	value = strings.TrimSpace(raw)
	quote := ""
	if strings.IndexAny(value, `"'`) == 0 {
		quote = value[:1]
	}

	isQuoted := quote != "" && strings.Count(value, quote) == 2 && strings.HasSuffix(value, quote)
	switch {
	case isQuoted:
		value = value[1 : len(value)-1]
	case trailingComment.MatchString(raw):
		return value, "the value ends with a comment; Docker and systemd allow a comment only on a line of its own"
	case strings.Trim(value, `"'`) != value:
		return value, "the value has a misplaced quote; put one pair around the whole value, or none"
	}

	// Within single quotes, a shell would not have expanded the reference either.
	if quote != "'" && variableReference.MatchString(value) {
		return value, "the value refers to another variable with $, which was not expanded; write the value in full"
	}
	return value, ""
}
