package health

import (
	"fmt"
	"maps"
	"math"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

const (
	stepSeconds = int64(status.TrafficStep / time.Second)
	// maxLateSlots is how many of the newest slots may be held back, because a node has not reported them yet.
	maxLateSlots = 2
	// maxSlotDrift is how far, in slots, a node's steps may drift before they are realigned. It exceeds one half so
	// that steps that end in the middle of a slot do not flip between two slots with each report.
	maxSlotDrift = 0.75
)

// trafficSums accumulates the cluster's traffic in the last hour. Each step of a node is added once, to the slot that
// it falls into on this server's wall clock, where slot n begins at Unix time n*stepSeconds. Keeping only sums bounds
// the memory and preserves the history of dead nodes. It is safe for concurrent use.
type trafficSums struct {
	mu        sync.Mutex
	origin    time.Time // the wall clock's time at which the monotonic clock was 0
	slots     map[int64]*status.Counts
	firstSlot int64 // no known node ran before this slot
	cursors   map[partition.NodeID]trafficCursor
}

// trafficCursor tracks which of a node's steps the sums include.
type trafficCursor struct {
	run        string    // identifies the node's numbering of its steps: see NodeTraffic.Run
	nextStep   int64     // the first step that is not included yet
	shift      int64     // a step's slot is its number plus shift
	reportedAt time.Time // when the last added report arrived
}

// query returns the parameter that makes a node omit the steps that are already included.
func (s *trafficSums) query(node partition.NodeID) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.cursors[node]
	return fmt.Sprintf("&from=%s.%d", url.QueryEscape(c.run), c.nextStep)
}

// merge adds the steps that the sums lack, and returns the last hour. monotonic is a reading of the monotonic clock.
func (s *trafficSums) merge(parts *gatheredParts, now time.Time, monotonic time.Duration) *status.Traffic {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.resetIfClockJumped(now, monotonic)
	end, missing := s.addReports(parts, now)
	s.prune(now)

	out := &status.Traffic{MissingNodes: missing}
	for slot := end - status.TrafficSteps; slot < end; slot++ {
		isKnown := slot >= s.firstSlot
		appendSlot(out, slot, s.slots[slot], isKnown)
	}
	return out
}

// addReports adds the new steps of all nodes. It returns the first slot that is too recent to show, and the sorted
// nodes whose newest steps are missing. The caller holds mu.
func (s *trafficSums) addReports(parts *gatheredParts, now time.Time) (end int64, missing []partition.NodeID) {
	current := now.Unix() / stepSeconds
	end = current
	missing = slices.Clone(parts.Missing)
	for i, r := range parts.Reports {
		if r.Traffic == nil {
			missing = append(missing, r.Node)
			continue
		}
		if isComplete := s.add(r.Node, r.Traffic, parts.ArrivedAt[i], now); !isComplete {
			missing = append(missing, r.Node)
			continue
		}

		// A slot that lacks a node would look like a drop in traffic, so end before it.
		c := s.cursors[r.Node]
		end = min(end, c.nextStep+c.shift)
	}

	end = max(end, current-maxLateSlots) // one late node must not hold back the whole chart
	slices.Sort(missing)
	return end, missing
}

// resetIfClockJumped starts with empty sums on the first call, and whenever the slots are misplaced because the wall
// clock was set or the machine slept. The nodes then resend their histories. The caller holds mu.
func (s *trafficSums) resetIfClockJumped(now time.Time, monotonic time.Duration) {
	origin := now.Round(0).Add(-monotonic) // Round(0) strips the monotonic reading, leaving the wall clock
	isFirstMerge := s.slots == nil
	clockJumped := origin.Sub(s.origin).Abs() > status.TrafficStep/2 // steps are rounded to the nearest slot anyway
	if isFirstMerge || clockJumped {
		s.origin = origin
		s.slots = map[int64]*status.Counts{}
		s.firstSlot = math.MaxInt64 // no node is known yet
		s.cursors = map[partition.NodeID]trafficCursor{}
	}
}

