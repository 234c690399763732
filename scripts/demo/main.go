// Command demo starts a cluster of ten nodes and shows how it works: the spread of partitions,
// the routes of requests, a killed node, and, under load, nodes that join, are drained and fail.
// make run starts it. It exits with an error if any request fails.
package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"golang.org/x/term"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

func main() { cli.Main("Show a cluster at work.", &demo{}) }

type demo struct {
	Secure bool `help:"All processes have certificates, and clients a token."`

	cluster *cluster.Cluster
	step    int
	user    user
}

// Run shows everything, and removes the data if nothing failed.
func (d *demo) Run(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "holdfast-demo-")
	if err != nil {
		return err
	}
	binary, err := chooseBinary(ctx, dir)
	if err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	if d.cluster, err = cluster.New(cluster.Options{Binary: binary, Dir: dir, Nodes: 10, Secure: d.Secure}); err != nil {
		return err
	}
	err = d.show(ctx)
	d.user.close()
	d.cluster.Kill()() // handovers and flushes would only take time
	d.cluster.Close()
	if err != nil {
		return fmt.Errorf("%w\nData and logs are in %s", err, dir)
	}
	fmt.Println("\nNo acknowledged write was lost. The processes have exited, and their data is removed.")
	return os.RemoveAll(dir)
}

// title begins a step.
func (d *demo) title(format string, args ...any) {
	d.step++
	text := fmt.Sprintf("%d. %s", d.step, fmt.Sprintf(format, args...))
	if term.IsTerminal(int(os.Stdout.Fd())) {
		text = "\x1b[1m" + text + "\x1b[0m"
	}
	fmt.Printf("\n%s\n", text)
}

func (d *demo) show(ctx context.Context) error {
	c := d.cluster
	d.title("Three coordinators and ten nodes start. Each is a process.")
	if err := c.Start(); err != nil {
		return err
	}
	if err := c.WaitFullyReplicated(ctx); err != nil {
		return err
	}
	fmt.Println("   Three nodes store each partition. One of them is its primary, which orders the writes.")
	fmt.Printf("   Watch what follows in the console: %s/\n", c.Coordinators[0].URL())
	if d.Secure {
		if err := d.createUser(ctx); err != nil {
			return err
		}
	}
	d.title("How partitions are spread over the nodes (dark: primaries, light: other replicas).")
	if err := d.printSpread(ctx); err != nil {
		return err
	}
	d.title("A thousand keys are written, each through a random node.")
	if err := d.useKeys(ctx, true); err != nil {
		return err
	}
	d.title("The keys are read, also through random nodes.")
	if err := d.useKeys(ctx, false); err != nil {
		return err
	}
	victim, err := d.showRoutes(ctx, "user:0042")
	if err != nil {
		return err
	}
	if err := d.showFailover(ctx, "user:0042", victim); err != nil {
		return err
	}
	if err := d.showChanges(ctx, victim); err != nil || !d.Secure {
		return err
	}
	return d.revokeToken(ctx)
}

// showRoutes sends requests for a key to its primary, to another replica, and to a node
// without one. It returns the primary.
func (d *demo) showRoutes(ctx context.Context, key string) (*cluster.Member, error) {
	d.title("Requests for one key, %s, at three kinds of node.", key)
	var l mapjson.Location
	if err := d.cluster.Get(ctx, "/v1/locate/"+key, &l); err != nil {
		return nil, err
	}
	primary := d.cluster.Member(string(l.Primary))
	other := slices.IndexFunc(l.Replicas, func(id partition.NodeID) bool { return id != l.Primary })
	none := slices.IndexFunc(d.cluster.Nodes, func(m *cluster.Member) bool { return !slices.Contains(l.Replicas, partition.NodeID(m.Name)) })
	for _, at := range []struct {
		kind string
		node *cluster.Member
	}{
		{"its primary", primary},
		{"another replica", d.cluster.Member(string(l.Replicas[other]))},
		{"a node without a replica", d.cluster.Nodes[none]},
	} {
		fmt.Printf("   %s is %s.\n", at.node.Name, at.kind)
		for _, args := range [][]string{{"put", key, "the value of user 42"}, {"get", key}} {
			if err := d.holdfast(ctx, at.node, "     "+args[0]+": ", append(args, "-v")...); err != nil {
				return nil, err
			}
		}
	}
	return primary, nil
}

// patience is how long the demo waits for one command or request. On a busy machine, the coordinators can have an
// election at any time.
const patience = time.Minute

// holdfast runs a command of the binary at a node, and prints its output with a prefix.
func (d *demo) holdfast(ctx context.Context, at *cluster.Member, prefix string, args ...string) error {
	text, err := d.run(ctx, at, args...)
	printLines(prefix, text)
	return err
}

// run runs a command of the binary at a node. It returns standard error, or standard output if there is none.
func (d *demo) run(ctx context.Context, at *cluster.Member, args ...string) (string, error) {
	var out, errOut bytes.Buffer
	command := exec.CommandContext(ctx, d.cluster.Options.Binary, append(args, "--timeout", patience.String(), "--server", at.HTTP)...)
	command.Env = append(os.Environ(), d.credentials(args[0])...)
	command.Stdout = &out
	command.Stderr = &errOut
	err := command.Run()
	if err != nil {
		err = fmt.Errorf("holdfast %s: %w", strings.Join(args, " "), err)
	}
	return cmp.Or(errOut.String(), out.String()), err
}

