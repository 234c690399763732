package request

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// firstDeletionDelay lets the requests that delete a range page by page merge into one event. Each further event
	// of the same deletion waits deletionBackoff times as long, up to maxDeletionDelay. A deletion is forgotten once
	// it has seen no request for maxDeletionDelay.
	firstDeletionDelay = 2 * time.Second
	deletionBackoff    = 4
	maxDeletionDelay   = time.Hour

	// maxRangesPerCaller and maxRanges limit how many deletions a node tracks separately. The rest share one sum.
	maxRangesPerCaller = 16
	maxRanges          = 1024

	// deletionInterval is the time between two reports. It also limits the last attempt, which delays a shutdown.
	deletionInterval = time.Second
	// deletionTimeout limits the other attempts. A retry after an unknown outcome may repeat an event.
	deletionTimeout = 10 * time.Second

	// severalRanges and severalCallers name the sums beyond the limits.
	severalRanges  = "several prefixes or commands"
	severalCallers = "several callers"
)

// DeletedRange is one request that has deleted a range of keys, or has tried to.
type DeletedRange struct {
	Caller    string // the name of the session; "" if authorization is off
	Address   string // the client's address, without the port
	Command   string // see partition.Deletion
	Prefix    string
	Keys      int64 // the number of keys that existed and were deleted
	HasFailed bool
	// Took is how long the request ran. An event is dated to the start of its first request, so that any earlier
	// backup contains all the keys.
	Took time.Duration
}

// Deletions collects the requests that delete a prefix or clear a Redis database, for the cluster's events. No request
// waits for the coordinators. The zero value is ready to use, and is safe for concurrent use.
type Deletions struct {
	mu       sync.Mutex // guards both maps, and the sums themselves
	sums     map[deletionKey]*deletionSum
	byCaller map[string]int // the number of sums of each caller
}

// deletionKey identifies a deletion: the series of requests with which one caller deletes one range.
type deletionKey struct{ caller, command, prefix string }

// deletionSum accumulates the requests of a deletion since its last report.
type deletionSum struct {
	partition.Deletion
	beganAt  time.Time     // when the first unreported request began
	endedAt  time.Time     // when the latest request ended
	delay    time.Duration // the minimum time between the last report and the next
	reportAt time.Time     // the earliest time of the next report
}

func (s *deletionSum) hasUnreported() bool { return s.Requests > 0 }

// truncate shortens a text for an event. It returns a copy, which does not keep a longer original in memory.
func truncate(text string) string {
	return strings.Clone(text[:min(len(text), partition.MaxDeletionText)])
}

// Add records a request that has ended, unless it succeeded without finding any key.
func (d *Deletions) Add(r DeletedRange) {
	if r.Keys == 0 && !r.HasFailed {
		return
	}

	now := time.Now()
	d.mu.Lock()
	defer d.mu.Unlock()

	s := d.sumOf(deletionKey{
		caller:  truncate(cmp.Or(r.Caller, r.Address)),
		command: truncate(r.Command),
		prefix:  truncate(r.Prefix),
	})
	if !s.hasUnreported() {
		s.beganAt = now.Add(-r.Took)
		if earliest := now.Add(firstDeletionDelay); s.reportAt.Before(earliest) {
			s.reportAt = earliest
		}
	}

	s.endedAt = now
	s.Address = truncate(r.Address)
	s.Keys += r.Keys
	s.Requests++
	if r.HasFailed {
		s.Failed++
	}
}

// sumOf finds or creates the sum for a key, falling back to a shared one beyond the limits. The caller holds mu.
func (d *Deletions) sumOf(key deletionKey) *deletionSum {
	if d.sums == nil {
		d.sums = map[deletionKey]*deletionSum{}
		d.byCaller = map[string]int{}
	}

	if d.sums[key] == nil && d.byCaller[key.caller] >= maxRangesPerCaller {
		key = deletionKey{caller: key.caller, command: severalRanges}
	}
	if d.sums[key] == nil && len(d.sums) >= maxRanges {
		key = deletionKey{caller: severalCallers, command: severalRanges}
	}

	if d.sums[key] == nil {
		d.sums[key] = &deletionSum{
			Deletion: partition.Deletion{Caller: key.caller, Command: key.command, Prefix: []byte(key.prefix)},
			delay:    firstDeletionDelay,
		}
		d.byCaller[key.caller]++
	}
	return d.sums[key]
}

// take returns and resets up to limit of the oldest sums that are due by dueBy, and forgets idle ones. At a shutdown
// dueBy is in the future, so the ages and the next reports are based on the real time.
func (d *Deletions) take(dueBy time.Time, limit int) (taken []deletionSum) {
	now := time.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.forgetIdle(now)

	var due []*deletionSum
	for _, s := range d.sums {
		if s.hasUnreported() && !s.reportAt.After(dueBy) {
			due = append(due, s)
		}
	}

	slices.SortFunc(due, func(a, b *deletionSum) int { return a.beganAt.Compare(b.beganAt) })
	for _, s := range due[:min(len(due), limit)] {
		taken = append(taken, *s)
		s.Deletion = partition.Deletion{Caller: s.Caller, Command: s.Command, Prefix: s.Prefix}
		s.delay = min(deletionBackoff*s.delay, maxDeletionDelay)
		s.reportAt = now.Add(s.delay)
	}
	return taken
}

// forgetIdle removes the sums that are reported and have seen no request for a long time. The caller holds mu.
func (d *Deletions) forgetIdle(now time.Time) {
	for key, s := range d.sums {
		if s.hasUnreported() || now.Sub(s.endedAt) <= maxDeletionDelay {
			continue
		}

		delete(d.sums, key)
		d.byCaller[key.caller]--
		if d.byCaller[key.caller] == 0 {
			delete(d.byCaller, key.caller)
		}
	}
}

// Run reports the deletions until ctx is done, and then makes one attempt with those that are left. send returns false
// if Run should retry.
func (d *Deletions) Run(ctx context.Context, send func(context.Context, []partition.Deletion) bool) {
	var unsent []deletionSum
	for wait.Sleep(ctx, deletionInterval) {
		attempt, cancel := context.WithTimeout(ctx, deletionTimeout)
		unsent = d.appendDue(unsent, time.Now())
		if len(unsent) > 0 && send(attempt, reportOf(unsent)) {
			unsent = nil // after a failure, the sums stay for the next attempt
		}
		cancel()
	}

	// The node is shutting down, so report everything that is left, whether it is due or not.
	shutdown, cancel := context.WithTimeout(context.WithoutCancel(ctx), deletionInterval)
	defer cancel()
	for {
		unsent = d.appendDue(unsent, time.Now().Add(maxDeletionDelay))
		if len(unsent) == 0 || !send(shutdown, reportOf(unsent)) {
			return
		}
		unsent = nil
	}
}

// appendDue takes the sums that are due by dueBy, and appends them to unsent, up to the size of one report.
func (d *Deletions) appendDue(unsent []deletionSum, dueBy time.Time) []deletionSum {
	return append(unsent, d.take(dueBy, partition.MaxDeletions-len(unsent))...)
}

func reportOf(sums []deletionSum) (report []partition.Deletion) {
	for _, s := range sums {
		s.Ago = time.Since(s.beganAt)
		s.Took = s.endedAt.Sub(s.beganAt)
		report = append(report, s.Deletion)
	}
	return report
}
