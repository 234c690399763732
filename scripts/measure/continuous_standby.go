package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// measureSwitch prints the pause of a planned switch from 16 to 64 partitions. It fails if a write is lost.
func (m *continuousCommand) measureSwitch(ctx context.Context, dir string) error {
	before, after := m.Options(3), m.Options(3)
	before.Partitions = 16
	after.Partitions = 64

	var seconds []float64
	for range m.Rounds {
		s := &switchingClients{acknowledged: map[string]bool{}}
		err := withBackup(ctx, before, dir, usualInterval, func(source *cluster.Cluster, chain *observedChain) error {
			return cluster.Run(ctx, after, func(standby *cluster.Cluster) error {
				s.source = source
				s.standby = standby
				return s.measure(ctx, chain)
			})
		})
		if err != nil {
			return err
		}
		seconds = append(seconds, s.longest.Seconds())
	}
	fmt.Printf("pause: median %.1f s, at most %.1f s; no write was lost\n", bench.Median(seconds), slices.Max(seconds))
	return nil
}

// switchingClients write new keys to whichever of two clusters accepts them.
type switchingClients struct {
	source, standby *cluster.Cluster

	mu           sync.Mutex
	acknowledged map[string]bool
	longest      time.Duration // the longest time from the first attempt of a write to its acknowledgement
}

func (s *switchingClients) measure(ctx context.Context, chain *observedChain) error {
	if err := chain.follow(ctx, s.standby); err != nil {
		return err
	}

	// The switch begins just before a point is due, when the most changes are outstanding.
	var promoting errgroup.Group
	promoting.Go(func() error {
		wait.Sleep(ctx, time.Until(chain.newest.Time.Add(2*usualInterval-2*time.Second)))
		return s.standby.RunCommand(ctx, "backup", "promote", "--from", strings.Join(s.source.HTTPAddresses(), ","))
	})
	if err := errors.Join(s.write(ctx, 2*usualInterval), promoting.Wait()); err != nil {
		return err
	}
	return s.checkNoneLost(ctx)
}

func (s *switchingClients) write(ctx context.Context, duration time.Duration) error {
	var calls []load.Call
	for i := range 16 {
		current := bench.NewHoldfastStore(s.source.Nodes[i%len(s.source.Nodes)].HTTP)
		defer current.Close()
		other := bench.NewHoldfastStore(s.standby.Nodes[i%len(s.standby.Nodes)].HTTP)
		defer other.Close()

		calls = append(calls, func(ctx context.Context, number int) error {
			key := bench.KeyName(bench.SpreadPrefix, number)
			began := time.Now()
			for current.Put(ctx, key, randomValue(smallValue)) != nil {
				if !wait.Sleep(ctx, 20*time.Millisecond) || time.Since(began) > time.Minute {
					return errors.New("neither cluster accepts writes")
				}
				current, other = other, current
			}

			s.mu.Lock()
			defer s.mu.Unlock()
			s.acknowledged[key] = true
			s.longest = max(s.longest, time.Since(began))
			return nil
		})
	}
	_, err := load.Repeat(ctx, load.Pace{Duration: duration, Rate: steadyRate}, calls)
	return err
}

func (s *switchingClients) checkNoneLost(ctx context.Context) error {
	via, err := client.New(client.Config{Servers: s.standby.HTTPAddresses()})
	if err != nil {
		return err
	}
	defer via.Close()

	lost := len(s.acknowledged)
	for item, err := range via.List(ctx, bench.SpreadPrefix) {
		if err != nil {
			return err
		}
		if s.acknowledged[item.Key] {
			lost--
		}
	}
	if lost > 0 {
		return fmt.Errorf("%d of %d acknowledged writes are lost", lost, len(s.acknowledged))
	}
	return nil
}

// measureRate saturates a source, and prints how far its backup falls behind. Then it times a standby that applies
// those changes. The source has stopped by then, because the two would not share a machine.
func (m *continuousCommand) measureRate(ctx context.Context, dir string) error {
	for _, writes := range saturatingLoads {
		var chain *observedChain
		var round *load.Round
		var age time.Duration
		err := withBackup(ctx, m.Options(3), dir, time.Second, func(c *cluster.Cluster, o *observedChain) (err error) {
			chain = o
			round, age, err = m.saturate(ctx, c, chain, writes)
			return err
		})
		if err != nil {
			return fmt.Errorf("%v: %w", writes, err)
		}

		var took time.Duration
		err = cluster.Run(ctx, m.Options(3), func(standby *cluster.Cluster) (err error) {
			took, err = timeStandby(ctx, chain, standby)
			return err
		})
		if err != nil {
			return err
		}

		count := writes.count(round)
		fmt.Printf("%v: the source writes %.0f/s with at most %.1f s at risk; a standby applies %.0f/s\n",
			writes, count/round.Elapsed.Seconds(), age.Seconds(), count/took.Seconds())
	}
	return nil
}

// saturate writes as fast as possible, and also returns the highest age of the newest point.
func (m *continuousCommand) saturate(
	ctx context.Context, c *cluster.Cluster, chain *observedChain, writes randomWrites,
) (round *load.Round, age time.Duration, _ error) {
	if err := chain.awaitAllWrites(ctx, c); err != nil { // an older point would count as a delay
		return nil, 0, err
	}

	var writing errgroup.Group
	writing.Go(func() (err error) {
		round, err = writes.run(ctx, c.HTTPAddresses(), load.Pace{Duration: m.Duration})
		return err
	})
	age, err := chain.awaitPointAfter(ctx, time.Now().Add(m.Duration-time.Second))
	if err := errors.Join(err, writing.Wait()); err != nil {
		return nil, 0, err
	}
	return round, age, chain.awaitAllWrites(ctx, c)
}

// timeStandby returns how long a new standby takes to apply a whole chain.
func timeStandby(ctx context.Context, chain *observedChain, standby *cluster.Cluster) (time.Duration, error) {
	if err := chain.deleteLaterBases(ctx); err != nil {
		return 0, err
	}
	began := time.Now()
	err := chain.follow(ctx, standby)
	return time.Since(began), err
}
