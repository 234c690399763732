package logging

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// summaryInterval is the time between two summaries of the same record.
	summaryInterval = 10 * time.Second
	// partitionDelay is how long the first record about a partition waits for similar records about other partitions,
	// of which a node failure causes hundreds.
	partitionDelay = time.Second
	// maxListedPartitions is the maximum number of partitions that a summary lists.
	maxListedPartitions = 100
)

// identifyingKeys are the attributes that distinguish records with the same message. Records that
// differ only in other attributes, such as a duration, are duplicates.
var identifyingKeys = []string{"addr", "component", "node", "peer", "reason", "server-id", "source"}

// handler condenses a group of similar records into periodic summaries. It writes the first record of a group
// immediately, except that a record about a partition may wait for partitionDelay.
type handler struct {
	next       slog.Handler
	scope      string // the attributes and groups of the logger
	summarizer *summarizer
}

// summarizer tracks the groups of recent records. All handlers derived from one logger share it.
type summarizer struct {
	mu     sync.Mutex              // guards the fields below, and those of every recordGroup
	groups map[string]*recordGroup // by parsedRecord.groupKey
	closed bool
}

// A recordGroup collects records with the same level, message and identifying attributes.
type recordGroup struct {
	next  slog.Handler // the handler of the last record
	timer *time.Timer  // the timer writes the next summary

	// The remaining fields describe the pending records, which have arrived since the last summary.
	pendingCount int
	last         slog.Record // the last record, without its attributes
	attributes   []slog.Attr // the attributes that all records share, and the last error
	partitions   []string    // the distinct partitions that the records are about
}

func newSummarizer() *summarizer { return &summarizer{groups: map[string]*recordGroup{}} }

// Enabled implements slog.Handler.
func (h *handler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.next.Enabled(ctx, level)
}

// WithAttrs implements slog.Handler.
func (h *handler) WithAttrs(attributes []slog.Attr) slog.Handler {
	scope := h.scope + fmt.Sprint(attributes)
	return &handler{next: h.next.WithAttrs(attributes), scope: scope, summarizer: h.summarizer}
}

// WithGroup implements slog.Handler.
func (h *handler) WithGroup(name string) slog.Handler {
	return &handler{next: h.next.WithGroup(name), scope: h.scope + name + ".", summarizer: h.summarizer}
}

// Handle implements slog.Handler.
func (h *handler) Handle(ctx context.Context, r slog.Record) error {
	if h.next.Enabled(ctx, slog.LevelDebug) { // a debug log shows every record
		return h.next.Handle(ctx, r)
	}

	parsed := h.parse(r)
	if h.summarizer.addToSummary(parsed, h.next) {
		return nil
	}
	return h.next.Handle(ctx, r)
}

// A parsedRecord is a record together with what the summarizer needs to know about it.
type parsedRecord struct {
	slog.Record
	groupKey   string      // equal for all records of a recordGroup
	attributes []slog.Attr // copies that remain valid after Handle returns
	partition  string      // "" if the record is not about a partition
}

func (r *parsedRecord) isAboutPartition() bool { return r.partition != "" }

// parse copies the attributes of a record, and derives the key of its group from them.
func (h *handler) parse(r slog.Record) parsedRecord {
	key := strings.Builder{}
	fmt.Fprint(&key, r.Level, r.Message, h.scope)
	attributes := make([]slog.Attr, 0, r.NumAttrs())
	partition := ""
	r.Attrs(func(a slog.Attr) bool {
		a.Value = snapshotValue(a.Value)
		attributes = append(attributes, a)
		if a.Key == "partition" {
			partition = a.Value.String()
		}
		if slices.Contains(identifyingKeys, a.Key) {
			fmt.Fprint(&key, " ", a)
		}
		return true
	})
	return parsedRecord{Record: r, groupKey: key.String(), attributes: attributes, partition: partition}
}

// snapshotValue converts an arbitrary Go value to text, because the value could change before the summary is written.
func snapshotValue(v slog.Value) slog.Value {
	v = v.Resolve()
	if v.Kind() != slog.KindAny {
		return v
	}
	return slog.StringValue(fmt.Sprintf("%+v", v.Any()))
}

// addToSummary adds a record to its group for the next summary. It returns false if the caller must write the
// record now.
func (s *summarizer) addToSummary(record parsedRecord, next slog.Handler) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}

	g := s.groups[record.groupKey]
	if g == nil {
		g = s.startGroup(record)

		// The first record of a group waits for others only if it is about a partition. An error does not wait even
		// then, because it may be the last line before the process exits.
		if !record.isAboutPartition() || record.Level >= slog.LevelError {
			return false
		}
	}

	g.next = next
	g.add(record)
	return true
}

// startGroup creates an empty group for records like first, and schedules its summary. The caller holds mu.
func (s *summarizer) startGroup(first parsedRecord) *recordGroup {
	wait := summaryInterval
	if first.isAboutPartition() {
		wait = partitionDelay
	}

	key := first.groupKey
	g := &recordGroup{}
	s.groups[key] = g
	g.timer = time.AfterFunc(wait, func() { s.flush(key, g) })
	return g
}

// add merges a record into the pending summary. The caller holds the summarizer's lock.
func (g *recordGroup) add(record parsedRecord) {
	attributes := record.attributes
	if g.pendingCount > 0 {
		// A summary shows only what is true of all its records, apart from the latest error.
		attributes = slices.DeleteFunc(attributes, func(a slog.Attr) bool {
			isError := a.Key == "err" || a.Key == "error"
			return !isError && !slices.ContainsFunc(g.attributes, a.Equal)
		})
	}

	g.pendingCount++
	g.last = slog.NewRecord(record.Time, record.Level, record.Message, record.PC)
	g.attributes = attributes
	if record.isAboutPartition() && !slices.Contains(g.partitions, record.partition) {
		g.partitions = append(g.partitions, record.partition)
	}
}

// flush writes a group's summary, or forgets the group if it has received no records since the last one.
func (s *summarizer) flush(key string, g *recordGroup) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return
	}

	if g.pendingCount == 0 {
		delete(s.groups, key)
		return
	}
	g.writeAndReset()
	g.timer.Reset(summaryInterval)
}

// writeAndReset writes the summary, and forgets the pending records. The caller holds the summarizer's lock.
func (g *recordGroup) writeAndReset() {
	g.last.AddAttrs(g.attributes...)
	if n := len(g.partitions); n > 1 {
		listed := strings.Join(g.partitions[:min(n, maxListedPartitions)], " ")
		g.last.AddAttrs(slog.Int("partitions", n), slog.String("list", listed))
	}
	if g.pendingCount > 1 {
		g.last.AddAttrs(slog.Int("records", g.pendingCount))
	}

	_ = g.next.Handle(context.Background(), g.last) // a Writer does not fail
	g.pendingCount = 0
	g.attributes = nil
	g.partitions = nil
}

// close writes the summaries of all groups. Later records are written at once.
func (s *summarizer) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return
	}

	s.closed = true
	for _, g := range s.groups {
		g.timer.Stop()
		if g.pendingCount > 0 {
			g.writeAndReset()
		}
	}
}
