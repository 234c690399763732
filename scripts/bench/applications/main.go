// Command applications checks that whole, unmodified applications work on the Redis port. They begin on Valkey, move
// with holdfast import, and must then serve every request while a node and the leading coordinator stop together.
package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// itemsBeforeImport is how many items each application stores in Valkey.
	itemsBeforeImport = 5
	// users is the number of concurrent users of each application during a fault.
	users = 3
	// faultTime is how long they work while the machine is stopped. It is about twice as long as the failover.
	faultTime   = 6 * time.Second
	stopTimeout = 30 * time.Second
)

func main() {
	cli.Main("Move whole applications from Valkey to Holdfast, and stop the leader's machine while they work.", &command{})
}

type command struct {
	Tools     string   `default:"bin/tools/applications/bin" type:"existingdir" help:"Directory with the binaries of environment.yml."`
	Faults    int      `default:"2" help:"How often the leader's machine stops."`
	NodeFlags []string `help:"Further flags for the nodes."`
	Dir       string   `help:"Directory for data and logs. Default: a temporary directory, which is kept after a failure."`
}

// Run fails if an application returns an error, loses an item, or sends a command that Holdfast rejects.
func (c *command) Run(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Minute)
	defer cancel()
	if err := os.Setenv("PATH", c.Tools+string(os.PathListSeparator)+os.Getenv("PATH")); err != nil { // Gitea runs git
		return err
	}

	return cli.InDirectory(c.Dir, false, func(dir string) error {
		options := cluster.Options{Dir: dir, Partitions: 16, Redis: true, NodeFlags: c.NodeFlags}
		return cluster.Run(ctx, options, func(holdfast *cluster.Cluster) error { return c.check(ctx, holdfast) })
	})
}

func (c *command) check(ctx context.Context, holdfast *cluster.Cluster) error {
	all, err := newInstances(holdfast.Options.Dir)
	if err != nil {
		return err
	}
	defer all.stop()
	if err := moveIn(ctx, holdfast, all); err != nil {
		return fmt.Errorf("move from Valkey: %w", err)
	}

	for i := range c.Faults {
		node := holdfast.Nodes[1+i%2] // the applications know only the first node
		if err := stopMachine(ctx, holdfast, node, all); err != nil {
			return fmt.Errorf("stop %s and the leader: %w", node.Name, err)
		}
	}

	metrics, err := holdfast.Nodes[0].Metrics(ctx)
	if n := metrics.Sum("holdfast_redis_unsupported_commands_total"); n > 0 {
		err = fmt.Errorf("%v commands got the error UNSUPPORTED, which the applications have hidden", n)
	}
	return errors.Join(err, checkDependence(ctx, holdfast, all), holdfast.UnexpectedExit())
}

// moveIn fills the applications on Valkey, and then follows docs/use/migrate.md.
func moveIn(ctx context.Context, holdfast *cluster.Cluster, all instances) error {
	addresses, err := cluster.FreeAddresses(1)
	if err != nil {
		return err
	}
	source := addresses[0]
	valkey := &cluster.Process{
		Name: "Valkey", Log: filepath.Join(holdfast.Options.Dir, "valkey.log"),
		Args: []string{"valkey-server", "--bind", "127.0.0.1", "--port", portOf(source), "--save", ""},
	}
	defer valkey.Stop(stopTimeout)
	if err := startServer(ctx, valkey, source); err != nil {
		return err
	}

	err = all.each(func(in *instance) error {
		err := in.start(ctx, source)
		for i := 0; err == nil && i < itemsBeforeImport; i++ {
			err = in.addItem(ctx)
		}
		return err
	})
	if err != nil {
		return err
	}

	if err := holdfast.RunCommand(ctx, "import", "--from", "redis://"+source, "--dry-run"); err != nil {
		return err
	}
	all.stop()
	if err := holdfast.RunCommand(ctx, "import", "--from", "redis://"+source); err != nil {
		return err
	}
	valkey.Stop(stopTimeout)

	return all.each(func(in *instance) error {
		if err := in.start(ctx, holdfast.Nodes[0].RedisAddr); err != nil {
			return err
		}
		return in.verify(ctx, "after the import")
	})
}

// stopMachine freezes a node and the leading coordinator while users work. Unlike a killed process, a frozen one does
// not close its connections, so the others notice only its silence.
func stopMachine(ctx context.Context, holdfast *cluster.Cluster, node *cluster.Member, all instances) error {
	if err := holdfast.WaitBalanced(ctx); err != nil {
		return err
	}
	leader := holdfast.Leader(ctx, nil)
	if leader == nil {
		return errors.New("no coordinator leads")
	}

	const warmUp = time.Second
	end := time.Now().Add(warmUp + faultTime)
	var working errgroup.Group
	for range users {
		working.Go(func() error {
			return all.each(func(in *instance) error { return in.workUntil(ctx, end) })
		})
	}
	wait.Sleep(ctx, warmUp)
	if err := errors.Join(node.Pause(), leader.Pause(), working.Wait()); err != nil {
		return err
	}

	when := fmt.Sprintf("without %s and %s", node.Name, leader.Name)
	if err := all.each(func(in *instance) error { return in.verify(ctx, when) }); err != nil {
		return err
	}
	if err := errors.Join(node.Kill(), leader.Kill(), holdfast.Start()); err != nil {
		return err
	}
	return holdfast.WaitFullyReplicated(ctx)
}

// checkDependence deletes all keys. An application that still finds its items has ignored its settings for Redis.
func checkDependence(ctx context.Context, holdfast *cluster.Cluster, all instances) error {
	if err := holdfast.RunRedis(ctx, holdfast.Nodes[0], "FLUSHALL -> +OK"); err != nil {
		return err
	}
	return all.each(func(in *instance) error {
		if in.read(ctx, in.items[0]) == nil {
			return errors.New("an item has survived FLUSHALL, so it is not stored in Holdfast")
		}
		return nil
	})
}

// startServer starts a process, and waits until it listens.
func startServer(ctx context.Context, p *cluster.Process, addr string) error {
	if err := p.Start(); err != nil {
		return err
	}
	err := wait.Until(ctx, p.Name+" listens", func(context.Context) error {
		if !p.Running() {
			return nil
		}
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	if !p.Running() {
		return fmt.Errorf("%s has exited:\n%s", p.Name, p.LogTail(10))
	}
	return err
}

func portOf(addr string) string {
	_, port, _ := net.SplitHostPort(addr) // the address comes from FreeAddresses
	return port
}
