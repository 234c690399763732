// Command arm64 runs a node on an emulated arm64 machine with pages of 16 KiB, in a cluster with two nodes of this
// machine. It moves data directories and backups between the machines in both directions. make arm64-test runs it in a
// network namespace of its own. docs/internals/testing.md describes what it checks.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

func main() {
	cli.Main("Mix an emulated arm64 node with the nodes of this machine. Needs root and QEMU.", &command{})
}

type command struct {
	Image   string        `required:"" type:"existingdir" help:"The directory that guest.sh has filled."`
	Binary  string        `required:"" type:"existingfile" help:"The holdfast binary for linux/arm64."`
	Timeout time.Duration `default:"15m" help:"Time after which the run fails."`
	Dir     string        `help:"Directory for data and logs. Default: a temporary directory."`
}

// Run stops at the first step that fails.
func (c *command) Run(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	return cli.InDirectory(c.Dir, false, func(dir string) error {
		g, err := startGuest(ctx, c.Image, c.Binary, dir)
		if err != nil {
			return err
		}
		defer g.stop()

		m, err := newMixedCluster(g, dir)
		if err != nil {
			return err
		}
		defer m.Close()

		for _, step := range []struct {
			what string
			run  func(context.Context) error
		}{
			{"an arm64 node with pages of 16 KiB joins", m.start},
			{"it accepts and replicates writes", m.writeValues},
			{"each node has every value", m.checkValues},
			{"Redis arithmetic gives the same replies", m.compareArithmetic},
			{"two nodes swap their machines", m.swapMachines},
			{"each node still has every value", m.checkValues},
			{"no replica was copied or quarantined", m.checkNoRepairs},
			{"each machine restores the other's backup", m.exchangeBackups},
		} {
			began := time.Now()
			if err := step.run(ctx); err != nil {
				return fmt.Errorf("%s: %w", step.what, err)
			}
			fmt.Printf("ok %3.0f s  %s\n", time.Since(began).Seconds(), step.what)
		}
		return nil
	})
}

// mixedCluster is a cluster of three nodes, one of which runs in the guest.
type mixedCluster struct {
	*cluster.Cluster
	guest *guest
	// native runs on this machine. emulated supplies only the addresses and the command line of the guest's node.
	native, emulated *cluster.Member
	values           [][]byte // by the number of their key
}

func newMixedCluster(g *guest, dir string) (*mixedCluster, error) {
	c, err := cluster.New(cluster.Options{
		Dir: dir, Coordinators: 1, Partitions: 8, Redis: true,
		// With so small a memtable, most values reach the partition files. An emulated node is always the slowest.
		NodeFlags: []string{"--memtable-size=1MiB", "--slow-replica-after=0", "--shutdown-delay=0s"},
		Place: func(name string) (string, []string, error) {
			if name == "n3" {
				return guestAddress, nil, nil
			}
			return hostAddress, nil, nil
		},
	})
	if err != nil {
		return nil, err
	}

	m := &mixedCluster{Cluster: c, guest: g, native: c.Nodes[1], emulated: c.Nodes[2]}
	m.emulated.Args[0] = "holdfast"
	setFlag(m.emulated, "--data-dir", "/data/node")
	return m, nil
}

func setFlag(m *cluster.Member, flag, value string) { m.Args[slices.Index(m.Args, flag)+1] = value }

func (m *mixedCluster) start(ctx context.Context) error {
	if err := m.guest.run(ctx, `grep -m 1 KernelPageSize /proc/self/smaps | grep -w '16 kB'`); err != nil {
		return err
	}
	if err := errors.Join(m.Bootstrap(), m.Coordinators[0].Start(), m.Nodes[0].Start()); err != nil {
		return err
	}
	return m.startPair(ctx)
}

// startPair starts the native and the emulated node.
func (m *mixedCluster) startPair(ctx context.Context) error {
	script := strings.Join(m.emulated.Args, " ") + " >>/share/node.log 2>&1 &"
	if err := errors.Join(m.guest.run(ctx, script), m.native.Start()); err != nil {
		return err
	}
	return m.waitInSync(ctx)
}

func (m *mixedCluster) waitInSync(ctx context.Context) error {
	return m.Wait(ctx, "all nodes are in sync", func(ctx context.Context) error {
		for _, node := range m.Nodes {
			if err := node.Get(ctx, "/syncz", nil); err != nil {
				return err
			}
		}
		return m.FullyReplicated(ctx)
	})
}

// writeValues writes through both machines. The values fall on either side of both page sizes.
func (m *mixedCluster) writeValues(ctx context.Context) error {
	const half = 200
	sizes := []int{9, 300, 3000, 5000, 20_000}
	for i := range 2 * half {
		value := make([]byte, sizes[i%len(sizes)])
		rand.Read(value)
		m.values = append(m.values, value)
	}

	for first, node := range map[int]*cluster.Member{0: m.native, half: m.emulated} {
		writer, err := client.New(client.Config{Servers: []string{node.HTTP}})
		if err != nil {
			return err
		}
		defer writer.Close()

		put := func(ctx context.Context, i int) error {
			_, err := writer.Put(ctx, keyOf(first+i), m.values[first+i])
			return err
		}
		if err := inParallel(ctx, half, put); err != nil {
			return err
		}
	}

	// Without a flush, the nodes would later exchange nothing but their WALs.
	return m.Wait(ctx, "both nodes have flushed", func(ctx context.Context) error {
		for _, node := range []*cluster.Member{m.native, m.emulated} {
			metrics, err := node.Metrics(ctx)
			if err != nil || metrics.Sum("holdfast_storage_flushes_total") == 0 {
				return errors.Join(fmt.Errorf("%s reports no flush", node.Name), err)
			}
		}
		return nil
	})
}

