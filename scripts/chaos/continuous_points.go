package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// window is a period that "holdfast backup list" offers for restores.
type window struct {
	From, To time.Time
	Chain    string
}

// printedPoint is the output of a restore or a promotion.
type printedPoint struct{ Time time.Time }

// listWindows returns at least one window, the newest last. The command fails if a chain is broken, which is a
// violation if it lasts. A single listing may miss a file, because pruning continues meanwhile.
func (t *continuousTest) listWindows(ctx context.Context) (_ []window, err error) {
	const attempts = 3
	for range attempts {
		var listed struct{ Windows []window }
		err = t.cluster.RunJSON(ctx, &listed, t.backupArgs("list", t.url)...)
		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case err != nil:
			err = violation("%v", err)
		case len(listed.Windows) == 0:
			err = errors.New("the repository has no window")
		default:
			return listed.Windows, nil
		}
		wait.Sleep(ctx, 300*time.Millisecond)
	}
	return nil, err
}

// newestPoint returns the time of the last point that can be restored.
func (t *continuousTest) newestPoint(ctx context.Context) (time.Time, error) {
	windows, err := t.listWindows(ctx)
	if err != nil {
		return time.Time{}, err
	}
	return windows[len(windows)-1].To, nil
}

func (t *continuousTest) awaitPointAfter(ctx context.Context, since time.Time) error {
	return await(ctx, t.cluster, "the repository has a new point", func(ctx context.Context) error {
		wait.Sleep(ctx, 300*time.Millisecond) // each listing starts a process
		newest, err := t.newestPoint(ctx)
		if err == nil && !newest.After(since) {
			err = fmt.Errorf("the newest point is from %v", newest)
		}
		return err
	})
}

// samplePoints restores random points for the duration of the trial, and until it has enough of them.
func (t *continuousTest) samplePoints(ctx context.Context) error {
	options := t.smallCluster("sample")
	for began := time.Now(); time.Since(began) < t.duration() || t.checkEnoughSamples() != nil; {
		if time.Since(began) > t.duration()+overtime {
			return t.checkEnoughSamples()
		}

		err := cluster.Run(ctx, options, func(target *cluster.Cluster) error {
			if err := t.samplePoint(ctx, target, "" /* prefix */); err != nil {
				return err
			}
			if err := t.samplePoint(ctx, target, "plain/"); err != nil {
				return err
			}
			return t.samplePoint(ctx, target, "missing/", "--missing")
		})
		if err != nil {
			return err
		}
		if err := os.RemoveAll(options.Dir); err != nil {
			return err
		}
	}
	return nil
}

// checkEnoughSamples returns an error if the sampler has seen too little to prove anything.
func (t *continuousTest) checkEnoughSamples() error {
	switch {
	case len(t.states) < minSamples:
		return inconclusive("%d points were restored, want at least %d", len(t.states), minSamples)
	case !t.windows[0].From.After(t.firstWindow.From):
		return inconclusive("no base backup was pruned")
	case t.flags.Gap && t.windows[len(t.windows)-1].Chain == t.firstWindow.Chain:
		return inconclusive("the backup had no gap")
	}
	return nil
}

// samplePoint restores a random point, either into an empty cluster or below a prefix, and keeps its state.
func (t *continuousTest) samplePoint(
	ctx context.Context, target *cluster.Cluster, prefix string, flags ...string,
) error {
	wait.Sleep(ctx, time.Second) // there is only one new point each second
	at, err := t.drawTime(ctx)
	if err != nil {
		return err
	}
	args := t.backupArgs("restore", t.url, "--allow-weaker", "--at", at.Format(time.RFC3339Nano))
	if prefix != "" {
		args = append(args, "--prefix", "", "--to", prefix)
	}

	var chosen printedPoint
	if err := target.RunJSON(ctx, &chosen, append(args, flags...)...); err != nil {
		return t.explainFailedRestore(ctx, at, err)
	}
	isBetter := func(point time.Time) bool { return point.After(chosen.Time) && !point.After(at) }
	if chosen.Time.After(at) || slices.ContainsFunc(t.points, isBetter) {
		return violation("--at %v chose %v, which is not the last point until then", at, chosen.Time)
	}
	t.points = append(t.points, chosen.Time)

	name := fmt.Sprintf("the point of %.3f s at %q", chosen.Time.Sub(t.start).Seconds(), prefix)
	return t.addState(ctx, &restoredState{name: name, claimed: chosen.Time}, target, prefix, chosen.Time)
}

// drawTime records the current windows, and returns the end of the newest window, or any time in any window.
func (t *continuousTest) drawTime(ctx context.Context) (time.Time, error) {
	windows, err := t.listWindows(ctx)
	if err != nil {
		return time.Time{}, err
	}
	if t.windows == nil {
		t.firstWindow = windows[0]
	}
	t.windows = windows

	newest := windows[len(windows)-1].To
	isNew := !slices.ContainsFunc(t.points, newest.Equal)
	t.points = append(t.points, newest)
	if isNew && t.random.IntN(2) == 0 {
		return newest, nil
	}

	w := windows[t.random.IntN(len(windows))]
	return w.From.Add(time.Duration(t.random.Float64() * float64(w.To.Sub(w.From)))), nil
}

// explainFailedRestore returns a violation, unless the time was pruned after it had been drawn.
func (t *continuousTest) explainFailedRestore(ctx context.Context, at time.Time, failure error) error {
	windows, err := t.listWindows(ctx)
	if err != nil {
		return errors.Join(failure, err)
	}
	if at.Before(windows[0].From) {
		t.log("a point was pruned before its restore: %v", failure)
		return nil
	}
	return violation("a point of a window cannot be restored: %v", failure)
}

// addState reads a state from a cluster, and keeps it for the check of the history. See restoredState.read.
func (t *continuousTest) addState(
	ctx context.Context, s *restoredState, from *cluster.Cluster, prefix string, since time.Time,
) error {
	via, err := client.New(client.Config{Servers: from.HTTPAddresses(), Timeout: time.Minute})
	if err != nil {
		return err
	}
	defer via.Close()

	if err := s.read(ctx, via, prefix, since); err != nil {
		return err
	}
	t.states = append(t.states, s)

	if prefix != "" { // the restore of a prefix omits the idempotency records
		return nil
	}
	return t.checkRetries(ctx, via, s)
}
