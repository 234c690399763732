// Command demo starts a cluster of ten nodes and shows how it works: the spread of partitions,
// the routes of requests, a killed node, and, under load, nodes that join, are drained and fail.
// It also kills the leading coordinator, and ends with servers that are built on the cluster library.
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
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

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
	served  atomic.Int64 // the requests of the load that have succeeded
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
	server, err := build(ctx, dir, libraryExample)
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
	if err == nil {
		err = d.showLibrary(ctx, server)
	}
	if err != nil {
		return fmt.Errorf("%w\nData and logs are in %s", err, dir)
	}

	fmt.Printf("\n%s\n", styled(green, "No acknowledged write was lost."))
	fmt.Println(wrap("The processes have exited, and their data is removed. To try a cluster yourself, run:", "", "", width()))
	say("bin/holdfast dev")
	return os.RemoveAll(dir)
}

// build compiles a command of this module into dir, and returns the path of the binary.
func build(ctx context.Context, dir, command string, flags ...string) (string, error) {
	binary := filepath.Join(dir, filepath.Base(command))
	args := slices.Concat([]string{"build", "-o", binary}, flags, []string{"github.com/holdfast-io/holdfast/" + command})
	if output, err := exec.CommandContext(ctx, "go", args...).CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s: %w: %s", command, err, output)
	}
	return binary, nil
}

func (d *demo) show(ctx context.Context) error {
	c := d.cluster
	d.title("Three coordinators and ten data nodes start. Each is a process.")
	if err := c.Start(); err != nil {
		return err
	}
	if err := c.WaitFullyReplicated(ctx); err != nil {
		return err
	}
	leader, err := d.waitForLeader(ctx)
	if err != nil {
		return err
	}
	say("The coordinators form a Raft group, led by %s, which keeps the partition map.", leader.Name)
	say("Three nodes store each partition in bbolt. One of them is its primary, which orders the writes.")

	// A follower serves the console, because the leader is going to be killed.
	follower := slices.IndexFunc(c.Coordinators, func(m *cluster.Member) bool { return m != leader })
	say("Watch what follows in the console: %s/", c.Coordinators[follower].URL())
	if d.Secure {
		if err := d.createUser(ctx); err != nil {
			return err
		}
	}
	d.title("The partitions are spread evenly over the nodes.")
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
		{"a secondary", d.cluster.Member(string(l.Replicas[other]))},
		{"a node without a replica", d.cluster.Nodes[none]},
	} {
		say("%s is %s:", at.node.Name, at.kind)
		for _, args := range [][]string{{"put", key, "the value of user 42"}, {"get", key}} {
			if err := d.holdfast(ctx, at.node, args[0]+": ", append(args, "-v")...); err != nil {
				return nil, err
			}
		}
	}
	return primary, nil
}

// patience is how long the demo waits for one command or request. On a busy machine, the coordinators can have an
// election at any time.
const patience = time.Minute

// holdfast runs a command of the binary at a node. After a prefix, it prints the command's standard error, or its
// standard output if there is none.
func (d *demo) holdfast(ctx context.Context, at *cluster.Member, prefix string, args ...string) error {
	var out, errOut bytes.Buffer
	command := exec.CommandContext(ctx, d.cluster.Options.Binary, append(args, "--timeout", patience.String(), "--server", at.HTTP)...)
	command.Env = append(os.Environ(), d.credentials(args[0])...)
	command.Stdout = &out
	command.Stderr = &errOut
	err := command.Run()
	quote(prefix + cmp.Or(errOut.String(), out.String()))
	if err != nil {
		return fmt.Errorf("holdfast %s: %w", strings.Join(args, " "), err)
	}
	return nil
}

// waitForLeader returns the leading coordinator, once there is one.
func (d *demo) waitForLeader(ctx context.Context) (leader *cluster.Member, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	err = d.cluster.Wait(ctx, "a coordinator leads", func(ctx context.Context) error {
		if leader = d.cluster.Leader(ctx, nil); leader == nil {
			return errors.New("the election has not ended")
		}
		return nil
	})
	return leader, err
}

// showFailover kills the primary of a key, writes the key, and starts the node again.
func (d *demo) showFailover(ctx context.Context, key string, victim *cluster.Member) error {
	d.title("kill -9 %s, the primary of that key.", victim.Name)
	if err := victim.Kill(); err != nil {
		return err
	}
	killed := time.Now()
	if err := d.holdfast(ctx, d.running()[0], "put: ", "put", key, "the value of user 42", "-v"); err != nil {
		return err
	}
	say("The write waited for the new primary, and succeeded %d ms after the kill.", time.Since(killed).Milliseconds())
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
	return d.waitForMoves(ctx, 10, func() error { return nil })
}

