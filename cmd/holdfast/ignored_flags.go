package main

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// enablingFlags maps a group of flags to the flag that enables it. Without that flag, the others are ignored.
var enablingFlags = map[string]string{"redis": "redis-addr", "authorization": "certs-dir", "source": "from"}

// ignoredFlags returns an error for each flag that kong has accepted, but that the command would ignore.
//
// Two struct tags control the check. "excludes" lists flags that must not accompany this one on the command line;
// kong's own "xor" would also object to a default from the environment. "empty" declares the empty value meaningful.
func ignoredFlags(parsed *kong.Context) (errs []error) {
	onCommandLine, inFile := givenFlags(parsed)
	hasValue := map[string]bool{}
	for _, flag := range parsed.Flags() {
		hasValue[flag.Name] = !flag.Target.IsZero()
	}

	for _, flag := range parsed.Flags() {
		inEnvironment := slices.ContainsFunc(flag.Envs, func(name string) bool { return os.Getenv(name) != "" })
		isGiven := onCommandLine[flag.Name] > 0 || inFile[flag.Name] || inEnvironment
		if !isGiven {
			continue
		}

		if onCommandLine[flag.Name] > 1 && !flag.IsCumulative() {
			errs = append(errs, fmt.Errorf("--%s is repeated, but accepts only one value", flag.Name))
		}
		if looksAbsent(flag) {
			errs = append(errs, fmt.Errorf("--%s is empty or 0; give a value, or leave the flag out", flag.Name))
		}
		if !hasValue[flag.Name] {
			continue
		}

		if needed := enablingFlagOf(flag); needed != "" && !hasValue[needed] {
			errs = append(errs, fmt.Errorf("--%s has no effect without --%s; add that flag, or leave this one out",
				flag.Name, needed))
		}
		for other := range strings.SplitSeq(flag.Tag.Get("excludes"), ",") {
			if onCommandLine[other] > 0 && hasValue[other] {
				errs = append(errs, fmt.Errorf("--%s has no effect with --%s; leave one out", other, flag.Name))
			}
		}
	}
	return errs
}

// givenFlags returns how often each flag appears on the command line, and which flags the configuration file sets.
func givenFlags(parsed *kong.Context) (onCommandLine map[string]int, inFile map[string]bool) {
	onCommandLine = map[string]int{}
	inFile = map[string]bool{}
	for _, p := range parsed.Path {
		if p.Flag == nil {
			continue // this is a command or an argument
		}
		if p.Resolved { // the configuration file is the only resolver
			inFile[p.Flag.Name] = true
		} else {
			onCommandLine[p.Flag.Name]++
		}
	}
	return onCommandLine, inFile
}

// enablingFlagOf returns the name of the flag without which this one has no effect, or "".
func enablingFlagOf(flag *kong.Flag) string {
	if flag.Group == nil {
		return ""
	}
	return enablingFlags[flag.Group.Key]
}

// looksAbsent reports whether a flag's value is indistinguishable from omitting the flag. That is dangerous: with an
// unset shell variable, --if-match "$etag" would write unconditionally.
func looksAbsent(flag *kong.Flag) bool {
	isZeroMeaningful := flag.HasDefault || flag.IsBool() || flag.Tag.Has("empty")
	switch {
	case isZeroMeaningful:
		return false
	case flag.Target.Kind() == reflect.String || flag.IsCumulative():
		return flag.Target.Len() == 0 && len(flag.Envs) == 0 // an empty flag may override an environment variable
	}
	return flag.Target.IsZero()
}
