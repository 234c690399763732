// Command overload checks that no client can kill a server. It runs three nodes and a coordinator under enforced memory
// limits, and sends every HTTP route and every Redis command in bursts against the largest legal values. It needs root.
// Its command "everyday" checks that ordinary clients do not notice the limits, and "crowd" that a node serves all the
// users that it admits.
//
// The routes come from the OpenAPI document and the commands from COMMAND, so new ones are covered automatically. Each
// is sent in two bursts: one from clients that read, and one from clients that stall. At the end, the requests are
// mixed while a fourth node joins and backups run. A burst fails unless all of this holds:
//
//   - No process is killed, and anonymous memory plus socket buffers stay below 80 % of each limit.
//   - No node fails over. Outside the mix, the map does not change at all.
//   - Clients that read keep their connections, and each gets its response within 30 s. Over HTTP, that time counts
//     from the last progress of the client's upload, because 16 MiB over HTTP/2 take 114 round trips, in each of which
//     both sides wait for a CPU.
//   - At most 5 % of the responses are timeouts: 503, 504 or OUTCOMEUNKNOWN.
//   - The acknowledged writes of a bystander exist afterwards, and its rejected writes do not.
//   - Each node serves a large write and a read again after the burst.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

const mib = 1 << 20

func main() {
	cli.Main("Check servers with enforced memory limits. Needs root.", &struct {
		Bursts   command         `cmd:"" default:"withargs" help:"Send bursts of all requests."`
		Everyday everydayCommand `cmd:"" help:"Compare how two builds serve ordinary clients."`
		Crowd    crowdCommand    `cmd:"" help:"Serve thousands of users who watch keys at one node."`
	}{})
}

type command struct {
	Limits []int64       `default:"512,2048" help:"Memory limits of the nodes, in MiB. Each gets a cluster of its own."`
	Only   string        `placeholder:"REGEXP" help:"Send only the bursts whose names match. The mix always uses all."`
	Mix    time.Duration `default:"60s" help:"Minimum duration of the mix of all requests. 0 skips the mix."`
	Binary string        `help:"The holdfast binary. Default: bin/holdfast."`
	Dir    string        `help:"Directory for data, logs and heap profiles. Default: a temporary directory."`
}

// Run checks each limit, also after a failure.
func (c *command) Run(ctx context.Context) error {
	only, err := regexp.Compile(c.Only)
	if err != nil {
		return fmt.Errorf("--only: %w", err)
	}
	if c.Binary == "" {
		if c.Binary, err = cluster.Binary(); err != nil {
			return err
		}
	}

	return cli.InDirectory(c.Dir, false, func(dir string) (errs error) {
		for _, limit := range c.Limits {
			fmt.Printf("\n-- nodes of %d MiB\n", limit)
			t := &target{binary: c.Binary, limit: limit * mib}
			err := t.serve(ctx, dir, func() error { return c.check(ctx, t, only) })
			if err != nil {
				errs = errors.Join(errs, fmt.Errorf("%d MiB: %w", limit, err))
			}
		}
		return errs
	})
}

// check sends all bursts and then the mix. It continues after a failure as long as all servers run.
func (c *command) check(ctx context.Context, t *target, only *regexp.Regexp) (errs error) {
	attacks, err := allAttacks(ctx, t)
	if err != nil {
		return err
	}
	if err := errors.Join(t.fill(ctx), t.fillWideKeys(ctx)); err != nil {
		return err
	}

	for _, a := range attacks {
		for _, stalls := range []bool{false, true} {
			name := a.name
			if stalls {
				name += ", stalled"
			}
			if !only.MatchString(name) || (a.isFlood && !stalls) {
				continue
			}

			errs = errors.Join(errs, t.observe(ctx, name, a.isDestructive, func(tally *tally) error {
				if a.prepare != nil {
					if err := a.prepare(ctx); err != nil {
						return err
					}
				}
				a.burst(ctx, t, t.burstSize(a), stalls, tally)
				return nil
			}))
			if err := cmp.Or(ctx.Err(), t.UnexpectedExit()); err != nil {
				return errors.Join(errs, err)
			}
			if err := a.repairData(ctx); err != nil {
				return errors.Join(errs, err)
			}
		}
	}

	if only.MatchString(documentsName) {
		errs = errors.Join(errs, t.observe(ctx, documentsName, false, func(*tally) error { return t.writeBesideDocuments(ctx) }))
	}
	if c.Mix == 0 {
		return errs
	}
	err = t.observe(ctx, mixName, false, func(tally *tally) error { return mix(ctx, t, attacks, c.Mix, tally) })
	errs = errors.Join(errs, err)
	return errors.Join(errs, t.observe(ctx, "the rest of the moves and of a backup", false, func(*tally) error {
		ctx, cancel := context.WithTimeout(ctx, maintenanceTimeout)
		defer cancel()
		return t.Wait(ctx, "the moves and a backup are complete", t.checkMaintenance)
	}))
}

func allAttacks(ctx context.Context, t *target) ([]*attack, error) {
	routes, err := httpAttacks(t)
	if err != nil {
		return nil, err
	}
	routes = append(routes, watchAttacks(t)...)
	commands, err := redisAttacks(ctx, t)
	if err != nil {
		return nil, err
	}
	return slices.Concat(routes, commands, floods(t), signedAttacks(t)), nil
}

const (
	documentsName = "small writes beside large values"
	mixName       = "all mixed, during a move and a backup"
	// mixedBursts is how many bursts run at a time in the mix. They share the clients of one full burst.
	mixedBursts = 12
	// maintenanceTimeout is the time after the mix in which the moves and a backup must complete.
	maintenanceTimeout = 5 * time.Minute
)

// mix sends all attacks in a random order, again and again, while replicas move to a fourth node and backups run.
func mix(ctx context.Context, t *target, attacks []*attack, atLeast time.Duration, tally *tally) error {
	if err := errors.Join(t.fillWideKeys(ctx), t.beginMaintenance(ctx)); err != nil {
		return err
	}

	var bursts errgroup.Group
	bursts.SetLimit(mixedBursts)
	for began := time.Now(); time.Since(began) < atLeast && ctx.Err() == nil; {
		for _, i := range rand.Perm(len(attacks)) {
			if a := attacks[i]; !a.isDestructive {
				bursts.Go(func() error {
					a.burst(ctx, t, t.burstSize(a)/mixedBursts, a.isFlood || rand.N(2) == 0, tally)
					return nil
				})
			}
		}
	}
	return bursts.Wait()
}