// healthyStatus returns the output of holdfast status as soon as the cluster is healthy, or else the last one.
// Unlike other commands, status does not wait for the end of an election.
func (d *demo) healthyStatus(ctx context.Context, at *cluster.Member) (text string, err error) {
	waiting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	err = d.cluster.Wait(waiting, "the cluster is healthy", func(context.Context) (err error) {
		text, err = d.run(ctx, at, "status")
		return err
	})
	return text, err
}

func printLines(prefix, text string) {
	for line := range strings.Lines(text) {
		fmt.Print(prefix, line)
	}
}

// showFailover kills the primary of a key, writes the key, and starts the node again.
func (d *demo) showFailover(ctx context.Context, key string, victim *cluster.Member) error {
	d.title("kill -9 %s, the primary of that key.", victim.Name)
	if err := victim.Kill(); err != nil {
		return err
	}
	killed := time.Now()
	if err := d.holdfast(ctx, d.running()[0], "   next put: ", "put", key, "the value of user 42", "-v"); err != nil {
		return err
	}
	fmt.Printf("   The key was written %d ms after the kill. The write waited for the new primary, and did not fail.\n", time.Since(killed).Milliseconds())
	d.title("All keys are read through the nine nodes that are left.")
	if err := d.useKeys(ctx, false); err != nil {
		return err
	}
	d.title("%s starts again. Its replicas catch up, and it gets its primaries back.", victim.Name)
	if err := victim.Start(); err != nil {
		return err
	}
	if err := d.cluster.WaitFullyReplicated(ctx); err != nil {
		return err
	}
	if err := d.waitForMoves(ctx, 10, func() error { return nil }); err != nil {
		return err
	}
	status, err := d.healthyStatus(ctx, victim)
	printLines("   ", status)
	return err
}

// showChanges adds nodes, drains one and kills one under load.
func (d *demo) showChanges(ctx context.Context, victim *cluster.Member) error {
	d.title("Two nodes join under load. Replicas move to them, and no others move.")
	if err := d.holdfast(ctx, victim, "   ", "moves", "throttle", "128MiB"); err != nil {
		return err
	}
	stopLoad := d.startLoad(ctx)
	defer stopLoad() //nolint:errcheck // after an error, the first one counts
	err := d.waitForMoves(ctx, 12, func() error {
		for range 2 {
			if _, err := d.cluster.Join(); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := d.printSpread(ctx); err != nil {
		return err
	}
	drained := "n3"
	if victim.Name == drained {
		drained = "n4"
	}
	d.title("%s is drained under load: its replicas move away, and it stays in the cluster.", drained)
	err = d.waitForMoves(ctx, 11, func() error { return d.holdfast(ctx, victim, "   ", "drain", drained, "--detach") })
	if err != nil {
		return err
	}
	d.title("kill -9 %s, under load.", victim.Name)
	if err := victim.Kill(); err != nil {
		return err
	}
	if err := d.useKeys(ctx, false); err != nil {
		return err
	}
	return stopLoad()
}

// running returns the nodes that run.
func (d *demo) running() []*cluster.Member {
	return slices.DeleteFunc(slices.Clone(d.cluster.Nodes), func(m *cluster.Member) bool { return !m.Running() })
}

// printSpread prints how many primaries and other replicas each node has.
func (d *demo) printSpread(ctx context.Context) error {
	p, err := d.cluster.Partitions(ctx)
	if err != nil {
		return err
	}
	primaries := map[partition.NodeID]int{}
	others := map[partition.NodeID]int{}
	for _, one := range p.Partitions {
		for _, r := range one.Replicas {
			others[r]++
		}
		primaries[one.Primary]++
		others[one.Primary]--
	}
	for _, m := range d.cluster.Nodes {
		id := partition.NodeID(m.Name)
		fmt.Printf("   %-4s %s%s  %d primaries, %d other replicas\n", id,
			strings.Repeat("█", primaries[id]/2), strings.Repeat("░", others[id]/2), primaries[id], others[id])
	}
	return nil
}

// waitForMoves makes a change, and waits until that many nodes have equal numbers of
// replicas. It prints how many replicas moved, and how many had to.
func (d *demo) waitForMoves(ctx context.Context, nodes int, change func() error) error {
	before, err := d.cluster.ReplicasPerNode(ctx)
	if err != nil {
		return err
	}
	movedBefore := d.moves(ctx)
	start := time.Now()
	if err := change(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	if err := d.cluster.Wait(ctx, "replicas are balanced", func(ctx context.Context) error { return d.cluster.Balanced(ctx, nodes) }); err != nil {
		return err
	}
	after, err := d.cluster.ReplicasPerNode(ctx)
	if err != nil {
		return err
	}
	needed := 0
	for id := range maps.Keys(after) {
		needed += max(0, after[id]-before[id])
	}
	fmt.Printf("   Balanced after %.0f s: %.0f replicas moved, the minimum is %d.\n", time.Since(start).Seconds(), d.moves(ctx)-movedBefore, needed)
	return nil
}

// moves returns how many moves of replicas the coordinators have started.
func (d *demo) moves(ctx context.Context) (sum float64) {
	for _, m := range d.cluster.Coordinators {
		if metrics, err := m.Metrics(ctx); err == nil {
			sum += metrics.Sum("holdfast_coordinator_moves_total", "event", "begun", "kind", "replica")
		}
	}
	return sum
}
