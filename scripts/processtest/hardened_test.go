package processtest

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// jail is a read-only root with only the binary and the writable directory /volume. Processes run in it as user 65532,
// with a umask that denies everything.
type jail struct{ root string }

// newJail runs a shell script in the new jail's /volume.
func newJail(t *testing.T, script string) jail {
	t.Helper()
	if exec.Command("unshare", "--mount", "true").Run() != nil {
		t.Skip("it needs root")
	}
	j := jail{t.TempDir()}
	j.shell(t, "chmod 755 . && touch holdfast && mkdir -m 755 volume && cd volume && "+script)
	return j
}

func (j jail) shell(t *testing.T, script string) {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = j.root
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// command returns the command line that runs the binary in the jail. A binary with the race detector needs libraries.
func (j jail) command(t *testing.T, args ...string) []string {
	t.Helper()
	binary, err := cluster.Binary()
	must(t, err)
	const script = `mount --bind "$0" "$0"; cd "$0"; mount --bind volume volume; mount --bind "$1" holdfast; shift
		for d in lib lib64; do if [ -d /$d ]; then mkdir -p $d; mount --bind -o ro /$d $d; fi; done
		mount -o remount,bind,ro "$0"; umask 777; exec chroot --userspec=65532:65532 . /holdfast "$@"`
	return append([]string{"unshare", "--mount", "sh", "-ec", script, j.root, binary}, args...)
}

func TestStartInHardenedSetup(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	j := newJail(t, "mkdir -m 700 c1 n1; chown 65532 c1 n1; chmod 711 .") // the servers cannot read the parent
	c := newCluster(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 2, NodeFlags: []string{"--memtable-size", "1MiB"}})
	bootstrap := j.command(t, "coordinators", "bootstrap", "--data-dir", "/volume/c1")
	must(t, exec.Command(bootstrap[0], bootstrap[1:]...).Run())
	for _, m := range c.Members() {
		environment := []string{"env", "HOLDFAST_CONFIG=", "HOLDFAST_LOG_FORMAT=\"json\" \r", "HOLDFAST_PORT=tcp://10.0.0.1:7070"}
		m.Args = append(environment, j.command(t, append(m.Args[1:], "--data-dir", "/volume/"+m.Name)...)...)
	}

	startAndWrite := func() {
		must(t, c.Start())
		waitForReplicas(t, c)
		writeAndRead(t, c, "a value")
	}
	startAndWrite()

	// A restore as root leaves files that the node cannot read. They are not corrupt.
	n1 := c.Nodes[0]
	waitUntil(t, time.Minute, "n1 has a partition file", func() error {
		if files, _ := filepath.Glob(filepath.Join(j.root, "volume/n1/partitions/*.db")); len(files) > 0 {
			return nil
		}
		_, err := n1.Do(t.Context(), http.MethodPut, "/v1/kv/"+rand.Text(), strings.Repeat("v", 100_000))
		return errors.Join(errors.New("it has none"), err)
	})
	must(t, n1.Terminate(t.Context()))

	for _, files := range []string{"partitions/*", "wal/*", "store.json"} {
		j.shell(t, "chown 0 volume/n1/"+files)
		must(t, n1.Start())
		waitForExit(t, n1, 1, "belongs to user 0")
		must(t, os.Truncate(n1.Log, 0))
		j.shell(t, "chown 65532 volume/n1/"+files)
	}

	startAndWrite()
}

func TestStartErrorsNameTheObstacle(t *testing.T) {
	t.Parallel()
	j := newJail(t, "mkdir -m 700 closed closed/data; chown 65532 closed/data; ln -s closed/data link; mkdir -m 733 unreadable")
	const closed = "runs as user 65532, and /volume/closed belongs to user 0 and has mode 0700"
	for _, server := range []string{
		"node --id n1 --coordinators 127.0.0.1:1",
		"coordinator --id c1 --initial-cluster c1=127.0.0.1:1 --advertise-peer-addr 127.0.0.1:1",
	} {
		for flags, want := range map[string]string{
			"--data-dir /volume/closed/data":                                 closed,
			"--data-dir /volume/link":                                        closed,
			"--data-dir /volume/new":                                         "/volume belongs to user 0 and has mode 0755",
			"--data-dir /volume":                                             "/volume belongs to user 0 and has mode 0755",
			"--data-dir /volume/unreadable/data":                             "create /volume/unreadable/data in advance",
			"--data-dir /data":                                               "read-only file system; use a path on a writable volume",
			"--config /volume/closed/a.yaml":                                 closed,
			"--data-dir /d --cluster-name a --certs-dir /volume/closed/data": closed,
		} {
			args := j.command(t, strings.Fields(server+" --http-addr 127.0.0.1:0 --peer-addr 127.0.0.1:0 "+flags)...)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			out, err := exec.CommandContext(ctx, args[0], args[1:]...).CombinedOutput()
			cancel()
			if err == nil || !strings.Contains(string(out), want) {
				t.Errorf("%s %s: got %v, %s, want %q", server, flags, err, out, want)
			}
		}
	}
}
