package main

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/ledger"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
)

// snapshotVersion is the cluster version from which a page of a list is a snapshot without expired values.
const snapshotVersion = partition.ClusterVersion6

// tokenClients is enough for one client to count while the other one renames.
const tokenClients = 2

// expectSnapshots makes the clients demand snapshots if the cluster has started with a version that promises them.
func (n *nemesis) expectSnapshots(ctx context.Context) error {
	return await(ctx, n.cluster, "the cluster version is known", func(ctx context.Context) error {
		var got mapjson.Cluster
		err := n.cluster.Nodes[0].Get(ctx, "/v1/cluster", &got)
		n.hasSnapshots.Store(got.ClusterVersion >= snapshotVersion)
		return err
	})
}

// startListers starts the clients that list with the Go client, and those that check DBSIZE and KEYS.
func (t *faultsTest) startListers(ctx context.Context, load *errgroup.Group) {
	w := t.workload
	for i := range (t.flags.Lists + 1) / 2 {
		load.Go(func() error { return runLister(ctx, w, t.ledger, firstLister+i, t.flags.Seed) })
	}
	if t.flags.Redis == 0 {
		return
	}
	for i := range tokenClients {
		number := firstTokenClient + 2*i
		load.Go(func() error { return asViolation(w, number, w.RunTokenClient(ctx, number, t.flags.Seed)) })
	}
}

func runLister(ctx context.Context, w *workload.Workload, l *ledger.Ledger, number int, seed uint64) error {
	return asViolation(w, number, w.RunLister(ctx, l, number, seed))
}

// asViolation turns the error with which a client has just stopped into a violation.
func asViolation(w *workload.Workload, client int, err error) error {
	if err == nil {
		return nil
	}
	return violation("client %d at %.1f s: %v", client, time.Since(w.Start).Seconds(), err)
}

// checkEnoughLists returns an error if a cluster promises snapshots, but the clients of startListers prove too little.
func (n *nemesis) checkEnoughLists(f *faultsCommand, want int64) error {
	checked := &n.workload.Checked
	lacksLists := checked.Expiries.Load() < want || (n.ledger != nil && checked.Accounts.Load() < want)
	lacksAny := (f.Lists > 0 && lacksLists) || (f.Redis > 0 && checked.Tokens.Load() < want)
	if n.hasSnapshots.Load() && lacksAny {
		return inconclusive("%v; want at least %d of each", checked, want)
	}
	return nil
}

// awaitLists keeps the load running after an upgrade, until the clients have checked enough of the new guarantees.
func (u *upgrade) awaitLists(ctx context.Context) error {
	const want = 50
	return await(ctx, u.cluster, "enough lists are checked", func(context.Context) error {
		return u.checkEnoughLists(&u.flags.faultsCommand, want)
	})
}
