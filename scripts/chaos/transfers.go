package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/ledger"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// runTeller makes transfers across partitions until ctx is done.
func runTeller(ctx context.Context, w *workload.Workload, l *ledger.Ledger, number int, seed uint64) error {
	return asViolation(w, number, w.RunTeller(ctx, l, number, seed))
}

// checkAccounts checks a recovered cluster whose tellers have stopped. No lock or commit record may remain, and all
// accounts must agree with the ledger.
func (n *nemesis) checkAccounts(ctx context.Context, w *workload.Workload) error {
	if n.ledger == nil {
		return nil
	}
	if err := n.awaitNoLocks(ctx); err != nil {
		return err
	}
	return await(ctx, n.cluster, "all accounts are right", func(ctx context.Context) error {
		requested := time.Now()
		state, err := w.ReadLedger(ctx, n.ledger)
		if err != nil {
			return err
		}
		if err := n.ledger.Audit(state, requested); err != nil {
			return violation("%v", err)
		}
		return nil
	})
}

func (n *nemesis) awaitNoLocks(ctx context.Context) error {
	began := time.Now()
	return await(ctx, n.cluster, "all transactions have ended", func(ctx context.Context) error {
		for _, m := range n.cluster.Nodes {
			metrics, err := m.Metrics(ctx)
			if err != nil {
				return err
			}
			for _, name := range []string{"holdfast_transaction_locks", "holdfast_transaction_commit_records"} {
				switch count := metrics.Sum(name); {
				case metrics[name] == nil:
					return fmt.Errorf("%s has no metric %s", m.Name, name)
				case count > 0 && time.Since(began) > 45*time.Second:
					return violation("transactions do not end: %s of %s stays at %v", name, m.Name, count)
				case count > 0:
					wait.Sleep(ctx, 250*time.Millisecond) // the metrics cost the nodes much CPU time
					return fmt.Errorf("%s of %s is %v", name, m.Name, count)
				}
			}
		}
		return nil
	})
}

// checkEnoughTransfers returns an error if the tellers prove nothing.
func (n *nemesis) checkEnoughTransfers(want int, wantsRedis bool) error {
	if n.ledger == nil {
		return nil
	}
	if s := n.ledger.Summarize(n.start); min(s.HTTP, s.GroupReads) < want || (wantsRedis && s.Redis < want) {
		return inconclusive("%v; want at least %d sums, and transfers over each protocol", s, want)
	}
	return nil
}

// transferWithoutCoordinators kills all coordinators, and starts them only when new transfers have committed.
func (n *nemesis) transferWithoutCoordinators(ctx context.Context, kind string) error {
	if n.ledger == nil {
		return nil
	}
	if err := n.waitForRecovery(); err != nil {
		return err
	}
	defer n.record(kind, "kill -9 all coordinators, until transfers have committed")()
	if err := forEach(n.cluster.Coordinators, (*cluster.Member).Kill); err != nil {
		return err
	}
	n.sleepBetween(ctx, 0, 3*time.Second) // the time often exceeds a lease
	since := time.Now()
	err := await(context.WithoutCancel(ctx), n.cluster, "transfers commit without coordinators", func(context.Context) error {
		if s := n.ledger.Summarize(since); s.HTTP+s.Redis < 10 {
			return errors.New(s.String())
		}
		return nil
	})
	if err != nil {
		err = violation("%v", err)
	}
	return errors.Join(err, forEach(n.cluster.Coordinators, (*cluster.Member).Start))
}
