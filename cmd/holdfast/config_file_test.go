package main

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
)

// parseArgs parses arguments as run does, without running the command.
func parseArgs(t testing.TB, args ...string) (*commandLine, error) {
	t.Helper()
	line := &commandLine{}
	_, err := parseCommand(line, &terminal{out: &bytes.Buffer{}, err: &bytes.Buffer{}, args: args})
	return line, err
}

func writeConfig(t testing.TB, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "holdfast.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// A flag overrides the environment, which overrides the file, which overrides the default.
func TestPrecedenceOfSettings(t *testing.T) {
	path := writeConfig(t, "id: from-file\ndata-dir: /file\nzone: from-file\nhttp-addr: 127.0.0.1:1\n"+
		"coordinators: [a:1, b:2]\nmemtable-size: 64MiB\ndisk-reserve: 1GiB\n")
	t.Setenv("HOLDFAST_ID", "from-environment")
	t.Setenv("HOLDFAST_DATA_DIR", "/environment")
	line, err := parseArgs(t, "node", "--config", path, "--id", "from-flag")
	if err != nil {
		t.Fatal(err)
	}

	n := line.Node
	for _, c := range []struct {
		flag      string
		got, want any
	}{
		{"id", n.ID, "from-flag"},
		{"data-dir", string(n.DataDir), "/environment"},

		// The file sets these flags.
		{"zone", n.Zone, "from-file"},
		{"http-addr", n.HTTPAddr, "127.0.0.1:1"},
		{"coordinators", strings.Join(n.Coordinators, " "), "a:1 b:2"},
		{"memtable-size", int64(n.MemtableSize), int64(64 << 20)},
		{"disk-reserve", int64(n.DiskReserve), int64(1 << 30)},

		// These flags keep their defaults.
		{"peer-addr", n.PeerAddr, "127.0.0.1:7071"},
		{"wal-retention", int64(n.WALRetention), int64(256 << 20)},
		{"request-memory", int64(n.RequestMemory), int64(256 << 20)},
		{"inbox-memory", int64(n.InboxMemory), int64(64 << 20)},
	} {
		if c.got != c.want {
			t.Errorf("--%s: got %v, want %v", c.flag, c.got, c.want)
		}
	}
}

func TestServersReadConfigFileFromEnvironment(t *testing.T) {
	t.Setenv("HOLDFAST_CONFIG", writeConfig(t, "node: {id: n1, data-dir: /d, coordinators: 'a:1,b:2'}\ncoordinator: {partitions: 16}\n"))
	line, err := parseArgs(t, "node")
	if err != nil {
		t.Fatalf("node: %v", err)
	}
	if got := line.Node.ID; got != "n1" {
		t.Errorf("got the ID %q, want n1", got)
	}
	if got := line.Node.Coordinators; len(got) != 2 {
		t.Errorf("got the coordinators %q, want 2", got)
	}

	line, err = parseArgs(t, "coordinator", "--id", "c1", "--data-dir", "/d", "--initial-cluster", "c1=a:1,c2=b:2,c3=c:3")
	if err != nil {
		t.Fatalf("coordinator: %v", err)
	}
	if got := line.Coordinator.Partitions; got != 16 {
		t.Errorf("got %d partitions, want 16", got)
	}
	if got := line.Coordinator.InitialCluster["c2"]; got != "b:2" {
		t.Errorf("got the address %q for c2, want b:2", got)
	}
}

// A container image sets HOLDFAST_CONFIG for its server. Client commands in the container ignore it.
func TestClientCommandsIgnoreServerVariables(t *testing.T) {
	t.Setenv("HOLDFAST_CONFIG", writeConfig(t, "id: n1\ndata-dir: /d\n"))
	for _, args := range [][]string{{"status"}, {"put", "k", "v"}, {"version"}, {"dev"}} {
		if _, err := parseArgs(t, args...); err != nil {
			t.Errorf("%v: %v", args, err)
		}
	}
	if _, err := parseArgs(t, "status", "--config", os.Getenv("HOLDFAST_CONFIG")); err == nil {
		t.Error("got no error for --config with flags of another command")
	}

	// Kubernetes sets these variables for a service named holdfast.
	service := regexp.MustCompile(`^HOLDFAST_(SERVICE_|PORT)`)
	var visit func(*kong.Node)
	visit = func(n *kong.Node) {
		for _, flag := range n.Flags {
			if slices.ContainsFunc(flag.Envs, service.MatchString) {
				t.Errorf("%s --%s reads %v, which Kubernetes sets", n.Name, flag.Name, flag.Envs)
			}
		}
		for _, child := range n.Children {
			visit(child)
		}
	}
	visit(allCommands())
}

func TestListsMayHaveSpacesAndPathsATilde(t *testing.T) {
	t.Parallel()
	line, err := parseArgs(t, "node", "--id", "n1", "--data-dir=~/d", "--coordinators", "a:1, b:2", "--allowed-hosts", " x , y")
	if err != nil {
		t.Fatal(err)
	}
	n := line.Node
	if !filepath.IsAbs(string(n.DataDir)) {
		t.Errorf("got the data directory %s, want an absolute path", n.DataDir)
	}
	if want := []string{"a:1", "b:2"}; !slices.Equal(n.Coordinators, want) {
		t.Errorf("got the coordinators %q, want %q", n.Coordinators, want)
	}
	if want := []string{"x", "y"}; !slices.Equal(n.AllowedHosts, want) {
		t.Errorf("got the allowed hosts %q, want %q", n.AllowedHosts, want)
	}
}

func TestInitialClusterMayBeYAMLMapping(t *testing.T) {
	t.Parallel()
	path := writeConfig(t, "id: c1\ndata-dir: /d\ninitial-cluster:\n  c1: a:1\n  c2: b:2\nlog-level: debug\n")
	line, err := parseArgs(t, "coordinator", "--config", path)
	if err != nil {
		t.Fatal(err)
	}

	want := map[string]string{"c1": "a:1", "c2": "b:2"}
	if got := line.Coordinator.InitialCluster; !maps.Equal(got, want) {
		t.Errorf("got the initial cluster %v, want %v", got, want)
	}
	if got := line.Coordinator.LogLevel; got != -4 {
		t.Errorf("got the log level %d, want -4 (debug)", got)
	}
}

func TestAllErrorsOfConfigFileAreReported(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		text string
		want []string
	}{
		"unknown keys":     {"id: n1\nnonsense: 1\nreplication-factor: 3\n", []string{"nonsense", "replication-factor", "no such flag"}},
		"in a section":     {"node: {nonsense: 1}\ncoordinator: {zone: a}\n", []string{"node.nonsense", "coordinator.zone"}},
		"not a section":    {"node: 7\n", []string{"node"}},
		"help and config":  {"help: true\nconfig: other\n", []string{"help", "config"}},
		"list for a value": {"id: [a, b]\n", []string{"id", "list"}},
		"a number":         {"id: 007\n", []string{"id", "quote it"}},
		"a date":           {"zone: 2026-01-02\n", []string{"zone", "quote it"}},
		"true":             {"coordinators: [a:1, true]\n", []string{"coordinators", "quote it"}},
		"no value":         {"id:\n", []string{"id", "no value"}},
		"not YAML":         {"id: [", []string{"yaml"}},
		"twice":            {"id: a\nid: b\n", []string{"already defined"}},
		"two documents":    {"id: a\n---\nid: b\n", []string{"one YAML document"}},
		"not a mapping":    {"- id\n", []string{"cannot unmarshal"}},
		"wrong type":       {"id: n1\ndata-dir: /d\ncoordinators: [a:1]\nmemtable-size: much\n", []string{"memtable-size", "much"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, err := parseArgs(t, "node", "--config", writeConfig(t, c.text))
			if err == nil {
				t.Fatal("got no error")
			}
			for _, want := range c.want {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("got error %q, want %q in it", err, want)
				}
			}
		})
	}

	if _, err := parseArgs(t, "node", "--config", filepath.Join(t.TempDir(), "absent")); err == nil {
		t.Error("got no error for a file that does not exist")
	}
}

func FuzzConfig(f *testing.F) {
	f.Add("id: n1\ndata-dir: /d\ncoordinators: [a:1]\n")
	f.Add("node: {zone: a}\n")
	f.Add("coordinators: {a: 1}\nid: 7\nlog-level: &x debug\nzone: *x\n")

	line := &commandLine{}
	parser := newParser(line, &bytes.Buffer{}, &bytes.Buffer{})
	var node *kong.Node
	for _, c := range parser.Model.Children {
		if c.Name == "node" {
			node = c
		}
	}

	f.Fuzz(func(t *testing.T, text string) {
		values, err := parseConfig([]byte(text), parser.Model.Node, node)
		if err != nil {
			return
		}
		for key := range values {
			if findFlag(node, key) == nil {
				t.Errorf("got value for %q, which is not a flag of node", key)
			}
		}
	})
}

func TestConfigFileWithoutCommandIsRejected(t *testing.T) {
	t.Parallel()
	if _, err := parseArgs(t, "--config", writeConfig(t, "log-level: debug\n")); err == nil {
		t.Error("got no error, want one about the missing command")
	}
}
