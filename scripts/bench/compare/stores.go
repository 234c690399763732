package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// store is Holdfast or Redis Cluster, as applications and an operator see it. It has three servers that take writes.
type store struct {
	name             string
	addresses        []string // applications know only the first
	clusterAddresses []string // the addresses that CLUSTER SLOTS names
	tag              string   // the hash tag that an application with one address needs in its keys
	servers          []*cluster.Process
	// restart is step i of a rolling restart. It calls burst just before clients are affected.
	restart func(ctx context.Context, i int, burst func()) error
	// settle waits until server i takes its share of the writes again, and its data has all copies.
	settle func(ctx context.Context, i int) error
}

func restartProcess(ctx context.Context, p *cluster.Process) error {
	if err := p.Terminate(ctx); err != nil {
		return err
	}
	return p.Start()
}

func holdfastStore(c *cluster.Cluster) *store {
	s := &store{name: "Holdfast"}
	for _, n := range c.Nodes {
		s.addresses = append(s.addresses, n.RedisAddr)
		s.clusterAddresses = append(s.clusterAddresses, n.RedisClusterAddr)
		s.servers = append(s.servers, n.Process)
	}
	s.settle = func(ctx context.Context, _ int) error { return c.WaitFullyReplicated(ctx) }
	s.restart = func(ctx context.Context, i int, burst func()) error {
		burst()
		if err := restartProcess(ctx, s.servers[i]); err != nil {
			return err
		}
		return s.settle(ctx, i)
	}
	return s
}

// inBothStores runs try against Holdfast and against Redis or Valkey, at the same time. binaries is the path of the
// other store's server without "-server".
func inBothStores[T any](ctx context.Context, dir, name, binaries string, try func(context.Context, *store) (T, error)) (ours, theirs T, err error) {
	both, ctx := errgroup.WithContext(ctx)
	both.Go(func() error {
		return cluster.Run(ctx, cluster.Options{Dir: dir, Redis: true}, func(holdfast *cluster.Cluster) (err error) {
			ours, err = try(ctx, holdfastStore(holdfast))
			return errors.Join(err, holdfast.UnexpectedExit())
		})
	})
	both.Go(func() error {
		return withRedisStore(ctx, dir, binaries, func(s *store) (err error) {
			s.name = name
			theirs, err = try(ctx, s)
			return err
		})
	})
	err = both.Wait()
	return ours, theirs, err
}

// withRedisStore runs a Redis Cluster while use runs. Its settings favor Redis: it fails over after 2 s in
// place of 15 s, and the other shards serve meanwhile.
func withRedisStore(ctx context.Context, dir, binaries string, use func(*store) error) error {
	system, err := newRedisCluster(dir, binaries+"-server", binaries+"-cli", 1)
	if err != nil {
		return err
	}
	for _, p := range system.Processes {
		p.Args = append(p.Args, "--cluster-node-timeout", "2000", "--cluster-require-full-coverage", "no")
		if err := p.Start(); err != nil {
			return err
		}
		defer p.Stop(5 * time.Second)
	}
	if err := system.Ready(ctx); err != nil {
		return err
	}
	return use(redisStore(system))
}

// redisStore makes each of the first three servers the primary again after a fault. Otherwise an application
// with one address would get MOVED forever.
func redisStore(system *peer) *store {
	primaries := system.Targets[:3]
	s := &store{addresses: primaries, clusterAddresses: primaries, servers: system.Processes[:3], tag: "{b}"} // slot 3300
	s.settle = func(ctx context.Context, i int) error {
		_, err := promote(ctx, primaries[i])
		return err
	}
	// Each server restarts while it is a replica, as the manual of Redis Cluster says.
	s.restart = func(ctx context.Context, i int, burst func()) error {
		replica, err := promote(ctx, primaries[i])
		if err != nil {
			return err
		}
		if err := restartProcess(ctx, system.Processes[slices.Index(system.Targets, replica)]); err != nil {
			return err
		}
		if err := s.settle(ctx, i); err != nil {
			return err
		}
		burst()
		if _, err := promote(ctx, replica); err != nil {
			return err
		}
		if err := restartProcess(ctx, s.servers[i]); err != nil {
			return err
		}
		return s.settle(ctx, i)
	}
	return s
}

// promote makes a Redis server the primary of its shard, and waits until its replica is online. It returns
// the replica's address.
func promote(ctx context.Context, address string) (replica string, err error) {
	server := redis.NewClient(&redis.Options{Addr: address})
	defer server.Close()
	var asked time.Time
	err = wait.Until(ctx, address+" is a primary with a replica", func(ctx context.Context) error {
		info := server.InfoMap(ctx, "replication")
		if info.Item("Replication", "master_link_status") == "up" && time.Since(asked) > 2*time.Second { // a new request ends the last
			asked = time.Now()
			return errors.Join(errors.New("it is a replica"), server.ClusterFailover(ctx).Err())
		}
		var port string
		if _, err := fmt.Sscanf(strings.ReplaceAll(info.Item("Replication", "slave0"), ",", " "), "ip=127.0.0.1 port=%s state=online", &port); err != nil {
			return fmt.Errorf("no replica is online: %v", info)
		}
		replica = net.JoinHostPort("127.0.0.1", port)
		return nil
	})
	return replica, err
}
