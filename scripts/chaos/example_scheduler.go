package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/bootclock"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/chaos/ownerlog"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
)

// schedulerTest checks that no partition has two owners.
type schedulerTest struct {
	*exampleTest
	receiver *cluster.Process // the receiver gets the requests of all jobs
	jobs     []string
}

// recordOwners adds a line to the scheduler, which records its ownerships.
var recordOwners = []overlay.Edit{
	{File: schedulerSource, Old: "\nimport (\n", New: "\nimport (\n\t\"github.com/holdfast-io/holdfast/scripts/chaos/ownerlog\"\n"},
	{File: schedulerSource, Old: "		runJobs(owned, jobs, log)\n", New: "		ownerlog.Record(owned)\n		runJobs(owned, jobs, log)\n"},
}

const schedulerSource = exampleSources + "scheduler/scheduler.go"

func prepareScheduler(e *exampleTest, o *cluster.Options) (func(context.Context) error, error) {
	t := &schedulerTest{exampleTest: e}
	o.Nodes = 4
	o.Replicas = 1
	e.makeEphemeral(o)
	e.arguments = func(*cluster.Member) []string { return []string{"-jobs", t.jobsFile()} }
	e.recovered = t.checkOwners
	e.separatesFaults = true
	if err := os.MkdirAll(t.records(), 0o700); err != nil {
		return nil, err
	}
	if err := os.Setenv(ownerlog.Variable, t.records()); err != nil { // the servers inherit the variable
		return nil, err
	}
	addresses, err := cluster.FreeAddresses(1)
	if err != nil {
		return nil, err
	}
	t.receiver = &cluster.Process{
		Name: "receiver", Log: filepath.Join(e.dir, "logs", "receiver.log"), Args: []string{filepath.Join(e.dir, serverFile), "-receive", addresses[0]},
	}
	var file strings.Builder
	for i := 0; len(t.jobs) < examplePartitions; i++ { // each partition gets one job
		if name := fmt.Sprintf("job-%d", i); partition.OfString(name, examplePartitions) == partition.ID(len(t.jobs)) {
			t.jobs = append(t.jobs, name)
			fmt.Fprintf(&file, "%s 100ms http://%s/%s\n", name, addresses[0], name)
		}
	}
	return t.run, os.WriteFile(t.jobsFile(), []byte(file.String()), 0o600)
}

func (t *schedulerTest) records() string  { return filepath.Join(t.dir, "ownerships") }
func (t *schedulerTest) jobsFile() string { return filepath.Join(t.dir, "jobs.txt") }

// checkOwners returns nil if all coordinators are ready, and every partition has an owner now.
func (t *schedulerTest) checkOwners(ctx context.Context) error {
	for _, m := range t.cluster.Coordinators {
		if err := m.Get(ctx, "/readyz", nil); err != nil {
			return err
		}
	}
	all, err := ownerlog.Read(t.records())
	if err != nil {
		return err
	}
	valid := make([]time.Duration, examplePartitions)
	for _, o := range all {
		valid[o.Partition] = max(valid[o.Partition], o.Valid)
	}
	for id, at := range valid {
		if at < bootclock.Now()-100*time.Millisecond {
			return fmt.Errorf("%v has no owner", partition.ID(id))
		}
	}
	return nil
}

func (t *schedulerTest) run(ctx context.Context) error {
	if err := t.receiver.Start(); err != nil {
		return err
	}
	defer t.receiver.Stop(time.Second)
	if err := t.injectFaults(ctx, t.checkEnough); err != nil {
		return err
	}
	all, err := ownerlog.Read(t.records())
	if err != nil {
		return err
	}
	gaps, overlaps := ownerlog.Check(all)
	fmt.Printf("%d ownerships, %d overlaps\n", len(all), len(overlaps))
	if len(overlaps) > 0 {
		return violation("%v", errors.Join(overlaps...))
	}
	if err := cmp.Or(t.checkJobs(), t.checkEnough()); err != nil {
		return err
	}
	return t.checkGaps(gaps)
}

func (t *schedulerTest) checkEnough() error {
	all, err := ownerlog.Read(t.records())
	if gaps, _ := ownerlog.Check(all); err == nil && len(gaps) == 0 {
		return inconclusive("no partition changed its owner")
	}
	return err
}

// checkJobs checks that every job has run.
func (t *schedulerTest) checkJobs() error {
	log, err := os.ReadFile(t.receiver.Log)
	if err != nil {
		return err
	}
	text := string(log)
	for _, name := range t.jobs {
		if !strings.Contains(text, `msg="job done" job=/`+name+" ") {
			return violation("%s has not run", name)
		}
	}
	fmt.Printf("%d jobs done, %d late requests rejected\n", strings.Count(text, "job done"), strings.Count(text, "late request rejected"))
	return nil
}

// checkGaps prints for how long partitions had no owner, by the fault before.
func (t *schedulerTest) checkGaps(gaps []ownerlog.Gap) error {
	byKind := map[string][]time.Duration{}
	start := bootclock.Now() - time.Since(t.start)
	for _, g := range gaps {
		kind := "no fault"
		for _, f := range t.faults {
			if start+f.start < g.To {
				kind = f.kind
			}
		}
		byKind[kind] = append(byKind[kind], g.Length())
	}
	fmt.Println("Time without an owner of a partition, by fault:")
	for _, kind := range slices.Sorted(maps.Keys(byKind)) {
		all := byKind[kind]
		slices.Sort(all)
		fmt.Printf("  %-22s %4d times, median %5.2f s, longest %5.2f s\n", kind, len(all), all[len(all)/2].Seconds(), all[len(all)-1].Seconds())
	}
	if killed := byKind[killNode]; t.flags.Longest != noLimit && len(killed) > 0 && slices.MaxFunc(killed, cmp.Compare[time.Duration]) > t.flags.Longest {
		return violation("a partition had no owner for longer than %v after one server was killed", t.flags.Longest)
	}
	return nil
}
