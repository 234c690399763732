package main

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
)

var update = flag.Bool("update", false, "write docs/reference/configuration.md")

const configurationIntro = `# Configuration

All flags of Holdfast's servers. The code generates this page: ` + "`go test ./cmd/holdfast -run Configuration -update`" + `.

## Where a value comes from

1. The flag on the command line.
2. The environment variable.
3. The YAML file that ` + "`--config` or `HOLDFAST_CONFIG`" + ` names. ` + "`holdfast dev`" + ` reads a file only with ` + "`--config`" + `.
4. The default.

The keys of the file are the names of the flags without dashes. A file for several servers has a section for each:

` + "```yaml" + `
node:
  coordinators: [10.0.0.1:7081, 10.0.0.2:7081, 10.0.0.3:7081]
  memtable-size: 512MiB
coordinator:
  initial-cluster: {c1: 10.0.0.1:7081, c2: 10.0.0.2:7081, c3: 10.0.0.3:7081}
` + "```" + `

Docker's ` + "`--env-file`" + ` and systemd's ` + "`EnvironmentFile`" + ` are not read by a shell. Holdfast treats the variables of its flags like this:

| value | meaning |
|---|---|
| with blanks or a carriage return around it, or in one pair of quotes | the value without them; also for ` + "`HOLDFAST_TOKEN`" + ` and ` + "`AWS_*`" + ` |
| empty | not set: the configuration file or the default applies |
| with ` + "`# comment`" + ` after it, a misplaced quote, or an unexpanded ` + "`$NAME`" + `, ` + "`${NAME}`" + ` or ` + "`$(NAME)`" + ` | an error that names the variable. If you mean the text, pass it as a flag |

No flag reads the variables that Kubernetes sets for services, such as ` + "`HOLDFAST_PORT`" + `.

## Which cluster a command uses

The first row that applies decides. ` + "`XDG_CONFIG_HOME`" + ` replaces ` + "`~/.config`" + `.

| a command has | servers and certificates |
|---|---|
| ` + "`--cluster NAME`" + ` or ` + "`HOLDFAST_CLUSTER`" + ` | those of ` + "`~/.config/holdfast/NAME`" + `. ` + "`--server`" + ` and ` + "`--certs-dir`" + ` override them; their variables override only the variable |
| ` + "`--certs-dir`" + ` or its variable | that directory, and ` + "`--server`" + ` or 127.0.0.1:7070 |
| ` + "`--server`" + ` or its variable | those servers, with the certificates of the cluster that has their hosts |
| a user with clusters | the only one. With several, the command asks for ` + "`--cluster`" + ` |
| a machine with servers | those in ` + "`/etc/holdfast/holdfast.yaml`" + `, and the node's certificate. It needs root, and can only view: other commands need a token |
| none of these | 127.0.0.1:7070, where ` + "`holdfast dev`" + ` listens |

A command without flags asks which one you mean while ` + "`holdfast dev`" + ` runs beside a cluster. It also asks if the machine has servers of another cluster than the user's.

## How to write values

These forms hold for all commands.

| type | examples |
|---|---|
| SIZE | ` + "`64KiB`, `512MiB`, `2GiB`" + `; a number without a unit is in bytes, and at least 1 MiB |
| DURATION | ` + "`500ms`, `10s`, `1h30m`, `30d`" + ` |
| list | ` + "`a:1,b:2`" + `; in the file also a YAML list |
| text that looks like a number | in quotes in the file: ` + "`id: \"007\"`" + ` |
`

