package main

import (
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/ledger"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
)

// The first client with mirrors knows all nodes, and the second one stays at a single node for each mirror.
const (
	firstMirror   = 11_001
	mirrorClients = 2
)

// minViews is how many views a run with faults must check.
const minViews = 20

// startMirrors starts the clients that check mirrors of the accounts. The ledger is nil if there are no tellers.
func startMirrors(
	ctx context.Context, load *errgroup.Group, m *workload.Mirrors, w *workload.Workload, l *ledger.Ledger, seed uint64,
) {
	if l == nil {
		return
	}
	for i := range mirrorClients {
		number := firstMirror + 2*i
		load.Go(func() error { return asViolation(w, number, m.Run(ctx, w, l, number, seed)) })
	}
}

// checkEnoughViews returns an error if the mirrors prove nothing.
func checkEnoughViews(m *workload.Mirrors, l *ledger.Ledger, want int64) error {
	if l != nil && m.Views() < want {
		return inconclusive("%v; want at least %d views", m, want)
	}
	return nil
}
