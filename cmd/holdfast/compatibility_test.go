package main

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/holdfast-io/holdfast/coordinator/ops/metricstest"
)

// features are what this build offers, as lines of a list in scripts/compatibility. A line is true if the list must
// contain it. A hidden flag is false, because it makes no promise.
type features map[string]bool

func TestCommandsKeepTheirPromises(t *testing.T) {
	t.Parallel()
	promised := readLines(t, "scripts/compatibility/commands.txt")
	offered := features{}
	for _, name := range []string{tokenVariable, sourceUserVariable, sourcePasswordVariable} {
		offered["variable "+name] = true
	}
	offered.addCommand(allCommands(), true, promised)

	// The help may reword the meaning of an exit code, so the list identifies it by a name.
	names := map[int]string{
		exitOK: "ok", exitFailure: "failure", exitUsage: "usage", exitPrecondition: "precondition",
		exitNotApplied: "not-applied", exitOutcomeUnknown: "outcome-unknown", exitDegraded: "degraded",
		exitIncarnationRejected: "incarnation-rejected", exitNodeRemoved: "node-removed",
	}
	for _, c := range exitCodes {
		offered[fmt.Sprintf("exit code %d %s", c.code, names[c.code])] = true
	}

	offered.check(t, "commands.txt", promised)
}

// TestMetricsMatchDocument ensures that the document describes what the servers export.
func TestMetricsKeepTheirPromises(t *testing.T) {
	t.Parallel()
	alerts := strings.Join(readLines(t, "scripts/deploy/monitoring/alerts.yml"), "\n")
	offered := features{}
	for name, m := range metricstest.Read(t, "../../docs/reference/metrics.md") {
		isInAlert := regexp.MustCompile(name + `(_bucket|_sum|_count)?\b`).MatchString(alerts)
		for servers, isExported := range map[string]bool{"nodes": m.OnNodes, "coordinators": m.OnCoordinators} {
			if isExported {
				offered[name+" "+m.Type+" on "+servers] = isInAlert
			}
		}
		for label := range m.Labels {
			offered[name+" label "+label] = isInAlert
		}
	}

	offered.check(t, "metrics.txt", readLines(t, "scripts/compatibility/metrics.txt"))
}

func (f features) check(t *testing.T, list string, promised []string) {
	t.Helper()
	broken := slices.DeleteFunc(slices.Clone(promised), func(line string) bool { _, ok := f[line]; return ok })
	if len(broken) > 0 {
		t.Fatalf("this change breaks promises in scripts/compatibility/%s:\n%s\nUsers rely on them, so restore them, "+
			"or delete the lines and add the upgrade step to the changelog.", list, strings.Join(broken, "\n"))
	}

	maps.DeleteFunc(f, func(line string, mustBeListed bool) bool { return !mustBeListed || slices.Contains(promised, line) })
	if len(f) > 0 || !slices.IsSorted(promised) {
		t.Errorf("add these lines to scripts/compatibility/%s, and sort it with LC_ALL=C:\n%s",
			list, strings.Join(slices.Sorted(maps.Keys(f)), "\n"))
	}
}

// addCommand adds a command with its arguments, flags and subcommands.
func (f features) addCommand(c *kong.Node, isPublic bool, promised []string) {
	isPublic = isPublic && !c.Hidden && c.Path() != "dev" && c.Path() != "debug"
	for _, child := range c.Children {
		f.addCommand(child, isPublic, promised)
	}
	if c.DefaultCmd != nil {
		f[c.FullPath()+" defaults to "+c.DefaultCmd.Name] = isPublic
	}

	values := map[string]*kong.Value{}
	for i, argument := range c.Positional {
		values[fmt.Sprint("argument-", i+1)] = argument
	}
	for _, flag := range c.Flags {
		values["--"+flag.Name] = flag.Value
	}

	var required []string
	for name, v := range values {
		for _, property := range propertiesOf(v) {
			f[c.FullPath()+" "+name+" "+property] = isPublic && (v.Flag == nil || !v.Flag.Hidden)
		}
		if v.Required {
			required = append(required, name)
		}
	}

	// One line lists all that a command requires, so a new required flag breaks it. Requiring less does not.
	prefix := c.FullPath() + " requires at most: "
	for _, line := range promised {
		allowed, ok := strings.CutPrefix(line, prefix)
		if ok && !slices.ContainsFunc(required, func(name string) bool { return !strings.Contains(allowed+" ", name+" ") }) {
			f[line] = false
		}
	}
	f[prefix+cmp.Or(strings.Join(slices.Sorted(slices.Values(required)), " "), "nothing")] = isPublic
}

// syntaxes translates Go types into the words of the list, so that a type can be renamed without breaking a promise.
var syntaxes = strings.NewReplacer("*", "", "[]", "list of ", "map[string]string", "pairs",
	"time.Duration", "duration", "logging.Level", "level", "partition.NodeID", "string", "partition.Weight", "number",
	"main.byteSize", "size", "main.rateLimit", "rate", "main.timeToLive", "ttl", "main.pointInTime", "time",
	"main.network", "network", "main.grantFlag", "grant", "main.certSubject", "subject", "main.bucketURL", "url",
	"main.directory", "path", "main.keyFile", "path", "main.configFlag", "path",
	"kong.VersionFlag", "bool", "kong.helpFlag", "bool", "uint32", "int", "uint", "int")

// propertiesOf returns what a script may rely on when it passes a flag or an argument.
func propertiesOf(v *kong.Value) (properties []string) {
	accepted := cmp.Or(v.Enum, syntaxes.Replace(v.Target.Type().String()))
	if v.IsBool() && v.Default == "true" {
		accepted = "negatable bool" // scripts that omit a plain bool rely on false
	}
	for syntax := range strings.SplitSeq(accepted, ",") {
		properties = append(properties, "takes "+syntax)
	}
	if kind := v.Target.Kind(); v.HasDefault && slices.Contains([]reflect.Kind{reflect.String, reflect.Slice, reflect.Bool}, kind) {
		properties = append(properties, "defaults to "+v.Default) // the defaults of limits, rates and timeouts may change
	}
	if v.Flag != nil && v.Flag.Short != 0 {
		properties = append(properties, "short -"+string(v.Flag.Short))
	}
	for _, name := range v.Tag.Envs {
		properties = append(properties, "variable "+name)
	}
	return properties
}

func readLines(t *testing.T, path string) []string {
	t.Helper()
	text, err := os.ReadFile("../../" + path)
	if err != nil {
		t.Fatal(err)
	}
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
}
