// Package processtest tests the holdfast binary as real processes: they are killed,
// paused and restarted, their disks fail, and their clients misbehave. make process-test
// runs it. Tests that measure times do not run in parallel with others. "Guarantee 6" in a
// comment refers to docs/reference/guarantees.md.
package processtest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
	"github.com/holdfast-io/holdfast/transport/wait"
)

func TestMain(m *testing.M) {
	os.Setenv("AWS_ACCESS_KEY_ID", "test") // the commands must not look for the credentials of this machine
	os.Setenv("AWS_SECRET_ACCESS_KEY", "test")
	os.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	os.Setenv("AWS_PROFILE", "")
	os.Setenv("XDG_CONFIG_HOME", "/nonexistent") // nor must they find the user's clusters
	go pauses.watch()
	goleak.VerifyTestMain(m, goleak.IgnoreCurrent())
}

// defaultPartitions is how many partitions a cluster has. With so few, files and moves take less time. make nightly
// uses as many as the binary does by default.
var defaultPartitions = func() int {
	if isNightly() {
		return 256
	}
	return 64
}()

// isNightly reports whether the tests have time for their slow cases.
func isNightly() bool { return os.Getenv("HOLDFAST_NIGHTLY") != "" }

// nightlyOnly skips a slow test outside make nightly. scripts/check/test.sh knows the reason: CI allows this skip, and no other.
func nightlyOnly(t *testing.T) {
	t.Helper()
	if !isNightly() {
		t.Skip("it needs HOLDFAST_NIGHTLY=1")
	}
}

// allSecure reports whether all clusters have certificates. make nightly runs the tests in this way too.
func allSecure() bool { return os.Getenv("HOLDFAST_TEST_SECURE") != "" }

// plainOnly skips a test that writes to connections itself, or runs commands without certificates, if all
// clusters have certificates.
func plainOnly(t *testing.T) {
	t.Helper()
	if allSecure() {
		t.Skip("it needs connections without certificates")
	}
}

// newCluster returns a cluster that has not started. It stops with the test. Logs of a
// failed test are kept.
func newCluster(t *testing.T, o cluster.Options) *cluster.Cluster {
	t.Helper()
	o.Dir = t.TempDir()
	if o.Partitions == 0 && o.Server == nil {
		o.Partitions = defaultPartitions
	}
	o.Secure = o.Secure || (allSecure() && o.Server == nil)

	c, err := cluster.New(o)
	must(t, err)
	t.Cleanup(func() {
		c.Close()
		if !t.Failed() {
			return
		}
		dir, err := os.MkdirTemp("", "holdfast-processtest-")
		if err == nil {
			err = os.CopyFS(dir, os.DirFS(filepath.Join(o.Dir, "logs")))
		}
		t.Logf("the logs of the processes are in %s (%v)", dir, err)
	})
	return c
}

// start starts a cluster, and waits until all replicas are in sync.
func start(t *testing.T, o cluster.Options) *cluster.Cluster {
	t.Helper()
	c := newCluster(t, o)
	must(t, c.Start())
	waitForReplicas(t, c)
	return c
}

// startOnDisks starts a cluster on disks that can be limited and stalled. It skips the test
// without root.
func startOnDisks(t *testing.T, o cluster.Options) (*cluster.Cluster, *powerfs.FS) {
	t.Helper()
	disks := powerfs.MountForTest(t)
	o.Data = disks.Dir()
	return start(t, o), disks
}

func waitForReplicas(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must(t, c.WaitFullyReplicated(ctx))
}

func waitUntilReady(t *testing.T, m *cluster.Member) {
	t.Helper()
	waitUntil(t, time.Minute, m.Name+" is ready", func() error { return m.Get(t.Context(), "/readyz", nil) })
}

// waitUntil calls check until it returns nil, and fails the test after the timeout.
func waitUntil(t *testing.T, timeout time.Duration, what string, check func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	must(t, wait.Until(ctx, what, func(context.Context) error { return check() }))
}

// must fails the test after the first error.
func must(t *testing.T, errs ...error) {
	t.Helper()
	for i, err := range errs {
		if err != nil {
			t.Fatal(fmt.Errorf("step %d: %w", i+1, err))
		}
	}
}

