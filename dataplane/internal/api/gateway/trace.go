package gateway

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// trace records the route and the timing of a request with the header Holdfast-Explain. endPhase
// and setHeaders may be called on nil and then do nothing.
type trace struct {
	phaseStart time.Time // when the current phase began
	durations  [phaseCount]time.Duration
	target     partition.NodeID    // the node to which the last attempt was sent
	replicas   []partition.Replica // the in-sync replicas at the last attempt, as far as this node knew
	attempts   int

	// primaries is nil unless the request is a transaction across partitions.
	primaries map[partition.ID]partition.NodeID
}

// phase is a part of a request's time.
type phase uint8

const (
	phaseBody    phase = iota // the node receives the request
	phaseWait                 // the request waits for a primary, or for its next attempt
	phaseAttempt              // the request waits for the primary's response
	phaseCount
)

// newTrace returns a trace if the request asks for one, and nil otherwise.
func newTrace(r *http.Request) *trace {
	lines := r.Header[headerExplain]
	if len(lines) == 0 || slices.Contains([]string{"", "0", "false"}, lines[0]) {
		return nil
	}
	return &trace{phaseStart: time.Now()}
}

// endPhase adds the time since the last call to a phase.
func (t *trace) endPhase(p phase) {
	if t != nil {
		now := time.Now()
		t.durations[p] += now.Sub(t.phaseStart)
		t.phaseStart = now
	}
}

// EndAttemptWait implements request.Tracer.
func (t *trace) EndAttemptWait() { t.endPhase(phaseAttempt) }

// StartAttempt implements request.Tracer.
func (t *trace) StartAttempt(to partition.NodeID, c *partition.Configuration) {
	t.endPhase(phaseWait)
	t.target = to
	t.replicas = nil
	t.attempts++
	if c.Primary == to {
		t.replicas = c.Replicas
	}
}

// EndTransaction implements request.Tracer.
func (t *trace) EndTransaction(targets map[partition.ID]partition.NodeID, tries int) {
	t.endPhase(phaseAttempt)
	t.primaries = targets
	t.attempts += max(1, tries)
}

// setHeaders sets Holdfast-Route and Server-Timing.
func (t *trace) setHeaders(h http.Header, self partition.NodeID, role []string, resp *replica.Response) {
	if t == nil {
		return
	}

	t.endPhase(phaseWait)
	h[headerRoute] = []string{t.routeText(self, role, resp)}
	ms := func(p phase) float64 { return float64(t.durations[p]) / float64(time.Millisecond) }
	h[headerServerTiming] = []string{fmt.Sprintf(`body;dur=%.3f, wait;dur=%.3f, primary;dur=%.3f, attempts;desc="%d"`,
		ms(phaseBody), ms(phaseWait), ms(phaseAttempt), t.attempts)}
}

// routeText returns the nodes that received, served and stored the request, as in
// "n4 > n2 (primary) > n1, n3".
func (t *trace) routeText(self partition.NodeID, role []string, resp *replica.Response) string {
	if len(t.primaries) > 0 {
		return t.transactionRoute(self)
	}

	text := fmt.Sprintf("%s > %s (primary)", self, t.target)
	if t.attempts == 0 || t.target == self { // the request has not left this node
		text = fmt.Sprintf("%s (%s)", self, role[0])
	}

	// Only a write that created a log entry, and thus has a sequence, has reached the other replicas.
	isStored := resp.Outcome == replica.Done && resp.Result.Sequence != 0
	if !isStored {
		return text
	}

	separator := " > "
	for _, r := range t.replicas {
		if r.Node != t.target {
			text = text + separator + string(r.Node)
			separator = ", "
		}
	}
	return text
}

// maxRoutePartitions limits the partitions in Holdfast-Route, because proxies limit the size of headers.
const maxRoutePartitions = 8

// transactionRoute returns the primaries of a transaction across partitions, as in
// "n4 (driver) > n2 (partition-3), n1 (partition-9)". The driver is the node that runs the two-phase commit. A long
// list is shortened in the middle, because its last partition is usually the one that decides whether to commit.
func (t *trace) transactionRoute(self partition.NodeID) string {
	var parts []string
	for _, id := range slices.Sorted(maps.Keys(t.primaries)) {
		parts = append(parts, fmt.Sprintf("%s (%s)", t.primaries[id], id))
	}

	if more := len(parts) - maxRoutePartitions; more > 0 {
		parts = slices.Replace(parts, maxRoutePartitions-1, len(parts)-1, fmt.Sprintf("%d more", more))
	}
	return fmt.Sprintf("%s (driver) > %s", self, strings.Join(parts, ", "))
}
