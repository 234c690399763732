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

// cleanEnvironment gives an environment file the same meaning under Docker, systemd and a shell. It rewrites the
// process's variables, because kong and the S3 client read them there. It reports all variables of the commands' flags
// that a shell would have read in another way.
func cleanEnvironment(commands *kong.Node) error {
	ofFlags := flagVariables(commands)
	var errs []error
	for _, variable := range os.Environ() {
		name, raw, _ := strings.Cut(variable, "=")
		isFlag := slices.Contains(ofFlags, name)
		if !isFlag && name != tokenVariable && !strings.HasPrefix(name, "AWS_") {
			continue
		}
		value, mistake := parseVariable(raw)
		switch {
		case mistake != "" && isFlag: // a secret may contain any character
			errs = append(errs, fmt.Errorf("environment variable %s: %s", name, mistake))
		case value == "":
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

// parseVariable returns a value without the white space and the pair of quotes around it. mistake is "", or says why the
// value cannot be what the operator meant. It does not quote the value, because a URL may contain a password.
func parseVariable(raw string) (value, mistake string) {
	value = strings.TrimSpace(raw)
	quote := ""
	if strings.IndexAny(value, `"'`) == 0 {
		quote = value[:1]
	}
	switch {
	case quote != "" && strings.Count(value, quote) == 2 && strings.HasSuffix(value, quote):
		value = value[1 : len(value)-1]
	case trailingComment.MatchString(raw):
		return value, "the value ends with a comment; Docker and systemd allow a comment only on a line of its own"
	case strings.Trim(value, `"'`) != value:
		return value, "the value has a misplaced quote; put one pair around the whole value, or none"
	}
	if quote != "'" && variableReference.MatchString(value) {
		return value, "the value refers to another variable with $, which was not expanded; write the value in full"
	}
	return value, ""
}