// checkValues uses stale reads, which a node answers from its own replica.
func (m *mixedCluster) checkValues(ctx context.Context) error {
	if err := m.waitInSync(ctx); err != nil {
		return err
	}

	for _, node := range m.Nodes {
		get := func(ctx context.Context, i int) error {
			r, err := node.Do(ctx, http.MethodGet, "/v1/kv/"+keyOf(i)+"?consistency=stale", "")
			if err == nil && r.Body != string(m.values[i]) {
				err = fmt.Errorf("get %s at %s: got %d %.100q, want the value that was written", keyOf(i), node.HTTP, r.Status, r.Body)
			}
			return err
		}
		if err := inParallel(ctx, len(m.values), get); err != nil {
			return err
		}
	}
	return nil
}

func keyOf(i int) string { return fmt.Sprint("key-", i) }

// inParallel makes a number of calls, eight at a time.
func inParallel(ctx context.Context, count int, call load.Call) error {
	_, err := load.Repeat(ctx, load.Pace{Count: count}, slices.Repeat([]load.Call{call}, 8))
	return err
}

// arithmetic has commands whose results could depend on the processor, because arm64 fuses multiplications with
// additions, and converts a float that overflows an integer differently.
var arithmetic = []string{
	"INCRBYFLOAT a 1.23", "INCRBYFLOAT a 77.77", "INCRBYFLOAT a -0.1",
	"HSET h f 10.50", "HINCRBYFLOAT h f 0.1",
	"ZADD z 0.1 a 1e300 b", "ZADD y 0.7 a", "ZINCRBY z 0.2 a", "ZUNION 2 z y WEIGHTS 0.3 1.1 WITHSCORES",
	"SET t 1 EX 9e18", "EXPIRE a 9223372036854775",
	"DEL a h z y t",
}

func (m *mixedCluster) compareArithmetic(ctx context.Context) error {
	want, err := calculate(ctx, m.native)
	if err != nil {
		return err
	}
	got, err := calculate(ctx, m.emulated)
	if err != nil {
		return err
	}

	for i, command := range arithmetic {
		if got[i] != want[i] {
			return fmt.Errorf("%s: got %s on arm64, want %s", command, got[i], want[i])
		}
	}
	return nil
}

func calculate(ctx context.Context, node *cluster.Member) (replies []string, _ error) {
	conn, err := redistest.Dial(ctx, node.RedisAddr)
	if err != nil {
		return nil, err
	}
	defer conn.Close()

	for _, command := range arithmetic {
		reply, err := conn.Do(strings.Fields(command)...)
		if err != nil {
			return nil, err
		}
		replies = append(replies, reply.String())
	}
	return replies, nil
}

// killNode is a script that kills the guest's node, and waits until it has gone.
const killNode = "while killall -q -9 holdfast; do sleep 0.1; done"

// swapMachines restarts the native and the emulated node with each other's directory. It kills them, so that each
// machine must also replay the other's WAL.
func (m *mixedCluster) swapMachines(ctx context.Context) error {
	if err := m.native.Kill(); err != nil {
		return err
	}
	if err := runLocally(ctx, "mv", m.native.Data, filepath.Join(m.guest.share, "native")); err != nil {
		return err
	}

	// A node creates its reserve of disk space again, and copying that file would take longer than all others.
	err := m.guest.run(ctx, killNode+`
		rm /data/node/reserve /share/native/reserve
		mv /data/node /share/emulated
		mv /share/native /data/node`)
	if err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(m.guest.share, "emulated"), m.native.Data); err != nil {
		return err
	}

	setFlag(m.native, "--id", m.emulated.Name)
	setFlag(m.emulated, "--id", m.native.Name)
	return m.startPair(ctx)
}

// checkNoRepairs shows that the values came from the directories that were moved, and not from the third node.
func (m *mixedCluster) checkNoRepairs(ctx context.Context) error {
	for _, node := range []*cluster.Member{m.native, m.emulated} {
		metrics, err := node.Metrics(ctx)
		if err != nil {
			return err
		}
		for _, name := range []string{"holdfast_snapshots_total", "holdfast_replicas_quarantined_total"} {
			if count := metrics.Sum(name); count > 0 {
				return fmt.Errorf("%s at %s: got %v, want 0", name, node.HTTP, count)
			}
		}
	}
	return nil
}

// exchangeBackups ends the cluster, because a restore in the guest requires all of its CPU time.
func (m *mixedCluster) exchangeBackups(ctx context.Context) error {
	native := filepath.Join(m.guest.share, "native-backup")
	if err := m.RunCommand(ctx, "backup", "create", "--initialized=false", native); err != nil {
		return err
	}
	create := "holdfast backup create /share/emulated-backup --initialized=false --timeout=60s --server="
	if err := m.guest.run(ctx, create+m.emulated.HTTP); err != nil {
		return err
	}

	m.Kill()()
	if err := m.guest.run(ctx, killNode+"; TMPDIR=/data holdfast backup verify --restore /share/native-backup"); err != nil {
		return err
	}
	return m.RunCommand(ctx, "backup", "verify", "--restore", filepath.Join(m.guest.share, "emulated-backup"))
}
