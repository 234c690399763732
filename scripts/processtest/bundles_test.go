package processtest

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// bundledCluster has machines at loopback addresses of their own, because bundles have fixed ports.
// make install-test covers holdfast bundle install, which needs systemd.
type bundledCluster struct {
	t      *testing.T
	binary string
	dir    string
	subnet string
}

func (c bundledCluster) host(machine int) string { return fmt.Sprint(c.subnet, machine) }

// run runs a command on the administrator's computer.
func (c bundledCluster) run(args ...string) (string, error) {
	cmd := exec.CommandContext(c.t.Context(), c.binary, args...)
	cmd.Dir = c.dir
	// Other tests may run holdfast dev, and a command without a cluster's name would then ask which one it means.
	cmd.Env = append(os.Environ(), "XDG_CONFIG_HOME="+c.dir, "HOLDFAST_CLUSTER=shop")
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("holdfast %q: %w: %s", args, err, out)
	}
	return string(out), err
}

func (c bundledCluster) await(want string, args ...string) {
	c.t.Helper()
	waitUntil(c.t, time.Minute, fmt.Sprintf("holdfast %q prints %q", args, want), func() error {
		out, err := c.run(args...)
		if !strings.Contains(out, want) {
			return fmt.Errorf("got %q, %w", out, err)
		}
		return nil
	})
}

func (c bundledCluster) mustRun(args ...string) {
	c.t.Helper()
	_, err := c.run(args...)
	must(c.t, err)
}

// start starts servers from a machine's bundle, with empty data directories.
func (c bundledCluster) start(machine int, servers ...string) (kill func()) {
	c.t.Helper()
	dir := c.t.TempDir()
	must(c.t, exec.Command("tar", "-xf", filepath.Join(c.dir, fmt.Sprintf("shop-n%d.tar", machine)), "-C", dir).Run())

	var running []*exec.Cmd
	kill = func() {
		for _, cmd := range running {
			_ = cmd.Process.Kill() // the server may have exited
			_ = cmd.Wait()
		}
		running = nil
	}
	c.t.Cleanup(kill)

	for _, server := range servers {
		cmd := exec.Command(c.binary, server, "--config", "holdfast.yaml", "--certs-dir", server, "--data-dir", server+".data")
		cmd.Dir = dir
		cmd.Stderr = c.t.Output()
		must(c.t, cmd.Start())
		running = append(running, cmd)
	}
	return kill
}

func TestClusterFromBundles(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("it needs more than one loopback address")
	}
	binary, err := cluster.Binary()
	must(t, err)
	c := bundledCluster{t, binary, t.TempDir(), fmt.Sprintf("127.%d.%d.", 100+rand.IntN(100), rand.IntN(256))}

	c.mustRun("bundle", "create", "shop", c.host(1), c.host(2), c.host(3), "--partitions", "8")
	for _, command := range [][]string{{"status"}, {"get", "k"}, {"drain", "n1"}} {
		c.await("Check that their bundles are installed", command...)
	}

	var kills []func()
	for machine := 1; machine <= 3; machine++ {
		kills = append(kills, c.start(machine, "coordinator", "node"))
	}
	c.await("Healthy", "status")
	c.mustRun("put", "greeting", "hello")

	c.mustRun("bundle", "create", "shop", c.host(4))
	c.start(4, "node")
	c.await("n4 is live", "status")
	c.await("hello", "get", "greeting", "--server", c.host(4)+":7070")

	// The first three machines lose their disks, and get their old bundles again.
	for _, kill := range kills {
		kill()
	}
	for machine := 1; machine <= 3; machine++ {
		c.start(machine, "coordinator")
	}
	c.await("no new cluster is created", "status", "--server", c.host(1)+":7080")
}
