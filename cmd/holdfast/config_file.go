package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"go.yaml.in/yaml/v3"

	"github.com/holdfast-io/holdfast/transport/textfile"
)

// configFlag is the path of a YAML file whose keys are flag names without the leading dashes. So that several commands
// can share one file, a key may also name a command and contain that command's flags. Any other key is an error.
type configFlag string

// serverCommands are the commands that run a server. Only they read HOLDFAST_CONFIG, because a container image may
// set that variable for its server while client commands run in the same container.
var serverCommands = []string{"coordinator", "node"}

// BeforeResolve loads the file. kong calls it once the command is known.
func (f configFlag) BeforeResolve(ctx *kong.Context, trace *kong.Path) error {
	if ctx.Selected() == nil {
		return nil // the parser reports the missing command
	}

	onCommandLine := slices.ContainsFunc(ctx.Path, func(p *kong.Path) bool { return p.Flag == trace.Flag })
	isServer := slices.Contains(serverCommands, ctx.Selected().Name)
	if !onCommandLine && !isServer {
		return nil // the path comes from HOLDFAST_CONFIG, which only servers read
	}

	path, _ := ctx.FlagValue(trace.Flag).(configFlag)
	text, err := textfile.Read(kong.ExpandPath(string(path)))
	if err != nil {
		return fmt.Errorf("config: %w", err)
	}
	values, err := parseConfig(text, allCommands(), ctx.Selected())
	if err != nil {
		return fmt.Errorf("config %s: %w", path, err)
	}
	ctx.AddResolver(values)
	return nil
}

// configValues maps the selected command's flag names to their values in the file.
type configValues map[string]string

// Validate implements kong.Resolver. There is nothing left to check after parseConfig.
func (s configValues) Validate(*kong.Application) error { return nil }

// Resolve implements kong.Resolver. kong calls it for every flag that is not on the command line. It returns nil, which
// leaves the flag alone, if the file lacks the flag or an environment variable overrides the file.
func (s configValues) Resolve(_ *kong.Context, _ *kong.Path, flag *kong.Flag) (any, error) {
	for _, name := range flag.Envs {
		if _, set := os.LookupEnv(name); set {
			return nil, nil
		}
	}
	if value, ok := s[flag.Name]; ok {
		return value, nil
	}
	return nil, nil
}

// parseConfig returns the values for the selected command. It reports all errors in the file, including those in the
// sections of other commands.
func parseConfig(text []byte, app, selected *kong.Node) (configValues, error) {
	document, err := decodeDocument(text)
	if err != nil {
		return nil, err
	}
	commands := map[string]*kong.Node{}
	for _, c := range app.Children {
		commands[c.Name] = c
	}

	// Top-level flags come first, so that the command's own section overrides them.
	topFlags, sections := splitDocument(document, commands)
	selectedValues, errs := parseSection("", topFlags, selected)

	for _, name := range slices.Sorted(maps.Keys(sections)) {
		flags, isMapping := sections[name].(map[string]any)
		if !isMapping && sections[name] != nil { // an empty section is valid
			errs = append(errs, fmt.Errorf("%s: want a mapping with flags of holdfast %s", name, name))
		}

		// The sections of other commands are validated and then discarded.
		values, sectionErrs := parseSection(name+".", flags, commands[name])
		errs = append(errs, sectionErrs...)
		if isSectionOf(name, selected) {
			maps.Copy(selectedValues, values)
		}
	}
	return selectedValues, errors.Join(errs...)
}

// splitDocument separates the flags at the top level of a file from the sections of commands.
func splitDocument(document map[string]any, commands map[string]*kong.Node) (flags, sections map[string]any) {
	flags = map[string]any{}
	sections = map[string]any{}
	for key, value := range document {
		if isSection(key, value, commands) {
			sections[key] = value
		} else {
			flags[key] = value
		}
	}
	return flags, sections
}

// isSectionOf reports whether a section configures a command. Subcommands have no sections, so "node" applies to
// "holdfast node" but not to "holdfast recover node".
func isSectionOf(section string, command *kong.Node) bool {
	isSubcommand := command.Parent.Parent != nil // the root of the tree is the application
	return !isSubcommand && section == command.Name
}

// decodeDocument decodes a file with at most one YAML document. An empty file is valid.
func decodeDocument(text []byte) (map[string]any, error) {
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	document := map[string]any{}
	if err := decoder.Decode(&document); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if err := decoder.Decode(new(any)); !errors.Is(err, io.EOF) {
		return nil, errors.New("want one YAML document")
	}
	return document, nil
}

