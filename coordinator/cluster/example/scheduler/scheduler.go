package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
)

const (
	// tokenHeader carries the fencing token of the server that sends a job's request.
	tokenHeader = "Scheduler-Token"
	// jobTimeout limits a request. The partition's other jobs wait meanwhile.
	jobTimeout = time.Minute
	// stopTimeout limits the time in which a server gives its partitions back before it exits.
	stopTimeout = 5 * time.Second
)

// job is a request that is sent at every multiple of an interval.
type job struct {
	name  string
	every time.Duration
	url   string

	// These fields are set once, before any job runs.
	partition *cluster.Partition // the partition's owner runs the job
	transport http.RoundTripper

	dueAt time.Time // the time of the next run; only the partition's goroutine uses it
}

func (j *job) schedule() { j.dueAt = time.Now().Truncate(j.every).Add(j.every) }

// readJobs reads a file with a job on each line.
func readJobs(path string) ([]*job, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}

	var jobs []*job
	for i, line := range strings.Split(string(text), "\n") {
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}

		j, ok := parseJob(fields)
		if !ok {
			return nil, fmt.Errorf("%s, line %d: got %q, want a name, an interval such as 10s, and a URL",
				path, i+1, line)
		}
		jobs = append(jobs, j)
	}
	return jobs, nil
}

// parseJob parses the fields of a line: a name, a positive interval and a URL.
func parseJob(fields []string) (*job, bool) {
	if len(fields) != 3 {
		return nil, false
	}
	every, err := time.ParseDuration(fields[1])
	if err != nil || every <= 0 {
		return nil, false
	}
	return &job{name: fields[0], every: every, url: fields[2]}, true
}

// run runs this server's share of the jobs until ctx is done. If the server is cut off and the coordinators
// remove it, run returns an error and the server must be restarted.
func run(ctx context.Context, config cluster.Config, path string, transport http.RoundTripper) error {
	jobs, err := readJobs(path)
	if err != nil {
		return err
	}
	for _, j := range jobs {
		j.transport = transport
	}

	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	config.Application = "scheduler"
	config.NothingToCopy = true
	config.OnFenced = stop
	client, err := cluster.Join(ctx, config)
	if err != nil {
		return err
	}
	byPartition, err := assignPartitions(ctx, client, jobs)
	if err != nil {
		return errors.Join(err, client.Close(context.WithoutCancel(ctx)))
	}

	var working sync.WaitGroup
	for _, jobs := range byPartition {
		working.Go(func() { runPartition(ctx, client, jobs, config.Logger) })
	}
	<-ctx.Done()
	working.Wait()

	stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	return errors.Join(client.Fenced(), client.Close(stopping))
}

// assignPartitions waits until the partitions are placed, sets the partition of each job, and groups the jobs by it.
func assignPartitions(ctx context.Context, client *cluster.Client, jobs []*job) (map[string][]*job, error) {
	if err := client.WaitReady(ctx); err != nil {
		return nil, err
	}

	byPartition := map[string][]*job{}
	for _, j := range jobs {
		p, err := client.GetPartition(j.name)
		if err != nil {
			return nil, err
		}
		j.partition = p
		byPartition[p.ID] = append(byPartition[p.ID], j)
	}
	return byPartition, nil
}

// runPartition runs the jobs of one partition whenever this server owns the partition.
func runPartition(ctx context.Context, client *cluster.Client, jobs []*job, log *slog.Logger) {
	for {
		owned, err := client.Own(ctx, jobs[0].partition)
		if err != nil {
			return // ctx is done
		}
		log.Info("partition owned", "partition", owned.Partition(), "token", owned.Token())
		runJobs(owned, jobs, log)
		log.Info("partition released", "partition", owned.Partition(), "cause", context.Cause(owned.Context()))
		owned.Release() // another server may begin at once, because no job runs here any more
	}
}

// runJobs runs one job after another until the ownership ends.
func runJobs(owned *cluster.Ownership, jobs []*job, log *slog.Logger) {
	ctx := owned.Context()
	for _, j := range jobs {
		j.schedule()
	}

	for {
		j := slices.MinFunc(jobs, func(a, b *job) int { return a.dueAt.Compare(b.dueAt) })
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Until(j.dueAt)):
		}
		if ctx.Err() != nil { // Done may be late if the process was suspended, but Err reads the clock
			return
		}

		if err := j.run(ctx, owned.Token()); err != nil {
			log.Warn("job failed", "job", j.name, "err", err)
		}
		j.schedule()
	}
}

// run sends the job's request. Cancelling ctx cannot recall a request that is already on its way, so the
// request carries the token. The receiver rejects it if a later owner has sent a higher one.
func (j *job) run(ctx context.Context, token uint64) error {
	ctx, cancel := context.WithTimeout(ctx, jobTimeout)
	defer cancel()

	r, err := http.NewRequestWithContext(ctx, http.MethodPost, j.url, http.NoBody)
	if err != nil {
		return err
	}
	r.Header.Set(tokenHeader, strconv.FormatUint(token, 10))

	response, err := j.transport.RoundTrip(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return nil
}