// prune drops the slots outside the last hour, and the cursors of nodes that have not reported for two hours. The
// caller holds mu.
func (s *trafficSums) prune(now time.Time) {
	current := now.Unix() / stepSeconds
	maps.DeleteFunc(s.slots, func(slot int64, _ *status.Counts) bool {
		return slot < current-maxLateSlots-status.TrafficSteps || slot > current+1
	})
	maps.DeleteFunc(s.cursors, func(_ partition.NodeID, c trafficCursor) bool {
		return now.Sub(c.reportedAt) > 2*status.TrafficSteps*status.TrafficStep
	})
}

// add adds the new steps of a report. It returns false if steps are missing between the sums and the report. The caller
// holds mu.
func (s *trafficSums) add(node partition.NodeID, report *status.NodeTraffic, arrivedAt, now time.Time) bool {
	cursor, isKnown := s.cursors[node]
	if isKnown && !arrivedAt.After(cursor.reportedAt) { // another caller has already added this report
		return true
	}

	if cursor.run != report.Run { // the node has restarted its numbering
		cursor = trafficCursor{run: report.Run}
		isKnown = false
	}
	if report.From > cursor.nextStep {
		return false
	}

	// Align the node's step in progress with the slot in which it began. Count back from now, because the wall clock
	// may have been set since the report arrived.
	stepAge := now.Sub(arrivedAt) + time.Duration(report.Age)
	began := now.Add(-stepAge)
	exactSlot := float64(began.UnixMilli()) / float64(status.TrafficStep.Milliseconds())
	drift := math.Abs(exactSlot - float64(report.Next+cursor.shift))
	if !isKnown || drift > maxSlotDrift {
		cursor.shift = int64(math.Round(exactSlot)) - report.Next
	}

	// Add the finished steps of the last hour that the cursor has not passed.
	firstNew := max(cursor.nextStep, report.Next-status.TrafficSteps)
	for i := range report.Steps {
		step := &report.Steps[i]
		if step.Number < firstNew || step.Number >= report.Next {
			continue
		}
		slot := step.Number + cursor.shift
		if s.slots[slot] == nil {
			s.slots[slot] = &status.Counts{}
		}
		s.slots[slot].Add(&step.Counts, +1)
	}

	cursor.nextStep = max(cursor.nextStep, report.Next)
	cursor.reportedAt = arrivedAt
	s.cursors[node] = cursor
	s.firstSlot = min(s.firstSlot, cursor.shift) // shift is the slot of the node's step 0
	return true
}

// removedNodes returns the nodes that the events of the last hour mention, but that no poller asks any more.
func removedNodes(m *partition.Map, events mapjson.Events, now time.Time) (removed []partition.NodeID) {
	isListed := map[partition.NodeID]bool{}
	for _, n := range m.RemainingNodes() {
		isListed[n.ID] = true
	}

	for i := range events.Events {
		e := &events.Events[i]
		id := partition.NodeID(e.Subject)
		isRecent := now.Sub(e.Time) < status.TrafficSteps*status.TrafficStep
		wasInMap := slices.Contains(e.Nodes, id) // unlike a process that was rejected
		if e.Kind == partition.EventNode && isRecent && wasInMap && !isListed[id] {
			isListed[id] = true
			removed = append(removed, id)
		}
	}
	slices.SortFunc(removed, compareNodes)
	return removed
}

