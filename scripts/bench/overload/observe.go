package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// maxShare is the part of its limit that a process may use outside the page cache.
	maxShare       = 0.8
	sampleInterval = 20 * time.Millisecond
)

// observe runs a load, prints a line about it, and returns an error for each promise that the cluster has broken.
func (t *target) observe(ctx context.Context, name string, deletesAll bool, load func(*tally) error) error {
	failovers, err := t.failovers(ctx)
	if err != nil {
		return err
	}
	before, err := t.Partitions(ctx)
	if err != nil {
		return err
	}
	w, err := newWitness(ctx, t, 0, witnessValue)
	if err != nil {
		return err
	}
	defer w.close()

	sampling, stopSampling := context.WithCancel(ctx)
	var sampler sync.WaitGroup
	sampler.Go(func() { t.watchMemory(sampling, name) })
	writing, stopWriting := context.WithCancel(ctx)
	var writer errgroup.Group
	writer.Go(func() error { return w.write(writing) })

	outcomes := &tally{counts: map[string]int{}, sources: map[string][]string{}}
	errs := load(outcomes)
	stopWriting()
	recovery, err := t.awaitRecovery(ctx)
	errs = errors.Join(errs, err, writer.Wait(), w.check(ctx, deletesAll), outcomes.check(), t.checkKills())
	stopSampling()
	sampler.Wait()

	peak := t.takePeak()
	fmt.Printf("%-52s %3.0f %% at %s, sockets %3d MiB, normal after %.1f s; %s\n",
		name, 100*peak.share, peak.name, peak.sockets/mib, recovery.Seconds(), outcomes)
	errs = errors.Join(errs, peak.check())

	after, err := t.failovers(ctx)
	if err == nil && after != failovers {
		err = fmt.Errorf("%.0f nodes have failed over", after-failovers)
	}
	if hasMoves := len(t.Nodes) > len(t.nodes); err == nil && !hasMoves {
		err = t.checkMapVersion(ctx, before.Version)
	}
	if errs = errors.Join(errs, err); errs != nil {
		fmt.Printf("  FAILED: %v\n", errs)
		return fmt.Errorf("%s: %w", name, errs)
	}
	return nil
}

// check returns an error if the process has used too much of its limit.
func (s sample) check() error {
	if s.share < maxShare {
		return nil
	}
	return fmt.Errorf("%s has used %d MiB, want less than %.0f %% of its limit", s.name, s.bytes/mib, 100*maxShare)
}

// watchMemory samples the memory until ctx is done. It saves a heap profile of the first process that uses too much.
func (t *target) watchMemory(ctx context.Context, name string) {
	var saving sync.WaitGroup
	defer saving.Wait()
	isSaved := false
	for wait.Sleep(ctx, sampleInterval) {
		if peak := t.sampleMemory(); peak.share >= maxShare && !isSaved {
			isSaved = true
			saving.Go(func() { t.saveProfile(ctx, peak.name, name) })
		}
	}
}

func (t *target) saveProfile(ctx context.Context, member, load string) {
	if response, err := t.Member(member).Do(ctx, http.MethodGet, "/v1/debug/pprof/heap", ""); err == nil {
		file := regexp.MustCompile(`\W+`).ReplaceAllString(load, "-") + ".heap"
		_ = os.WriteFile(filepath.Join(t.Options.Dir, file), []byte(response.Body), 0o600) // the profile is only an aid
	}
}

// failovers returns the number of failovers so far. Handovers, which moves cause, do not count.
func (t *target) failovers(ctx context.Context) (count float64, err error) {
	const name = "holdfast_coordinator_failovers_total"
	err = retry(ctx, func() error {
		metrics, err := t.Coordinators[0].Metrics(ctx)
		if err == nil && metrics[name] == nil {
			return errors.New("the coordinator has no metric " + name)
		}
		count = metrics.Sum(name)
		return err
	})
	return count, err
}

// checkMapVersion returns an error if the map has changed, for example because a replica has left an in-sync set.
func (t *target) checkMapVersion(ctx context.Context, want uint64) error {
	now, err := t.Partitions(ctx)
	if err != nil || now.Version == want {
		return err
	}

	// The next burst must not be blamed for the repair.
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return errors.Join(fmt.Errorf("the map has changed %d times", now.Version-want), t.WaitBalanced(ctx))
}

// awaitRecovery waits until each node accepts a new connection, a write and a read of a value that needs the budgets.
func (t *target) awaitRecovery(ctx context.Context) (time.Duration, error) {
	began := time.Now()
	value := strings.Repeat("r", 100<<10)
	for number := range t.nodes {
		err := retry(ctx, func() error {
			return t.do(ctx, number, []string{"SET", "recovery", value}, []string{"GET", "recovery"})
		})
		if err != nil {
			return time.Since(began), err
		}
	}
	return time.Since(began), nil
}

// retry calls attempt until it succeeds, for up to 30 s.
func retry(ctx context.Context, attempt func() error) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for {
		if err := attempt(); err == nil || !wait.Sleep(ctx, 50*time.Millisecond) {
			return err
		}
	}
}
