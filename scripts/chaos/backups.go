package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/bucket"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/ledger"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// maxBackupGap is the longest time without a complete backup, whatever the faults.
const maxBackupGap = 3 * time.Minute

// backups makes one backup after another, and checks the accounts and the numbers in each.
type backups struct {
	*nemesis
	nodes     []*cluster.Member
	numbers   *numberClient
	made      atomic.Int64
	hasFailed atomic.Bool
}

// run makes and checks backups until ctx is done.
func (b *backups) run(ctx context.Context) (err error) {
	defer func() { b.hasFailed.Store(err != nil) }()
	dir := filepath.Join(b.dir, "backups")
	files, err := bucket.Open(dir)
	if err != nil {
		return err
	}
	r := backup.Repository{Bucket: files}
	if err := r.Init(context.WithoutCancel(ctx)); err != nil {
		return err
	}

	var kept []string
	attempts := 0
	lastAt := time.Now()
	defer func() {
		fmt.Printf("%d backups had %d consecutive numbers, of %d in all; %d attempts ended without a backup\n",
			b.made.Load(), numberKeys, b.numbers.acknowledged.Load(), attempts-int(b.made.Load()))
	}()
	for wait.Sleep(ctx, 10*time.Millisecond) {
		name := strconv.Itoa(attempts)
		before := b.numbers.acknowledged.Load()
		if before < numberKeys {
			continue
		}
		requested := time.Now()
		out, err := b.create(ctx, dir, name).CombinedOutput()
		if ctx.Err() != nil {
			break
		}
		attempts++
		if err != nil {
			b.log("backup %s failed: %.300s", name, strings.TrimSpace(string(out)))
			if time.Since(lastAt) > maxBackupGap {
				return fmt.Errorf("no backup for %v: %w", maxBackupGap, err)
			}
			continue
		}
		after := b.numbers.acknowledged.Load()
		// The deletion comes first: it must keep what the new backup shares with the old ones.
		_, err = r.Delete(context.WithoutCancel(ctx), kept...)
		if err = errors.Join(err, b.check(context.WithoutCancel(ctx), r, name, requested, before, after+1)); err != nil {
			return err
		}
		kept = []string{name}
		lastAt = time.Now()
		b.made.Add(1)
	}
	return nil
}

// create returns the command that makes a backup. It begins at a random node.
func (b *backups) create(ctx context.Context, dir, name string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, cmp.Or(b.newBinary, b.cluster.Options.Binary), "backup", "create", dir, "--name", name, "--rate", "1GiB")
	for _, i := range b.random.Perm(len(b.nodes)) {
		cmd.Args = append(cmd.Args, "--server", b.nodes[i].HTTP)
	}
	if b.cluster.ClientCerts != "" {
		cmd.Args = append(cmd.Args, "--certs-dir", b.cluster.ClientCerts)
	}
	return cmd
}

// check reads a whole backup, and checks its accounts and its numbers.
func (b *backups) check(ctx context.Context, r backup.Repository, name string, requested time.Time, lowest, highest int64) error {
	var mu sync.Mutex
	var numbers []int64
	accounts := ledger.State{}
	m, err := r.Open(ctx, name)
	if err == nil {
		err = m.EachPartition(ctx, 0, func(ctx context.Context, id partition.ID) error {
			return r.Read(ctx, m, id, backup.Visitor{Value: func(v backup.Value) error {
				isNumber := strings.HasPrefix(string(v.Key), numberPrefix)
				if !isNumber && !strings.HasPrefix(string(v.Key), ledger.Prefix) {
					return nil
				}
				n, err := strconv.ParseInt(string(v.Value), 10, 64)
				mu.Lock()
				defer mu.Unlock()
				if isNumber {
					numbers = append(numbers, n)
				} else {
					accounts[string(v.Key)] = n
				}
				return err
			}})
		})
	}
	if err != nil {
		return violation("backup %s cannot be read: %v", name, err)
	}
	if b.ledger != nil {
		if err := b.ledger.Audit(accounts, requested); err != nil {
			return violation("backup %s: %v", name, err)
		}
	}
	return checkNumbers(name, numbers, lowest, highest)
}

// checkNumbers checks that the numbers of a backup are consecutive, and the highest one between two limits.
func checkNumbers(name string, numbers []int64, lowest, highest int64) error {
	last, err := highestNumber("backup "+name, numbers)
	if err != nil {
		return err
	}
	if last < lowest || last > highest {
		return violation("backup %s ends with the number %d, but was made between %d and %d", name, last, lowest, highest)
	}
	return nil
}

// printHolds prints how long the backups have stopped commits, as far as the running processes know it.
func printHolds(ctx context.Context, nodes []*cluster.Member) {
	all := uint64(0)
	short := uint64(0)
	longest := 0.0
	for _, m := range nodes {
		metrics, _ := m.Metrics(ctx) // a node that does not respond is left out
		longest = max(longest, metrics.Sum("holdfast_longest_hold_seconds"))
		for _, series := range metrics["holdfast_hold_seconds"].GetMetric() {
			all += series.GetHistogram().GetSampleCount()
			for _, b := range series.GetHistogram().GetBucket() {
				if b.GetUpperBound() == 0.05 {
					short += b.GetCumulativeCount()
				}
			}
		}
	}
	fmt.Printf("%d of %d holds of primaries since the nodes' last starts took longer than 50 ms; the longest took %.0f ms\n", all-short, all, 1000*longest)
}
