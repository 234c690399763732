package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// outage is a period in which a key accepted no write, although clients tried.
type outage struct {
	key        string
	start, end time.Duration
	fault      *fault // the only fault that explains the outage; nil: none or several do
	cause      string // the kind of the fault, or "no fault", or "several faults"
}

func (o *outage) length() time.Duration { return o.end - o.start }

// findOutages returns the times between two acknowledged writes of a key. Each begins with the
// first attempt after the earlier write, because a key that no client uses is not unavailable.
func findOutages(operations []history.Operation, faults []*fault) (out []outage) {
	acknowledged := map[string][]*history.Operation{}
	attempts := map[string][]time.Duration{}
	for i := range operations {
		o := &operations[i]
		if o.IsWrite() {
			attempts[o.Key] = append(attempts[o.Key], o.Call)
		}
		if o.IsAcknowledged() {
			acknowledged[o.Key] = append(acknowledged[o.Key], o)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(acknowledged)) {
		writes := acknowledged[key]
		calls := attempts[key]
		slices.SortFunc(writes, func(a, b *history.Operation) int { return cmp.Compare(a.Return, b.Return) })
		slices.Sort(calls)
		for i, o := range writes[1:] {
			next, _ := slices.BinarySearch(calls, writes[i].Return)
			if next < len(calls) && calls[next] < o.Return {
				found := outage{key: key, start: calls[next], end: o.Return}
				found.explain(faults)
				out = append(out, found)
			}
		}
	}
	return out
}

// explain finds the faults that overlap with the outage. A fault lasts until all replicas
// are in sync again, and for at least 2.5 s after its repair: leases expire, and clients
// find another node.
func (o *outage) explain(faults []*fault) {
	o.cause = "no fault"
	for _, f := range faults {
		if f.start >= o.end || (f.end != notYet && f.recovered != notYet && max(f.end+2500*time.Millisecond, f.recovered) <= o.start) {
			continue
		}
		if o.cause != "no fault" {
			o.fault = nil
			o.cause = "several faults"
			return
		}
		o.fault = f
		o.cause = f.kind
	}
}

// isTooLong reports whether a single fault caused an outage above its limit.
func (o *outage) isTooLong(longest time.Duration) bool {
	if o.fault == nil || o.fault.kind == starvation {
		return false
	}
	limit := kindNamed(o.fault.kind).outage
	start := o.start
	if limit.afterRepair {
		start = max(start, o.fault.end)
	}
	return o.end-start > max(longest, limit.longest)
}

// checkOutages returns an error for each outage that is too long.
func checkOutages(outages []outage, longest time.Duration) error {
	var errs []error
	for _, o := range outages {
		if o.isTooLong(longest) {
			errs = append(errs,
				fmt.Errorf("%s took no write for %.1f s from %.1f s on: %s",
					o.key, o.length().Seconds(), o.start.Seconds(), o.fault.description))
		}
	}
	return errors.Join(errs...)
}

// minRefusal is the shortest time without a write that longestRefusal takes for an outage, rather than for latency.
const minRefusal = 500 * time.Millisecond

// longestRefusal returns the longest period in which some key did not serve the writes of clients. Unlike the outages
// of findOutages, it may be longer than any key is in use, and need not have ended.
func longestRefusal(operations []history.Operation) (longest outage) {
	writes := slices.DeleteFunc(slices.Clone(operations), func(o history.Operation) bool { return !o.IsWrite() })
	slices.SortFunc(writes, func(a, b history.Operation) int { return cmp.Compare(a.Return, b.Return) })

	// A key's refusal lasts from the first attempt after a served write until the next served write, or the last attempt.
	type refusal struct {
		outage
		isOver bool // the key has served a write at the end
	}
	var refusals []refusal
	open := map[string]refusal{}
	servedAt := map[string]time.Duration{}
	for i := range writes {
		o := &writes[i]
		r := refusal{outage: outage{start: max(o.Call, servedAt[o.Key]), end: o.Return}}
		if earlier, ok := open[o.Key]; ok {
			r.start = min(r.start, earlier.start)
		}
		r.isOver = o.Outcome == history.Applied || o.Outcome == history.ConditionFailed
		open[o.Key] = r

		if r.isOver {
			refusals = append(refusals, r)
			delete(open, o.Key)
			servedAt[o.Key] = o.Return
		}
	}
	refusals = slices.AppendSeq(refusals, maps.Values(open))
	refusals = slices.DeleteFunc(refusals, func(r refusal) bool { return r.length() < minRefusal })
	slices.SortFunc(refusals, func(a, b refusal) int { return cmp.Compare(a.start, b.start) })

	// If the clients have left a key before its refusal was over, the refusals of the next keys continue it. Others are
	// not joined, or the overlapping writes of a cluster that is merely slow would add up to one long outage.
	var abandoned outage
	for _, r := range refusals {
		if abandoned.length() > 0 && r.start <= abandoned.end+minRefusal {
			r.start = abandoned.start
		}
		if !r.isOver {
			abandoned = outage{start: r.start, end: max(abandoned.end, r.end)}
		}
		if r.length() > longest.length() {
			longest = r.outage
		}
	}
	return longest
}

// printSummary prints the outcomes of the operations.
func printSummary(w io.Writer, operations []history.Operation, took time.Duration) (slowest *history.Operation) {
	s := history.Summarize(operations, reason)
	fmt.Fprintf(w, "\n%d operations in %.0f s: %d writes acknowledged, %d reads, %d conditions failed, %d not applied, %d of unknown outcome\n",
		len(operations), took.Seconds(), s.Acknowledged, s.Reads, s.ConditionsFailed, s.NotApplied, s.Unknown)
	for _, r := range slices.Sorted(maps.Keys(s.Reasons)) {
		fmt.Fprintf(w, "  not applied: %d %s\n", s.Reasons[r], r)
	}
	return s.Slowest
}

// printReport prints what happened, and returns all outages.
func printReport(w io.Writer, operations []history.Operation, faults []*fault, took time.Duration) []outage {
	slowest := printSummary(w, operations, took)
	kinds := map[string]int{}
	for _, f := range faults {
		kinds[f.kind]++
	}
	fmt.Fprintf(w, "%d faults:", len(faults))
	for _, kind := range slices.Sorted(maps.Keys(kinds)) {
		fmt.Fprintf(w, " %s %d;", kind, kinds[kind])
	}
	if n := kinds[starvation]; n > 0 {
		fmt.Fprintf(w, "\nThe machine was too busy %d times, so the times below are not reliable. Run it again on an idle machine.", n)
	}
	outages := findOutages(operations, faults)
	longest := map[string]outage{}
	for _, o := range outages {
		if before := longest[o.cause]; o.length() > before.length() {
			longest[o.cause] = o
		}
	}
	fmt.Fprintln(w, "\nLongest time without a write of a key, by cause:")
	for _, cause := range slices.Sorted(maps.Keys(longest)) {
		o := longest[cause]
		lasted := ""
		if o.fault != nil && o.fault.end != notYet {
			lasted = fmt.Sprintf("; the fault lasted %.1f s", (o.fault.end - o.fault.start).Seconds())
		}
		fmt.Fprintf(w, "%6.1f s  %s (%s, from %.1f s on%s)\n", o.length().Seconds(), cause, o.key, o.start.Seconds(), lasted)
	}
	if slowest != nil {
		fmt.Fprintf(w, "Slowest successful request: %.1f s (%s at %s, from %.1f s on)\n",
			(slowest.Return - slowest.Call).Seconds(), slowest.Kind, slowest.Node, slowest.Call.Seconds())
	}
	return outages
}

// statusAndCode finds a server's status and error code in an error of the client.
var statusAndCode = regexp.MustCompile(`\(([0-9]{3} [a-z-]+)\)`)

// reason shortens an error, so that equal ones are counted together.
func reason(detail string) string {
	if found := statusAndCode.FindStringSubmatch(detail); found != nil {
		return found[1]
	}
	return strings.TrimSpace(detail[strings.LastIndex(detail, ": ")+1:])
}

// watchRecovery records, until ctx is done, when all replicas are in sync again after each fault.
func (n *nemesis) watchRecovery(ctx context.Context) {
	for wait.Sleep(ctx, 100*time.Millisecond) {
		asked := time.Since(n.start)
		asking, cancel := context.WithTimeout(ctx, time.Second)
		err := n.cluster.FullyReplicated(asking)
		cancel()
		if err == nil {
			n.recordRecovery(asked)
		}
	}
}

// recordRecovery notes that all replicas were in sync at a time.
func (n *nemesis) recordRecovery(at time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, f := range n.faults {
		if f.end != notYet && f.end < at && f.recovered == notYet {
			f.recovered = at
		}
	}
}

const starvation = "starved machine"

// watchStarvation returns, when ctx is done, each time at which this process ran more than
// 300 ms late. The cluster's processes were late then too, so an outage may have no other cause.
func (n *nemesis) watchStarvation(ctx context.Context) (starved []*fault) {
	const interval = 50 * time.Millisecond
	last := time.Since(n.start)
	for wait.Sleep(ctx, interval) {
		now := time.Since(n.start)
		if late := now - last - interval; late > 300*time.Millisecond {
			starved = append(starved, &fault{
				kind:        starvation,
				description: fmt.Sprintf("the machine was too busy for %v", late.Round(time.Millisecond)),
				start:       last,
				end:         now,
				recovered:   now,
			})
		}
		last = now
	}
	return starved
}
