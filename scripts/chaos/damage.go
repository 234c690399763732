package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"text/tabwriter"
	"time"

	"golang.org/x/sync/errgroup"
)

// maxDamageTrials exists because package cluster uses no port twice.
const maxDamageTrials = 1000

type damageCommand struct {
	commonFlags
	Trials   int    `default:"20" help:"Number of trials, at most 1000. Each has its own cluster, and the next seed."`
	Parallel int    `default:"5" help:"Trials that run at the same time."`
	Only     string `placeholder:"KIND" help:"Damage only this kind of file, as the table of a run names it."`
	Data     string `type:"existingdir" placeholder:"DIR" help:"Directory for the data of running clusters. Default: /dev/shm if it has free space, or the temporary directory."`
}

// Run runs the trials, or runs them for each bug until one trial notices the bug.
func (c *damageCommand) Run(ctx context.Context) error {
	if c.Trials < 1 || c.Trials > maxDamageTrials || c.Parallel < 1 {
		return fmt.Errorf("-trials %d -parallel %d: want 1 to %d trials, and at least 1 at a time", c.Trials, c.Parallel, maxDamageTrials)
	}
	if c.Data == "" && hasSpaceInMemory(c.Parallel) {
		c.Data = memoryDir
	}
	series := []trial{{name: "damaged files"}}
	if c.Sabotage != "" {
		var err error
		series, err = c.trialsOfBugs(damageBugs, func(*bug) trial { return trial{} })
		if err != nil {
			return err
		}
	}
	return c.runEach(ctx, series, func(t *trial, dir string) error { return c.runSeries(ctx, t, dir) })
}

// memoryDir is a file system in memory. No trial needs a real fsync, and clusters on one disk slow each other down.
const memoryDir = "/dev/shm"

func hasSpaceInMemory(clusters int) bool {
	const keptFree, perCluster = 1 << 30, 160 << 20
	var stat syscall.Statfs_t
	return syscall.Statfs(memoryDir, &stat) == nil && stat.Bavail*uint64(stat.Bsize) > keptFree+uint64(clusters)*perCluster
}

// runSeries builds the binary of the template once, and runs all trials with that binary.
func (c *damageCommand) runSeries(ctx context.Context, template *trial, dir string) (err error) {
	flags := *c
	flags.Race = false
	flags.Binary, err = template.build(ctx, &c.commonFlags, dir)
	if err != nil {
		return err
	}
	if template.bug != nil {
		flags.Only = template.bug.noticedBy
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	began := time.Now()
	report := damageReport{counts: map[string]map[outcome]int{}}
	var running errgroup.Group
	running.SetLimit(c.Parallel)
	for i := 0; i < c.Trials && ctx.Err() == nil; i++ {
		t := &damageTest{flags: flags}
		t.flags.Seed += uint64(i)
		running.Go(func() error {
			if ctx.Err() != nil {
				return nil
			}
			own := filepath.Join(dir, fmt.Sprintf("seed-%d", t.flags.Seed))
			err := t.runIn(ctx, own)
			if ctx.Err() != nil { // an interrupted trial proves nothing
				return nil
			}
			report.add(os.Stdout, t, own, err)
			if template.bug != nil && errors.Is(err, errViolation) {
				stop()
			}
			if err != nil || c.Keep {
				return nil
			}
			return os.RemoveAll(own)
		})
	}
	err = running.Wait()
	report.print(os.Stdout, time.Since(began))
	return errors.Join(err, report.verdict())
}

// outcome says how a process with a damaged file has recovered.
type outcome string

const (
	rejoined  outcome = "rejoined"  // the process kept its directory and its replicas
	repaired  outcome = "repaired"  // the node quarantined a file
	restarted outcome = "restarted" // the process exited once, and then ran with the same directory
	replaced  outcome = "replaced"  // the process exited twice, and got an empty directory
	failed    outcome = "FAILED"    // the trial failed, perhaps because of another file
)

var outcomes = []outcome{rejoined, repaired, restarted, replaced, failed}

// damageReport collects the results of trials.
type damageReport struct {
	mu           sync.Mutex
	counts       map[string]map[outcome]int // by the first two columns of the table
	trials       int
	acknowledged int
	broken       []uint64 // seeds of trials with a violation
	incomplete   []uint64 // seeds of trials with another error
}

// add counts a trial, and prints its result.
func (r *damageReport) add(w io.Writer, t *damageTest, dir string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.trials++
	r.acknowledged += t.acknowledged
	var texts []string
	for _, d := range t.damages {
		result := t.outcomes[d.member]
		if err != nil {
			result = failed
		}
		row := d.kind + "\t" + string(d.mode)
		if r.counts[row] == nil {
			r.counts[row] = map[outcome]int{}
		}
		r.counts[row][result]++
		texts = append(texts, fmt.Sprintf("%s, %s: %s", d.kind, d.mode, result))
	}
	fmt.Fprintf(w, "%4d  seed %d  %s\n", r.trials, t.flags.Seed, strings.Join(texts, "; "))
	if err == nil {
		return
	}
	fmt.Fprintf(w, "      %.1500s\n      see %s\n", err, filepath.Join(dir, stepsFile))
	if errors.Is(err, errViolation) {
		r.broken = append(r.broken, t.flags.Seed)
	} else {
		r.incomplete = append(r.incomplete, t.flags.Seed)
	}
}

func (r *damageReport) print(w io.Writer, took time.Duration) {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprint(table, "\nfile\tdamage")
	for _, o := range outcomes {
		fmt.Fprintf(table, "\t%s", o)
	}
	for _, row := range slices.Sorted(maps.Keys(r.counts)) {
		fmt.Fprintf(table, "\n%s", row)
		for _, o := range outcomes {
			fmt.Fprintf(table, "\t%d", r.counts[row][o])
		}
	}
	fmt.Fprintln(table)
	table.Flush()
	fmt.Fprintf(w, "\n%d trials in %.0f s, with %d acknowledged writes: %d violated a guarantee, %d were incomplete\n",
		r.trials, took.Seconds(), r.acknowledged, len(r.broken), len(r.incomplete))
}

func (r *damageReport) verdict() error {
	switch {
	case len(r.broken) > 0:
		return violation("seeds %v; -seed N -trials 1 reproduces a trial", r.broken)
	case len(r.incomplete) > 0:
		return inconclusive("the trials with the seeds %v were incomplete", r.incomplete)
	}
	return nil
}
