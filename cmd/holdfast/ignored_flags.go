package main

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// groupNeeds maps a group of flags to the flag that enables it. Without that flag, the others are ignored.
var groupNeeds = map[string]string{"redis": "redis-addr", "authorization": "certs-dir", "source": "from"}

// ignoredFlags returns an error for each flag that kong has accepted, but that the command would ignore.
//
// Two struct tags control the check. "excludes" lists flags that must not accompany this one on the command line;
// kong's own "xor" would also object to a default from the environment. "empty" declares the empty value meaningful.
func ignoredFlags(parsed *kong.Context) (errs []error) {
	onCommandLine := map[string]int{}
	inFile := map[string]bool{}
	for _, p := range parsed.Path {
		switch {
		case p.Flag == nil:
		case p.Resolved:
			inFile[p.Flag.Name] = true
		default:
			onCommandLine[p.Flag.Name]++
		}
	}
	hasValue := map[string]bool{}
	for _, flag := range parsed.Flags() {
		hasValue[flag.Name] = !flag.Target.IsZero()
	}

	for _, flag := range parsed.Flags() {
		inEnvironment := slices.ContainsFunc(flag.Envs, func(name string) bool { return os.Getenv(name) != "" })
		if onCommandLine[flag.Name] == 0 && !inFile[flag.Name] && !inEnvironment {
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

		if needed := neededFlag(flag); needed != "" && !hasValue[needed] {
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

func neededFlag(flag *kong.Flag) string {
	if flag.Group == nil {
		return ""
	}
	return groupNeeds[flag.Group.Key]
}

// looksAbsent reports whether a flag's value is indistinguishable from omitting the flag. That is dangerous: with an
// unset shell variable, --if-match "$etag" would write unconditionally.
func looksAbsent(flag *kong.Flag) bool {
	switch {
	case flag.HasDefault, flag.IsBool(), flag.Tag.Has("empty"):
		return false
	case flag.Target.Kind() == reflect.String, flag.IsCumulative():
		return flag.Target.Len() == 0 && len(flag.Envs) == 0 // an empty flag may override an environment variable
	}
	return flag.Target.IsZero()
}

// decodePairs decodes NAME=VALUE,... for a map. kong's own decoder keeps only the last value of a name.
func decodePairs(ctx *kong.DecodeContext, target reflect.Value) error {
	token, err := ctx.Scan.PopValue("list")
	if err != nil {
		return err
	}
	if target.IsNil() {
		target.Set(reflect.MakeMap(target.Type()))
	}

	pairs := target.Interface().(map[string]string)
	for _, pair := range kong.SplitEscaped(token.String(), ',') {
		name, value, ok := strings.Cut(pair, "=")
		if !ok {
			return fmt.Errorf("%q: want %s", pair, ctx.Value.Tag.PlaceHolder)
		}
		if first, isRepeated := pairs[name]; isRepeated && first != value {
			return fmt.Errorf("%s is both %s and %s; name it once", name, first, value)
		}
		pairs[name] = value
	}
	return nil
}