// appendSlot appends a slot. c is nil if the slot has no requests, and isKnown is false if no known node ran then.
func appendSlot(t *status.Traffic, slot int64, c *status.Counts, isKnown bool) {
	if c == nil {
		c = &status.Counts{}
	}
	rate := func(count int64) *float64 {
		if !isKnown {
			return nil
		}
		return new(float64(count) / float64(stepSeconds))
	}

	t.Time = append(t.Time, (slot+1)*stepSeconds)
	t.Reads = append(t.Reads, rate(c.Reads))
	t.Writes = append(t.Writes, rate(c.Writes))
	t.Overloaded = append(t.Overloaded, rate(c.Overloaded))
	t.Unavailable = append(t.Unavailable, rate(c.Unavailable))
	t.Unknown = append(t.Unknown, rate(c.Unknown))
	t.DiskFull = append(t.DiskFull, rate(c.DiskFull))
	t.Rejected = append(t.Rejected, rate(c.RejectedConnections))

	t.ReadP50 = append(t.ReadP50, quantile(&c.ReadLatency, 0.5))
	t.ReadP99 = append(t.ReadP99, quantile(&c.ReadLatency, 0.99))
	t.WriteP50 = append(t.WriteP50, quantile(&c.WriteLatency, 0.5))
	t.WriteP99 = append(t.WriteP99, quantile(&c.WriteLatency, 0.99))
}

// quantile returns a quantile in seconds, or nil if there are no requests. Like Prometheus's histogram_quantile, it
// interpolates linearly within a bucket and returns the highest bound for the last one. The result is at least 1 µs.
func quantile(b *status.Buckets, q float64) *float64 {
	total := 0.0
	for _, count := range b {
		total += float64(count)
	}
	if total <= 0 {
		return nil
	}

	rank := q * total
	lower := 0.0
	upper := status.FirstLatencyBound
	for _, count := range b[:status.LatencyBounds] {
		if rank <= float64(count) {
			return new(roundLatency(lower + (upper-lower)*rank/float64(count)))
		}
		rank -= float64(count)
		lower = upper
		upper *= status.LatencyFactor
	}
	return new(roundLatency(lower))
}

// roundLatency rounds seconds to whole microseconds, but not down to zero.
func roundLatency(seconds float64) float64 {
	return max(1, math.Round(seconds*1e6)) / 1e6
}

// mergeLoad sums the rates of all nodes. It takes a partition's size from its primary or, failing that, from another
// in-sync replica, because a learner may hold only part of the data.
func mergeLoad(parts *gatheredParts) *status.Load {
	partitions := parts.Map.Partitions
	n := len(partitions)
	out := &status.Load{
		Keys:         make([]*int64, n),
		Bytes:        make([]*int64, n),
		Requests:     make([]float64, n),
		Traffic:      make([]float64, n),
		MissingNodes: parts.Missing,
	}

	for _, r := range parts.Reports {
		if r.Load == nil {
			continue
		}

		for _, size := range r.Load.Replicas {
			id := size.Partition
			isInSync := int(id) < n && partitions[id].InSync(r.Node)
			if isInSync && (out.Keys[id] == nil || partitions[id].Primary == r.Node) {
				out.Keys[id] = &size.Keys
				out.Bytes[id] = &size.Bytes
			}
		}

		for _, rate := range r.Load.Rates {
			if id := rate.Partition; int(id) < n {
				out.Requests[id] = status.Round(out.Requests[id] + rate.Requests)
				out.Traffic[id] = status.Round(out.Traffic[id] + rate.Traffic)
			}
		}
	}
	return out
}

// shownKeys is how many keys /v1/hot-keys selects by requests. It selects the same number by traffic.
const shownKeys = 20

// mergeHotKeys sums the hot keys of all nodes. The result still contains all names.
func mergeHotKeys(parts *gatheredParts) *status.HotKeys {
	out := &status.HotKeys{MissingNodes: parts.Missing}
	for _, r := range parts.Reports {
		if h := r.HotKeys; h != nil {
			out.Window = max(out.Window, h.Window)
			out.Requests = status.Round(out.Requests + h.Requests)
			out.Traffic = status.Round(out.Traffic + h.Traffic)
			out.Keys = append(out.Keys, h.Keys...)
		}
	}

	out.Keys = status.MergeKeys(out.Keys, shownKeys)
	return out
}
