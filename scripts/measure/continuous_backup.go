package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// measureRisk prints the highest age of the newest stored point, which bounds what the loss of a site would cost.
func (m *continuousCommand) measureRisk(ctx context.Context, dir string) error {
	return withBackup(ctx, m.Options(3), dir, time.Second, func(c *cluster.Cluster, chain *observedChain) error {
		for _, fault := range []string{noFault, writerKilled, otherNodeKilled} {
			var seconds []float64
			for range m.Rounds {
				age, err := riskDuring(ctx, c, chain, fault)
				if err != nil {
					return err
				}
				seconds = append(seconds, age.Seconds())
			}
			fmt.Printf("writes at risk, %s: median %.1f s, at most %.1f s\n",
				fault, bench.Median(seconds), slices.Max(seconds))
		}
		return nil
	})
}

// The faults of measureRisk.
const (
	noFault         = "no fault"
	writerKilled    = "the node that writes the backup is killed"
	otherNodeKilled = "another node is killed"
)

// riskDuring is one round of measureRisk.
func riskDuring(
	ctx context.Context, c *cluster.Cluster, chain *observedChain, fault string,
) (age time.Duration, _ error) {
	if err := c.WaitBalanced(ctx); err != nil {
		return 0, err
	}
	victim, err := c.BackupWorker(ctx)
	if err != nil {
		return 0, err
	}
	if fault == otherNodeKilled {
		victim = c.Nodes[(slices.Index(c.Nodes, victim)+1)%len(c.Nodes)]
	}

	writes := randomWrites{valueSize: smallValue}
	err = writes.while(ctx, addressesWithout(c, victim), steadyRate, func(ctx context.Context) error {
		_, err := chain.awaitPointAfter(ctx, time.Now().Add(time.Second))
		if err != nil {
			return err
		}

		if fault != noFault {
			wait.Sleep(ctx, 800*time.Millisecond) // the worst moment is just before the next point
			if err := victim.Kill(); err != nil {
				return err
			}
		}
		age, err = chain.awaitPointAfter(ctx, time.Now().Add(4*time.Second))
		return err
	})
	return age, errors.Join(err, c.Start())
}

// measureBytes compares the size of the change files with that of the values.
func (m *continuousCommand) measureBytes(ctx context.Context, dir string) error {
	return withBackup(ctx, m.Options(3), dir, usualInterval, func(c *cluster.Cluster, chain *observedChain) error {
		const keys = 1_000_000
		for _, writes := range []randomWrites{
			{keys: keys, valueSize: smallValue},
			{keys: keys, valueSize: smallValue, usesGo: true},
			{keys: keys, valueSize: 1000, usesGo: true},
		} {
			before := chain.bytes
			round, err := writes.run(ctx, c.HTTPAddresses(), load.Pace{Duration: m.Duration, Rate: steadyRate})
			if err != nil {
				return err
			}
			if err := chain.awaitAllWrites(ctx, c); err != nil {
				return err
			}

			each := float64(chain.bytes-before) / float64(round.Operations())
			fmt.Printf("%v: %.0f bytes stored for each, %.2f times the value\n",
				writes, each, each/float64(writes.valueSize))
		}
		return nil
	})
}

// measureCost saturates two clusters in turn, of which one has a continuous backup.
func (m *continuousCommand) measureCost(ctx context.Context, dir string) error {
	options := m.Options(3)
	return cluster.Run(ctx, options, func(without *cluster.Cluster) error {
		return withBackup(ctx, options, dir, usualInterval, func(with *cluster.Cluster, chain *observedChain) error {
			if err := m.comparePuts(ctx, [2]*cluster.Cluster{without, with}); err != nil {
				return err
			}
			return chain.awaitAllWrites(ctx, with) // a backup that has stopped would cost nothing
		})
	})
}

func (m *continuousCommand) comparePuts(ctx context.Context, clusters [2]*cluster.Cluster) error {
	writes := randomWrites{keys: 100_000, valueSize: smallValue}
	var rates, p99s []float64
	for round := range m.Rounds {
		var stats [2]bench.Stats
		for _, i := range []int{round % 2, 1 - round%2} {
			c := clusters[i]
			err := stats[i].Add(c.Processes(), func() (*load.Round, error) {
				return writes.run(ctx, c.HTTPAddresses(), load.Pace{Duration: m.Duration})
			})
			if err := errors.Join(err, bench.WaitFlushed(ctx, c, time.Second)); err != nil {
				return err
			}
		}

		without := &stats[0]
		with := &stats[1]
		fmt.Printf("round %d %s\nwithout %v\nwith    %v\n", round+1, bench.StatsHeader, without, with)
		rates = append(rates, with.MedianRate()/without.MedianRate())
		p99s = append(p99s, with.Latencies.Milliseconds(99)/without.Latencies.Milliseconds(99))
	}
	fmt.Printf("medians relative to no backup: rate %.2f, p99 %.2f\n", bench.Median(rates), bench.Median(p99s))
	return nil
}
