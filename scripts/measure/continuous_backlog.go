package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// measureBacklog prints the highest write rate that a continuous backup can follow. Clients on the same machine cannot
// write that fast, so it times how long the backup takes to store a backlog instead.
func (m *continuousCommand) measureBacklog(ctx context.Context, dir string) error {
	options := m.Options(3)
	options.NodeFlags = append(slices.Clone(options.NodeFlags), "--watch-history", "2GiB") // it holds the backlog

	for _, writes := range saturatingLoads {
		var rates []float64
		err := withBackup(ctx, options, dir, time.Second, func(c *cluster.Cluster, chain *observedChain) (err error) {
			rates, err = m.backlogRates(ctx, c, chain, writes)
			return err
		})
		if err != nil {
			return fmt.Errorf("%v: %w", writes, err)
		}
		fmt.Printf("%v: the backup stores a median of %.0f/s, from %.0f to %.0f\n",
			writes, bench.Median(rates), slices.Min(rates), slices.Max(rates))
	}
	return nil
}

// backlogRates writes once, and returns the writes per second that the backup stores in each round.
func (m *continuousCommand) backlogRates(
	ctx context.Context, c *cluster.Cluster, chain *observedChain, writes randomWrites,
) (rates []float64, _ error) {
	if err := chain.awaitAllWrites(ctx, c); err != nil {
		return nil, err
	}
	beforeWrites := chain.newest
	written, err := writes.run(ctx, c.HTTPAddresses(), load.Pace{Duration: m.Duration})
	if err != nil {
		return nil, err
	}
	if err := chain.awaitAllWrites(ctx, c); err != nil {
		return nil, err
	}

	for round := range m.Rounds {
		if err := chain.deleteFilesAfter(ctx, beforeWrites); err != nil {
			return nil, err
		}

		// Each new interval makes the recorder resume from the newest file. It finds a point at once, and only then
		// reads the entries, so the age of that point when its file appears is the time that the backlog took.
		resumedAt := time.Now()
		bytesBefore := chain.bytes
		if err := chain.setSchedule(ctx, c, time.Minute+time.Duration(round)*time.Second); err != nil {
			return nil, err
		}
		if _, err := chain.awaitPointAfter(ctx, resumedAt); err != nil {
			return nil, err
		}
		rates = append(rates, writes.count(written)/time.Since(chain.newest.Time).Seconds())

		if stored := chain.bytes - bytesBefore; float64(stored) < writes.count(written)*float64(writes.valueSize) {
			return nil, fmt.Errorf("the backup stored only %d bytes, which cannot be the whole backlog", stored)
		}
	}
	return rates, nil
}

// deleteFilesAfter makes the chain end at an earlier point.
func (o *observedChain) deleteFilesAfter(ctx context.Context, point backup.Cursor) error {
	for f, err := range o.repository.ChangesAfter(ctx, point) {
		if err != nil {
			return err
		}
		if err := o.repository.Bucket.Delete(ctx, f.Path()); err != nil {
			return err
		}
	}
	o.newest = point
	return nil
}