// showChanges adds nodes, drains one, and kills the leading coordinator and a node, all under load.
func (d *demo) showChanges(ctx context.Context, victim *cluster.Member) error {
	d.title("Two nodes join under load. Replicas move to them, and no others move.")
	if err := d.holdfast(ctx, victim, "", "moves", "throttle", "128MiB"); err != nil {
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
	for _, joined := range d.cluster.Nodes[10:] {
		if err := d.showCopies(ctx, joined); err != nil {
			return err
		}
	}
	fmt.Println()
	if err := d.printSpread(ctx); err != nil {
		return err
	}

	drained := "n3"
	if victim.Name == drained {
		drained = "n4"
	}
	d.title("%s is drained under load: its replicas move away, and it stays in the cluster.", drained)
	err = d.waitForMoves(ctx, 11, func() error { return d.holdfast(ctx, victim, "", "drain", drained, "--detach") })
	if err != nil {
		return err
	}

	if err := d.showElection(ctx); err != nil {
		return err
	}

	d.title("kill -9 %s, under load. The new leader handles the failover, and all keys are read.", victim.Name)
	if err := victim.Kill(); err != nil {
		return err
	}
	if err := d.useKeys(ctx, false); err != nil {
		return err
	}
	return stopLoad()
}

// showCopies prints a few of the lines that a new node has logged about its copies.
func (d *demo) showCopies(ctx context.Context, node *cluster.Member) error {
	say("From the log of %s:", node.Name)
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()

	// A node holds such lines back for a moment, in order to summarize them.
	return d.cluster.Wait(ctx, node.Name+" logs its copies", func(context.Context) error {
		log, err := os.ReadFile(node.Log)
		if err != nil {
			return err
		}
		excerpt := copyExcerpt(string(log))
		if excerpt == "" {
			return errors.New("the log contains no finished copy")
		}
		quote(excerpt)
		return nil
	})
}

// copyLine matches a log line about a copy. Its groups are the message, the attributes up to a summary's long list of
// partitions, and the source.
var copyLine = regexp.MustCompile(`msg="(copying replica|replica copied and in sync)"(.* source=(\w+).*?)(?: list=.*)?\n`)

// copyExcerpt returns the first two lines that report the start and the end of copies from one source, or "".
func copyExcerpt(log string) string {
	starts := map[string]string{}
	for _, match := range copyLine.FindAllStringSubmatch(log, -1) {
		message := match[1]
		attributes := match[2]
		source := match[3]
		if message == "copying replica" {
			starts[source] = cmp.Or(starts[source], message+attributes)
		} else if start, found := starts[source]; found {
			return start + "\n" + message + attributes
		}
	}
	return ""
}

// showElection kills the leading coordinator, and counts the requests of the load until another one leads.
func (d *demo) showElection(ctx context.Context) error {
	leader, err := d.waitForLeader(ctx)
	if err != nil {
		return err
	}
	d.title("kill -9 %s, the leading coordinator, under load.", leader.Name)
	if err := leader.Kill(); err != nil {
		return err
	}
	killed := time.Now()
	servedBefore := d.served.Load()

	if leader, err = d.waitForLeader(ctx); err != nil {
		return err
	}
	say("The Raft group elected %s after %d ms.", leader.Name, time.Since(killed).Milliseconds())
	say("Meanwhile the nodes served %d requests, because each has a copy of the partition map.", d.served.Load()-servedBefore)
	return nil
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

	const replicasPerCell = 3
	say("■ primaries + □ secondaries")
	for _, m := range d.cluster.Nodes {
		id := partition.NodeID(m.Name)
		dark := primaries[id] / replicasPerCell
		light := (primaries[id]+others[id])/replicasPerCell - dark
		bar := strings.Repeat("■", dark) + strings.Repeat("□", light)
		fmt.Printf("%s%-3s %s %d + %d\n", indent, id, styled(cyan, bar), primaries[id], others[id])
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
	say("Balanced after %.0f s: %.0f replicas moved, the minimum is %d.", time.Since(start).Seconds(), d.moves(ctx)-movedBefore, needed)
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
