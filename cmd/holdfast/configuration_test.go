package main

import (
	"bytes"
	_ "embed"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
)

var update = flag.Bool("update", false, "write docs/reference/configuration.md")

// configurationIntro is the hand-written part of the page.
//
//go:embed testdata/configuration_intro.txt
var configurationIntro string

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
			value = "none (required)"
		}

		// The introduction explains how variables are named, so a row mentions only an exception.
		meaning := f.Help
		if len(f.Envs) == 0 {
			meaning += " This flag has no environment variable."
		} else if f.Envs[0] != "HOLDFAST_"+strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_")) {
			meaning += " Its environment variable is `" + f.Envs[0] + "`."
		}

		cells := []string{"`" + name + "`", value, meaning, limitText(f.Value)}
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
	b.WriteString("\n| flag | default | meaning | limit |\n|---|---|---|---|\n")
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
		{node, "--max-initial-reads", "0"}, {node, "--cluster-size", "0"},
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
