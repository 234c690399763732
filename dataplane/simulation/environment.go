package simulation

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// environment is what the models of a schedule run in: time, chance, the journal, and the rates of their faults.
// It contains no machine, so a model that receives it cannot reach the rest of the cluster through it.
type environment struct {
	*scheduler
	*journal
	profile profile
	healed  bool // all faults have ended
}

// journal collects the outcome of a schedule: what happened, how often, and which check failed first.
type journal struct {
	clock     *scheduler // the source of timestamps
	trace     trace
	coverage  Coverage
	failure   string         // the first failed check; see hasFailed
	violation violation.Kind // the kind of that failure
}

// hasFailed reports whether a check has failed.
func (j *journal) hasFailed() bool { return j.failure != "" }

// fail records the first failed check. The schedule ends after the current event.
func (j *journal) fail(kind violation.Kind, format string, args ...any) {
	if j.hasFailed() {
		return
	}
	j.violation = kind
	j.failure = fmt.Sprintf("%.6f s: %v ", time.Duration(j.clock.now).Seconds(), kind) + fmt.Sprintf(format, args...)
	j.logf("CHECK FAILED %s", j.failure)
}

// logf adds a line to the trace, if text is recorded.
func (j *journal) logf(format string, args ...any) {
	if j.trace.text {
		j.trace.log(j.clock.now, format, args...)
	}
}

// maxTraceLines is how many of the last events a trace keeps.
const maxTraceLines = 20000

// trace records a schedule's events: always as a hash, so that two runs of a seed can be
// compared, and as text on request.
type trace struct {
	hash  uint64
	text  bool
	lines []string // a ring buffer of maxTraceLines
	next  int      // index of the oldest line, once the buffer is full
}

// mix adds numbers to the hash (FNV-1a over 64-bit words).
func (t *trace) mix(words ...uint64) {
	for _, w := range words {
		t.hash = (t.hash ^ w) * 0x100000001b3
		t.hash ^= t.hash >> 29
	}
}

// mixBytes adds a slice's length and contents to the hash.
func (t *trace) mixBytes(b []byte) {
	t.mix(uint64(len(b)))
	for _, c := range b {
		t.mix(uint64(c))
	}
}

// log adds a line. Callers on hot paths check text first.
func (t *trace) log(now instant, format string, args ...any) {
	line := fmt.Sprintf("%10.6f ", time.Duration(now).Seconds()) + fmt.Sprintf(format, args...)
	if len(t.lines) < maxTraceLines {
		t.lines = append(t.lines, line)
		return
	}
	t.lines[t.next] = line
	t.next = (t.next + 1) % maxTraceLines
}

// recent returns the recorded lines, oldest first.
func (t *trace) recent() []string {
	return append(append([]string(nil), t.lines[t.next:]...), t.lines[:t.next]...)
}