// TestConfigurationIsDocumented checks that docs/reference/configuration.md describes the flags of the servers as
// they are. With -update it writes the page.
func TestConfigurationIsDocumented(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	b.WriteString(configurationIntro)
	for _, command := range []string{"node", "coordinator", "dev"} {
		fmt.Fprintf(&b, "\n## holdfast %s\n", command)
		writeFlagTables(&b, flagsOf(t, command))
	}
	const path = "../../docs/reference/configuration.md"
	if *update {
		if err := os.WriteFile(path, b.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if page, err := os.ReadFile(path); err != nil || !bytes.Equal(page, b.Bytes()) {
		t.Errorf("docs/reference/configuration.md does not describe the flags (%v); run: go test ./cmd/holdfast -run Configuration -update", err)
	}
}

// writeFlagTables writes a table for each group of flags.
func writeFlagTables(b *bytes.Buffer, flags []*kong.Flag) {
	var group *kong.Group
	for i, f := range slices.DeleteFunc(slices.Clone(flags), func(f *kong.Flag) bool { return f.Hidden || f.Name == "help" }) {
		if i == 0 || (f.Group != nil && (group == nil || f.Group.Key != group.Key)) {
			group = f.Group
			writeTableHead(b, group)
		}
		name := "--" + f.Name
		if !f.IsBool() {
			name += " " + f.FormatPlaceHolder()
		}
		value := defaultText(f.Value)
		if f.Required {
			value = "required"
		}
		cells := []string{"`" + name + "`", "`" + strings.Join(f.Envs, "`, `") + "`", value, f.Help, limitText(f.Value)}
		fmt.Fprintf(b, "| %s |\n", strings.Join(cells, " | "))
	}
}

func writeTableHead(b *bytes.Buffer, group *kong.Group) {
	if group != nil {
		fmt.Fprintf(b, "\n### %s\n", strings.TrimSuffix(group.Title, ":"))
		if group.Description != "" {
			fmt.Fprintf(b, "\n%s\n", group.Description)
		}
	}
	b.WriteString("\n| flag | environment variable | default | meaning | limit |\n|---|---|---|---|---|\n")
}

// The limits in the struct tags are those that the servers enforce.
func TestLimitsOfFlagsAreEnforced(t *testing.T) {
	t.Parallel()
	node := []string{"node", "--id", "n1", "--data-dir", t.TempDir(), "--coordinators", "127.0.0.1:1"}
	coordinator := []string{"coordinator", "--id", "c1", "--data-dir", t.TempDir(), "--initial-cluster", "c1=127.0.0.1:1"}
	for _, c := range []struct {
		server      []string
		flag, value string
	}{
		{node, "--id", strings.Repeat("n", 256)},
		{node, "--zone", strings.Repeat("z", 256)},
		{node, "--machine", strings.Repeat("m", 256)}, {coordinator, "--machine", strings.Repeat("m", 256)},
		{coordinator, "--id", strings.Repeat("c", 256)},
		{node, "--request-memory", "8191KiB"},
		{node, "--response-memory", "8191KiB"},
		{node, "--inbox-memory", "16383KiB"},
		{node, "--watch-history", "1023KiB"},
		{node, "--maintenance-rate", "8191KiB"}, {node, "--maintenance-rate", "0"},
		{node, "--disk-resume", "511MiB"},
		{node, "--max-cold-reads", "0"}, {node, "--max-cold-reads", "1025"},
		{node, "--expiry-rate", "-1"}, {node, "--expiry-rate", "0"}, {node, "--hash-check-interval", "0"},
		{node, "--redis-timeout", "0"}, {node, "--redis-max-keys", "0"}, {node, "--redis-script-workers", "0"},
		{node, "--max-watches", "0"}, {node, "--max-initial-reads", "0"}, {node, "--cluster-size", "0"},
		{node, "--http-idle-timeout", "0"}, {coordinator, "--http-idle-timeout", "0"},
		{coordinator, "--replace-after", "0"},
		{coordinator, "--partitions", "32768"}, {coordinator, "--partitions", "600"},
		{coordinator, "--replication-factor", "-1"},
		{coordinator, "--min-in-sync", "4"},
		{coordinator, "--expect-nodes", "2"},
		{[]string{"dev"}, "--nodes", "0"},
		{node, "--allowed-origins", "*"}, {[]string{"dev"}, "--allowed-origins", "*"},
	} {
		args := append(append([]string{}, c.server...), c.flag+"="+c.value)
		if code, _, errOut := execute(t, "", args...); code != exitUsage {
			t.Errorf("%s %s %s: got exit code %d, want %d: %s", c.server[0], c.flag, c.value, code, exitUsage, errOut)
		}
	}
}
