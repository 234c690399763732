package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/scripts/internal/partitionlog"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
)

// errViolation means that the cluster violated a guarantee. Other errors do not count as a noticed bug.
var errViolation = errors.New("guarantee violated")

func violation(format string, args ...any) error {
	return fmt.Errorf("%w: %s", errViolation, fmt.Sprintf(format, args...))
}

// inconclusive returns the error of a run in which too little happened.
func inconclusive(format string, args ...any) error {
	return cli.Inconclusively(fmt.Errorf("inconclusive: "+format, args...))
}

// checkVerdict returns an error unless every key is linearizable.
func checkVerdict(v *history.Verdict) error {
	switch {
	case len(v.Violations) > 0:
		return violation("%s", v.Violations[0])
	case v.Wrong():
		return violation("%s is not linearizable; see %s", v.Key, v.Visualization)
	case !v.Good():
		return fmt.Errorf("the check of %s took too long", v.Key)
	}
	return nil
}

// checkFindings prints the findings about a history, and returns an error unless the history is correct.
func checkFindings(w io.Writer, f *workload.Findings) error {
	f.Print(w)
	if len(f.Violations) > 0 {
		return violation("%.300s", f.Violations[0])
	}
	return checkVerdict(&f.Verdict)
}

// The beginnings of log messages that no process may write.
const (
	raceText    = "WARNING: DATA RACE"
	differText  = "replicas differ"
	corruptText = "corrupt replica;"
)

// checkLogs returns a violation for each log of a trial with a data race or a wrong replica. A log covers all
// runs of a process. So the log shows what the exit code and the metrics of a killed process do not.
// Only the damaged members may report a corrupt replica.
func checkLogs(dir string, damaged ...*cluster.Member) error {
	own, errOwn := filepath.Glob(filepath.Join(dir, "logs", "*.log"))
	copies, errCopies := filepath.Glob(filepath.Join(dir, "copy-*", "logs", "*.log"))
	errs := []error{errOwn, errCopies}
	for _, path := range append(own, copies...) {
		log, err := os.ReadFile(path)
		errs = append(errs, err)
		texts := []string{raceText, differText}
		if !slices.ContainsFunc(damaged, func(m *cluster.Member) bool { return m.Log == path }) {
			texts = append(texts, corruptText)
		}
		for _, text := range texts {
			if at := bytes.Index(log, []byte(text)); at >= 0 {
				errs = append(errs, violation("%s: %.3000s", path, log[at:]))
			}
		}
	}
	return errors.Join(errs...)
}

func countAcknowledged(operations []history.Operation) (count int) {
	for i := range operations {
		if operations[i].IsAcknowledged() {
			count++
		}
	}
	return count
}

type checkCommand struct {
	History      string        `arg:"" type:"existingfile" help:"The history.jsonl of a run of the command faults or observe."`
	Partitions   int           `default:"16" help:"Partitions of the run."`
	CheckTimeout time.Duration `default:"2m" help:"Time to check one key."`
}

// Run checks a history, and the watches beside it.
func (c *checkCommand) Run(context.Context) error {
	operations, err := history.Read(c.History)
	if err != nil {
		return err
	}
	streams, err := partitionlog.ReadStreams(filepath.Join(filepath.Dir(c.History), watchesFile))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return checkFindings(os.Stdout, workload.Check(operations, streams, c.Partitions, c.CheckTimeout, c.History+".html"))
}
