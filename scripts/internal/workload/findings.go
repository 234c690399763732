package workload

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/scripts/internal/ledger"
	"github.com/holdfast-io/holdfast/scripts/internal/partitionlog"
)

// Findings is the result of all checks of a history.
type Findings struct {
	Verdict    history.Verdict // porcupine checks each unit of keys
	Violations []string        // what is wrong according to the other checks

	Pages, Items                                int // the pages of lists, and their keys
	Snapshots                                   int // the pages and replies to KEYS that were checked as snapshots
	Transactions                                int // transactions that were acknowledged, or only read
	BatchOperations                             int
	RedisCommands, RedisTransactions, Pipelined int // completed commands; those on groups of keys; those in pipelines
	AcrossSlots                                 int // commands in pipelines that must be ordered across slots
	WatchedAbsent                               int // transactions that committed after a WATCH of a missing key
	GroupReads                                  int // lists and transactions that showed keys that are written together
	Ordered                                     int // responses that were ordered by the sequences of their partitions
	Watches                                     partitionlog.WatchSummary
}

// Check checks what the clients of a cluster with that many partitions have recorded. timeout and visualization
// are those of history.Check.
func Check(operations []history.Operation, streams []*partitionlog.Stream, partitions int, timeout time.Duration, visualization string) *Findings {
	f := &Findings{}
	for i := range operations {
		o := &operations[i]
		if o.Outcome == history.Applied && o.Page != nil && o.Page.IsSnapshot {
			f.Snapshots++
		}

		switch {
		case o.Outcome != history.Applied:
		case o.IsRedis:
			f.RedisCommands++
			f.Pipelined += min(1, o.Pipeline)
			if !usesClusterPort(o.Client) && history.UnitOf(o.Key) != history.TagOf(o.Key) {
				f.AcrossSlots += min(1, o.Pipeline)
			}
			if o.Transaction != nil && len(o.Transaction.Checks) > 0 && o.Transaction.Checks[0].IsWatched {
				f.WatchedAbsent++
			}
			if o.Transaction != nil && strings.HasPrefix(o.Key, "{") {
				f.RedisTransactions++
			}
		case o.Page != nil:
			f.Pages++
			f.Items += len(o.Page.Items)
		case o.Transaction != nil:
			f.Transactions++
		case o.IsBatch:
			f.BatchOperations++
		}
	}
	f.Violations, f.GroupReads = CheckGroups(operations)
	// The sequences of this cluster mean nothing in a restored one.
	served := slices.DeleteFunc(slices.Clone(operations), func(o history.Operation) bool { return o.IsRestored() })
	log := partitionlog.New(partitions, served, streams)
	log.MarkUnrecorded(ledger.Prefix, false)
	log.MarkUnrecorded(tokenPrefix, true)
	f.Ordered = log.CheckOrder(served, streams)
	f.Watches = *log.CheckWatches(streams)
	f.Violations = append(f.Violations, log.Violations...)
	f.Verdict = history.Check(withoutUnrecorded(operations), timeout, visualization)
	return f
}

// withoutUnrecorded removes the ledger's keys and the tokens from all lists, because the history lacks their writes.
func withoutUnrecorded(operations []history.Operation) []history.Operation {
	operations = slices.Clone(operations)
	for i := range operations {
		if o := &operations[i]; o.Page != nil && o.Page.Prefix == "" {
			page := *o.Page
			page.Items = slices.DeleteFunc(slices.Clone(page.Items), func(item history.Item) bool {
				return strings.HasPrefix(item.Key, ledger.Prefix) || strings.HasPrefix(item.Key, tokenPrefix)
			})
			o.Page = &page
		}
	}
	return operations
}

// Wrong reports whether the history shows a bug. Keys that were not decided in time are not a bug.
func (f *Findings) Wrong() bool { return len(f.Violations) > 0 || f.Verdict.Wrong() }

// maxPrinted limits the violations that Print shows.
const maxPrinted = 20

// Print prints what was checked, and what is wrong.
func (f *Findings) Print(w io.Writer) {
	fmt.Fprintf(w, "%d pages of lists with %d keys, %d snapshots, %d transactions, %d operations in batches; "+
		"%d reads of keys that are written together\n",
		f.Pages, f.Items, f.Snapshots, f.Transactions, f.BatchOperations, f.GroupReads)
	fmt.Fprintf(w, "%d Redis commands: %d were transactions, %d in pipelines, %d in pipelines across slots, %d after a WATCH of a missing key\n",
		f.RedisCommands, f.RedisTransactions, f.Pipelined, f.AcrossSlots, f.WatchedAbsent)
	fmt.Fprintf(w, "%d responses were ordered by the sequences of their partitions\n", f.Ordered)
	if s := &f.Watches; s.Streams > 0 {
		fmt.Fprintf(w, "%d watches showed %d changes; %d continued at a cursor, %d had to begin again\n", s.Streams, s.Changes, s.Resumed, s.Restarted)
		if n := len(s.Delays); n > 0 {
			fmt.Fprintf(w, "They showed a write after its acknowledgement: half within %v, 99 %% within %v, all within %v\n",
				s.Delays[n/2].Round(time.Millisecond), s.Delays[n*99/100].Round(time.Millisecond), s.Delays[n-1].Round(time.Millisecond))
		}
	}
	for i, violation := range f.Violations {
		if i == maxPrinted {
			fmt.Fprintf(w, "and %d more\n", len(f.Violations)-i)
			break
		}
		fmt.Fprintln(w, "WRONG:", violation)
	}
	f.Verdict.Print(w)
}
