package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/cmd/internal/bundle"
)

// computer is what a command finds of its user and its machine.
type computer struct {
	root    string
	runsDev bool
}

func (c computer) terminal(args ...string) (t *terminal, output *bytes.Buffer) {
	output = &bytes.Buffer{}
	return &terminal{
		out: output, err: output, args: args, configDir: filepath.Join(c.root, "user"), machineDir: filepath.Join(c.root, "etc"),
		acceptsConnections: func(context.Context, string) bool { return c.runsDev },
	}, output
}

func (c computer) mustRun(t *testing.T, args ...string) string {
	t.Helper()
	terminal, output := c.terminal(args...)
	if code := runCommand(t.Context(), terminal, nil); code != exitOK {
		t.Fatalf("holdfast %q: got exit code %d: %s", args, code, output)
	}
	return output.String()
}

// newComputer returns a computer that has created clusters. Each has a name and hosts.
func newComputer(t *testing.T, clusters ...string) computer {
	t.Helper()
	c := computer{root: t.TempDir()}
	for _, cluster := range clusters {
		c.mustRun(t, append([]string{"bundle", "create", "--out", c.root}, strings.Fields(cluster)...)...)
	}
	return c
}

// asMachine installs a bundle of an administrator's computer on a new one.
func (c computer) asMachine(t *testing.T, name string) computer {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(c.root, name))
	if err != nil {
		t.Fatal(err)
	}
	b, err := bundle.Read(bytes.NewReader(content))
	if err != nil {
		t.Fatal(err)
	}

	machine := newComputer(t)
	dir := filepath.Join(machine.root, "etc")
	if err := b.Install(dir, nil); err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(dir, bundle.ConfigFile)
	if content, err = os.ReadFile(path); err == nil {
		err = os.WriteFile(path, bytes.ReplaceAll(content, []byte(bundle.MachineDir), []byte(dir)), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	return machine
}

// targetOf returns the servers and the certificates of a command line, or its error.
func (c computer) targetOf(t *testing.T, args string) string {
	t.Helper()
	terminal, _ := c.terminal(strings.Fields(args)...)
	line := &commandLine{}
	parsed, err := parseCommand(line, terminal)
	if err != nil {
		t.Fatal(err)
	}
	flags := parsed.Selected().Target.Addr().Interface().(clientCommand)
	chosen, err := applyTarget(t.Context(), terminal, parsed, flags.credentials())
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%s certs=%s.", append(line.Status.Server, line.WaitReady.Server...), strings.TrimPrefix(chosen.identity.Dir, c.root+"/"))
}

func TestTargetOfClientCommands(t *testing.T) {
	t.Parallel()
	none := newComputer(t)
	one := newComputer(t, "shop a b")
	two := newComputer(t, "shop a b", "blog b c")
	pods := newComputer(t, "shop --kubernetes prod")
	named := one.asMachine(t, "shop-n1.tar")
	numbered := newComputer(t, "shop 10.0.0.1").asMachine(t, "shop-n1.tar")

	example := one.asMachine(t, "shop-n1.tar")
	if err := os.RemoveAll(filepath.Join(example.root, "etc", "node")); err != nil {
		t.Fatal(err)
	}

	handmade := one.asMachine(t, "shop-n1.tar")
	config := []byte("node: {http-addr: '0.0.0.0:80', coordinators: 'a:1'}")
	if err := os.WriteFile(filepath.Join(handmade.root, "etc", bundle.ConfigFile), config, 0o600); err != nil {
		t.Fatal(err)
	}

	withUserOf := func(machine computer, cluster string) computer {
		machine.mustRun(t, "bundle", "create", cluster, "z", "--out", machine.root)
		return machine
	}
	withDev := func(c computer) computer { return computer{c.root, true} }

	for i, c := range []struct {
		computer   computer
		args, want string
	}{
		{none, "status", "[127.0.0.1:7070] certs=."},
		{withDev(none), "status", "[127.0.0.1:7070] certs=."},
		{none, "status --cluster shop", "this user has no clusters"},
		{one, "status", "[a:7070 b:7070 a:7080] certs=user/shop."},
		{one, "wait-ready", "[a:7070 b:7070] certs=user/shop."},
		{one, "status --server B:7080", "[B:7080] certs=user/shop."},
		{one, "status --server http://b:7070", "[http://b:7070] certs=."},
		{one, "status --server other:7070", "[other:7070] certs=."},
		{one, "status --server other:7070 --cluster shop", "[other:7070] certs=user/shop."},
		{one, "status --certs-dir dev", "[127.0.0.1:7070] certs=dev."},
		{one, "status --certs-dir anna --cluster shop", "[a:7070 b:7070 a:7080] certs=anna."},
		{withDev(one), "status", "set HOLDFAST_CLUSTER=shop or HOLDFAST_SERVER=127.0.0.1:7070"},
		{withDev(one), "status --server 127.0.0.1:7072", "[127.0.0.1:7072] certs=."},
		{withDev(one), "status --cluster shop", "certs=user/shop."},
		{two, "status", "installed (blog, shop): choose one"},
		{two, "status --cluster blog", "[b:7070 c:7070 b:7080] certs=user/blog."},
		{two, "status --server c:7070", "certs=user/blog."},
		{two, "status --server b:7070", "certs=."},
		{withDev(pods), "status", "[127.0.0.1:7070] certs=user/shop."}, // the port is forwarded
		{numbered, "status", "[10.0.0.1:7070 10.0.0.1:7080] certs=etc/node."},
		{numbered, "wait-ready", "[10.0.0.1:7070] certs=etc/node."},
		{numbered, "status --server 10.0.0.1:7080", "[10.0.0.1:7080] certs=etc/node."},
		{withDev(numbered), "status", "name one with --server"},
		{withDev(named), "status", "[a:7070 a:7080] certs=etc/node."}, // the node listens on all interfaces
		{handmade, "status", "[127.0.0.1:80] certs=."},
		{example, "status", "[127.0.0.1:7070] certs=."},
		{withUserOf(one.asMachine(t, "shop-n1.tar"), "shop"), "status", "[z:7070 z:7080] certs=user/shop."},
		{withUserOf(one.asMachine(t, "shop-n1.tar"), "blog"), "status", "set HOLDFAST_CLUSTER=blog or HOLDFAST_SERVER=a:7070"},
	} {
		if got := c.computer.targetOf(t, c.args); !strings.Contains(got, c.want) {
			t.Errorf("case %d, %s: got %q, want %q", i, c.args, got, c.want)
		}
	}
}

func TestClusterFlagOverridesEnvironment(t *testing.T) {
	c := newComputer(t, "shop a", "blog b")
	check := func(args, want string) {
		t.Helper()
		if got := c.targetOf(t, args); got != want {
			t.Errorf("%s: got %q, want %q", args, got, want)
		}
	}

	t.Setenv("HOLDFAST_CLUSTER", "blog")
	check("status", "[b:7070 b:7080] certs=user/blog.")

	t.Setenv("HOLDFAST_SERVER", "127.0.0.1:7072")
	t.Setenv("HOLDFAST_CERTS_DIR", "dev")
	check("status", "[127.0.0.1:7072] certs=dev.")
	check("status --cluster shop", "[a:7070 a:7080] certs=user/shop.")
}

func TestCertCommandsFindTheUsersCA(t *testing.T) {
	t.Parallel()
	c := newComputer(t, "shop a")

	if got := c.mustRun(t, "cert", "create-client", "anna", "--certs-dir", t.TempDir()); !strings.Contains(got, "holdfast://shop/client/anna") {
		t.Errorf("got %q, want a certificate of shop", got)
	}

	c.mustRun(t, "bundle", "create", "blog", "b", "--out", c.root)
	forBlog := []string{"cert", "create-client", "anna", "--certs-dir", t.TempDir(), "--cluster-name", "blog"}
	if got := c.mustRun(t, forBlog...); !strings.Contains(got, "holdfast://blog/client/anna") {
		t.Errorf("got %q, want a certificate of blog", got)
	}

	terminal, output := c.terminal("cert", "create-client", "anna", "--certs-dir", t.TempDir())
	if code := runCommand(t.Context(), terminal, nil); code != exitUsage || !strings.Contains(output.String(), "choose one with --cluster-name") {
		t.Errorf("got exit code %d: %s", code, output)
	}
}

// Names, zones and hosts that YAML could read as other types reach the servers as text.
func TestServersAcceptTheConfigurationOfBundles(t *testing.T) {
	t.Parallel()
	c := newComputer(t, "007 2001:db8::1=1 no=true 10.0.0.3=1.10 --partitions 16")
	for i, zone := range []string{"1", "true", "1.10"} {
		path := filepath.Join(c.asMachine(t, fmt.Sprintf("007-n%d.tar", i+1)).root, "etc", bundle.ConfigFile)
		parse := func(server string) *commandLine {
			line, err := parseArgs(t, server, "--config", path)
			if err != nil {
				t.Fatal(err)
			}
			return line
		}

		node := parse("node").Node
		if err := node.validateAddresses(node.HTTPAddr, node.PeerAddr); err != nil {
			t.Error(err)
		}
		if node.Zone != zone {
			t.Errorf("n%d: got the zone %q, want %q", i+1, node.Zone, zone)
		}
		if node.ClusterName != "007" {
			t.Errorf("n%d: got the cluster name %q, want 007", i+1, node.ClusterName)
		}
		if node.RedisAddr == "" {
			t.Errorf("n%d: got no Redis address, want one", i+1)
		}
		if got, want := node.Coordinators[0], "[2001:db8::1]:7081"; got != want {
			t.Errorf("n%d: got %q as the first coordinator, want %q", i+1, got, want)
		}

		coordinator := parse("coordinator").Coordinator
		if coordinator.Partitions != 16 || coordinator.InitialCluster["c2"] != "no:7081" {
			t.Errorf("got %+v", coordinator)
		}
	}
}
