package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// clientsCommand runs applications on Redis clients against Holdfast and Redis Cluster at the same time, while the
// servers of both restart and are killed.
//
// It fails if Holdfast loses an acknowledged write, if a counter exceeds the INCRs of a client without retries, or if
// a client with default settings sees over chanceErrors more errors than with Redis. Refused connections to a client's
// only address are not compared, because they only measure how long that process is down.
type clientsCommand struct {
	Libraries []string      `default:"go-redis,rueidis,ioredis,node-redis,redis-py,redis-cli" enum:"go-redis,rueidis,ioredis,node-redis,redis-py,redis-cli" help:"Clients to try."`
	Pause     time.Duration `default:"100ms" help:"Pause between a reply and an application's next request."`
	Down      time.Duration `default:"5s" help:"Time for which a killed server stays down."`
	Scripts   string        `default:"scripts/bench/compare/clients" type:"existingdir" help:"Directory of the applications in other languages, after npm ci."`
	Dir       string        `help:"Directory for data and logs. Default: a temporary directory, which is kept after a failure."`
	Verbose   bool          `help:"Print each error that an application sees."`
}

// chanceErrors is how many more errors than with Redis an application may see. Whether a kill hits a request in
// flight is chance with both stores, and so is the fate of the request that then waits for a connection.
const chanceErrors = 2 * 3 // there are three kills

// Run prints a line for each application, and fails if Holdfast has violated a guarantee.
func (c *clientsCommand) Run(ctx context.Context) error {
	logging.Disable() // go-redis logs each failed dial
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	return cli.InDirectory(c.Dir, false, func(dir string) error {
		ours, theirs, err := inBothStores(ctx, dir, "Redis", "redis", c.try)
		if err != nil {
			return err
		}
		return reportResults(ours, theirs)
	})
}

// try runs all applications side by side against a store, and returns what each has seen.
func (c *clientsCommand) try(ctx context.Context, s *store) ([]*user, error) {
	ctx, cancel := context.WithCancel(ctx) // the applications exit when it is done
	defer cancel()
	var users []*user
	for _, library := range c.Libraries {
		for _, v := range []settings{{library, false, true}, {library, false, false}, {library, true, true}, {library, true, false}} {
			p, err := startApp(ctx, v, s, c.Scripts)
			if err != nil {
				return nil, fmt.Errorf("%s: start %s: %w", s.name, v, err)
			}
			u := &user{settings: v, app: p, prefix: v.String() + ":", values: map[string]string{}}
			if !v.isCluster {
				u.prefix += s.tag
			}
			users = append(users, u)
		}
	}
	// eventually retries a step until it succeeds for each user: a client without retries fails at each MOVED.
	eventually := func(what string, step func(*user, context.Context) error) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		var all errgroup.Group
		for _, u := range users {
			all.Go(func() error {
				var last error // the timeout must not hide the reason
				return wait.Until(ctx, fmt.Sprintf("%s: %s %s", s.name, u, what), func(ctx context.Context) error {
					if err := step(u, ctx); err == nil || last == nil || ctx.Err() == nil {
						last = err
					}
					return last
				})
			})
		}
		return all.Wait()
	}
	if err := eventually("runs the commands", (*user).tryCommands); err != nil {
		return nil, err
	}
	fmt.Printf("%s: strings, pipelines, transactions and SCAN work in %d applications\n", s.name, len(users))
	if err := c.writeDuringFaults(ctx, s, users); err != nil {
		return nil, fmt.Errorf("%s: %w", s.name, err)
	}
	reader := redis.NewClusterClient(&redis.ClusterOptions{Addrs: s.clusterAddresses})
	defer reader.Close()
	return users, eventually("writes after the faults", func(u *user, ctx context.Context) error {
		if err := errors.Join(u.write(ctx), u.write(ctx), u.write(ctx)); err != nil {
			return err
		}
		u.twice = 0
		return u.verify(ctx, reader)
	})
}

// writeDuringFaults makes a rolling restart, and then kills each server in turn.
func (c *clientsCommand) writeDuringFaults(ctx context.Context, s *store, users []*user) error {
	var isBursting, isOver atomic.Bool
	// burst lets the applications write without a pause for a moment, so that the next fault hits requests in flight.
	burst := func() {
		isBursting.Store(true)
		wait.Sleep(ctx, 2*c.Pause)
		isBursting.Store(false)
	}
	began := time.Now()
	note := func(text string) { fmt.Printf("%5.1f s  %s: %s\n", time.Since(began).Seconds(), s.name, text) }
	var load errgroup.Group
	for _, u := range users {
		load.Go(func() error {
			for !isOver.Load() {
				err := u.write(ctx)
				if err != nil {
					u.count(err, s)
					if c.Verbose {
						first, _, _ := strings.Cut(err.Error(), "\n")
						note(u.String() + ": " + first)
					}
				}
				if err != nil || !isBursting.Load() {
					wait.Sleep(ctx, c.Pause)
				}
			}
			return nil
		})
	}
	defer func() {
		isOver.Store(true)
		_ = load.Wait()
	}()
	for i, server := range s.servers {
		note("restart " + server.Name)
		if err := s.restart(ctx, i, burst); err != nil {
			return err
		}
		wait.Sleep(ctx, time.Second) // applications reconnect
	}
	for i, server := range s.servers {
		burst()
		note("kill -9 " + server.Name)
		if err := server.Kill(); err != nil {
			return err
		}
		wait.Sleep(ctx, c.Down)
		if err := server.Start(); err != nil {
			return err
		}
		if err := s.settle(ctx, i); err != nil {
			return err
		}
		wait.Sleep(ctx, time.Second)
	}
	return nil
}

// reportResults prints the results of each application with Holdfast and with Redis, and returns Holdfast's failures.
func reportResults(ours, theirs []*user) error {
	fmt.Println("\n| client | mode | retries | requests: Holdfast; " +
		"Redis | errors | refused at the only address | writes lost | INCRs beyond those sent |\n|---|---|---|---|---|---|---|---|")
	var failures []error
	for i, u := range ours {
		r := theirs[i]
		fmt.Printf("| %s | %s | %s | %d; %d | %d; %d | %d; %d | %d; %d | %d; %d |\n", u.library, u.mode(), u.retries(),
			u.requests, r.requests, len(u.errors), len(r.errors), u.refused, r.refused, len(u.lost), len(r.lost), u.twice, r.twice)
		if len(u.lost) > 0 {
			failures = append(failures, fmt.Errorf("%s has lost writes: %s", u, strings.Join(u.lost, "; ")))
		}
		if u.twice > 0 && !u.hasDefaults {
			failures = append(failures, fmt.Errorf("%s: the counters have %d INCRs beyond those sent", u, u.twice))
		}
		if len(u.errors) > len(r.errors)+chanceErrors && u.hasDefaults {
			failures = append(failures, fmt.Errorf("%s saw %d errors, and %d with Redis:\n%w", u, len(u.errors), len(r.errors), errors.Join(u.errors...)))
		}
	}
	return errors.Join(failures...)
}