// parseSection returns the valid values of a section, and an error for each of the others. keyPrefix precedes each key
// in an error, as in "node.", and is empty for the top level of the file.
func parseSection(keyPrefix string, section map[string]any, command *kong.Node) (configValues, []error) {
	values := configValues{}
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(section)) { // sorted, so that the errors have a stable order
		flag := findFlag(command, key)
		if flag == nil {
			errs = append(errs, fmt.Errorf("%s%s: holdfast %s has no such flag", keyPrefix, key, command.Name))
			continue
		}
		value, err := flagText(section[key], flag)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s%s: %w", keyPrefix, key, err))
			continue
		}
		values[key] = value
	}
	return values, errs
}

// isSection reports whether a key of the file introduces a command's flags. A key such as "coordinators", which names
// both a command and a flag, is a section only if its value is a mapping or empty.
func isSection(key string, value any, commands map[string]*kong.Node) bool {
	if _, ok := commands[key]; !ok {
		return false
	}
	if _, ok := value.(map[string]any); ok || value == nil {
		return true
	}

	// The value is not a mapping. Unless the key is also a flag, parseConfig reports it as a malformed section.
	for _, c := range commands {
		if findFlag(c, key) != nil {
			return false
		}
	}
	return true
}

// findFlag returns a command's flag, or nil if there is none that a file may set.
func findFlag(command *kong.Node, name string) *kong.Flag {
	for _, flag := range command.Flags {
		if flag.Name == name && name != "help" && name != "config" {
			return flag
		}
	}
	return nil
}

// flagText converts a YAML value to the text of the flag on a command line.
func flagText(value any, flag *kong.Flag) (string, error) {
	switch v := value.(type) {
	case []any:
		return sequenceText(v, flag)
	case map[string]any:
		return mappingText(v, flag)
	case map[any]any: // the decoder uses this type if a key is not a string
		return "", errors.New("a key is a number: quote it")
	default:
		return scalarText(value, flag)
	}
}

// sequenceText converts a YAML sequence to "a,b".
func sequenceText(elements []any, flag *kong.Flag) (string, error) {
	if !flag.IsSlice() && !flag.IsMap() {
		return "", errors.New("want one value, not a list")
	}
	keepsCommas := flag.IsSlice() && flag.Tag.Sep != ',' // the flag would take the joined list as one value
	if keepsCommas && len(elements) > 1 {
		return "", errors.New("want one value; for more, repeat the flag on the command line")
	}

	parts := make([]string, len(elements))
	for i, element := range elements {
		text, err := scalarText(element, flag)
		if err != nil {
			return "", err
		}
		parts[i] = text
	}
	return strings.Join(parts, ","), nil
}

// mappingText converts a YAML mapping to "a=1,b=2".
func mappingText(pairs map[string]any, flag *kong.Flag) (string, error) {
	if !flag.IsMap() {
		return "", errors.New("want one value, not a mapping")
	}

	var parts []string
	for _, key := range slices.Sorted(maps.Keys(pairs)) {
		text, err := scalarText(pairs[key], flag)
		if err != nil {
			return "", err
		}
		parts = append(parts, key+"="+text)
	}
	return strings.Join(parts, ","), nil
}

// scalarText converts a single YAML value, by the rules for the flag's type.
func scalarText(value any, flag *kong.Flag) (string, error) {
	if isTextFlag(flag.Target.Type()) {
		return stringScalar(value)
	}
	return anyScalar(value)
}

// isTextFlag reports whether a flag, or each element of it, is text.
func isTextFlag(t reflect.Type) bool {
	if kind := t.Kind(); kind == reflect.Slice || kind == reflect.Map || kind == reflect.Pointer {
		return isTextFlag(t.Elem())
	}
	return t.Kind() == reflect.String
}

// stringScalar converts a value for a text flag. It rejects numbers and dates, because YAML alters them: 007 becomes
// 7, and 1.10 becomes 1.1.
func stringScalar(value any) (string, error) {
	switch value.(type) {
	case bool, int, int64, uint64, float64, time.Time:
		return "", fmt.Errorf("want text, but YAML reads %v as another type: quote it", value)
	}
	return anyScalar(value)
}

// anyScalar converts a string, a boolean or a number to text.
func anyScalar(value any) (string, error) {
	switch v := value.(type) {
	case string:
		return v, nil
	case bool, int, int64, uint64, float64:
		return fmt.Sprint(v), nil
	case nil:
		return "", errors.New("has no value")
	}
	return "", fmt.Errorf("want text or a number, not %T", value)
}