// killAll kills processes at the same time.
func killAll(t *testing.T, members ...*cluster.Member) {
	t.Helper()
	some := cluster.Cluster{Nodes: members}
	some.Kill()()
	must(t, some.UnexpectedExit())
}

// holdfast runs a command of the binary with --server for each member. It returns the
// exit code, and all output.
func holdfast(t *testing.T, servers []*cluster.Member, args ...string) (code int, output string) {
	t.Helper()
	return holdfastWithin(t, time.Minute, servers, args...)
}

func holdfastWithin(t *testing.T, timeout time.Duration, servers []*cluster.Member, args ...string) (code int, output string) {
	t.Helper()
	binary, err := cluster.Binary()
	must(t, err)

	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, args...)
	for _, m := range servers {
		cmd.Args = append(cmd.Args, "--server", m.HTTP)
		if allSecure() && m.ClientCerts != "" {
			cmd.Env = append(os.Environ(), "HOLDFAST_CERTS_DIR="+m.ClientCerts)
		}
	}

	out, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatalf("holdfast %q: %v", args, err)
	}
	if exit != nil {
		return exit.ExitCode(), string(out)
	}
	return 0, string(out)
}

// mustRun is holdfast that fails the test unless the exit code is 0.
func mustRun(t *testing.T, servers []*cluster.Member, args ...string) string {
	t.Helper()
	code, out := holdfast(t, servers, args...)
	if code != 0 {
		t.Fatalf("holdfast %q: got exit code %d: %s", args, code, out)
	}
	return out
}

// waitForExitCode repeats a command until it has the exit code, and its output has all
// texts.
func waitForExitCode(t *testing.T, servers []*cluster.Member, code int, texts []string, args ...string) {
	t.Helper()
	waitUntil(t, time.Minute, fmt.Sprintf("holdfast %s has exit code %d", strings.Join(args, " "), code), func() error {
		got, out := holdfast(t, servers, args...)
		for _, text := range texts {
			if !strings.Contains(out, text) {
				return fmt.Errorf("exit code %d, without %q: %s", got, text, out)
			}
		}
		if got != code {
			return fmt.Errorf("exit code %d: %s", got, out)
		}
		return nil
	})
}

// waitForExit waits until a process exits by itself, and checks its exit code and log.
func waitForExit(t *testing.T, m *cluster.Member, code int, text string) {
	t.Helper()
	select {
	case <-m.Exited():
	case <-time.After(30 * time.Second):
		t.Fatalf("%s does not exit; its log:\n%s", m.Name, m.LogTail(10))
	}
	if got := m.ExitCode(); got != code {
		t.Errorf("%s: got exit code %d, want %d", m.Name, got, code)
	}
	if log := m.LogTail(20); !strings.Contains(log, text) {
		t.Errorf("%s: the log does not have %q:\n%s", m.Name, text, log)
	}
}

// newClient returns a client of nodes that is closed with the test.
func newClient(t *testing.T, config client.Config, nodes ...*cluster.Member) *client.Client {
	t.Helper()
	for _, m := range nodes {
		config.Servers = append(config.Servers, m.HTTP)
		if allSecure() && config.Certificates == nil && config.Token == nil {
			config.Certificates = m.Client
		}
	}
	c, err := client.New(config)
	must(t, err)
	t.Cleanup(c.Close)
	return c
}

// writeAndRead writes 20 keys through each node, and reads them.
func writeAndRead(t *testing.T, c *cluster.Cluster, value string) {
	t.Helper()
	for _, n := range c.Nodes {
		one := newClient(t, client.Config{}, n)
		for i := range 20 {
			key := fmt.Sprintf("usual-%d", i)
			if _, err := one.Put(t.Context(), key, []byte(value)); err != nil {
				t.Fatalf("put %s at %s: %v", key, n.Name, err)
			}
			if v, err := one.Get(t.Context(), key); err != nil || string(v.Data) != value {
				t.Fatalf("get %s at %s: got %v, %v, want %s", key, n.Name, v, err, value)
			}
		}
	}
}

func dial(t *testing.T, address string) net.Conn {
	t.Helper()
	conn, err := net.DialTimeout("tcp", address, 5*time.Second)
	must(t, err)
	return conn
}
