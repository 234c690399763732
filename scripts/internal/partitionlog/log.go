// Package partitionlog puts together what clients have learned of the committed writes of each partition.
// ETags and the changes of watches name the sequence of a write. So Log knows which responses contradict
// each other, without a search for an order of all operations. scripts/chaos uses the package beside
// package history. It sends no requests, and shares no code with the servers.
package partitionlog

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

// maxViolations limits the violations that a Log describes. The first ones are enough to find a bug.
const maxViolations = 20

// Log contains the known writes of all partitions.
type Log struct {
	Violations []string // responses that contradict each other

	partitions []partitionState
	keys       map[string]*key
	sorted     []string                   // all keys
	ran        map[string]history.Outcome // the outcome of each write, by key and value
}

// partitionState is what is known of a partition.
type partitionState struct {
	lineages map[string]bool               // with several lineages, writes were discarded, so sequences prove nothing
	changes  []change                      // the changes are sorted by sequence and key
	writers  map[uint64]*history.Operation // acknowledged writes, by sequence
	followed []span                        // a watch has shown all changes in these ranges
	lows     []low                         // what clients had seen, by time
}

// change is a write as clients have seen it.
type change struct {
	sequence     uint64
	key          string
	isRemoval    bool // the key has no value now
	hasValue     bool // value is known
	isLasting    bool // the value is known to have no TTL
	value        string
	acknowledged *history.Operation // nil unless the writer received a response with the sequence
}

// key is what is known of a key.
type key struct {
	partition     int
	changes       []change             // the changes are sorted by sequence
	redisDeletes  []*history.Operation // the Redis commands that may have deleted the key
	hasRemoval    bool                 // the key may have been removed at a sequence that no response names
	isDeleted     bool                 // a client may have deleted the key
	isExpiring    bool                 // a client may have written the key with a TTL
	isIncremented bool                 // the key's values are numbers, which are not unique
	isUnrecorded  bool                 // the history lacks the writes of the key
}

// span is the range of sequences (from, to].
type span struct{ from, to uint64 }

// New returns what the operations and watches of a run tell about a cluster with that many partitions.
func New(partitions int, operations []history.Operation, streams []*Stream) *Log {
	l := &Log{
		partitions: make([]partitionState, partitions),
		keys:       map[string]*key{},
		ran:        map[string]history.Outcome{},
	}
	for i := range l.partitions {
		l.partitions[i].lineages = map[string]bool{}
		l.partitions[i].writers = map[uint64]*history.Operation{}
	}

	for i := range operations {
		l.addOperation(&operations[i])
	}
	for _, s := range streams {
		l.addStream(s)
	}

	for name, k := range l.keys {
		l.sorted = append(l.sorted, name)
		l.merge(k)
		p := &l.partitions[k.partition]
		p.changes = append(p.changes, k.changes...)
	}
	slices.Sort(l.sorted)

	for i := range l.partitions {
		p := &l.partitions[i]
		slices.SortFunc(p.changes, func(a, b change) int {
			return cmp.Or(cmp.Compare(a.sequence, b.sequence), cmp.Compare(a.key, b.key))
		})
		p.followed = mergeSpans(p.followed)
	}
	return l
}

// MarkUnrecorded says that clients outside the history write the keys with a prefix, and whether they delete them too.
// Watches may show any value of these keys. All other checks apply to them.
func (l *Log) MarkUnrecorded(prefix string, areDeleted bool) {
	for name, k := range l.keys {
		if strings.HasPrefix(name, prefix) {
			k.isUnrecorded = true
			k.isDeleted = k.isDeleted || areDeleted
			k.hasRemoval = k.hasRemoval || areDeleted
		}
	}
}

func (l *Log) fail(format string, args ...any) {
	if len(l.Violations) < maxViolations {
		l.Violations = append(l.Violations, fmt.Sprintf(format, args...))
	}
}

func (l *Log) key(name string) *key {
	k := l.keys[name]
	if k == nil {
		k = &key{partition: PartitionOf(name, len(l.partitions))}
		l.keys[name] = k
	}
	return k
}

// isKnown reports whether the partition has one history: no operator has discarded writes.
func (p *partitionState) isKnown() bool { return len(p.lineages) < 2 }

// addOperation adds the writes that an operation has made or seen.
func (l *Log) addOperation(o *history.Operation) {
	l.noteRequest(o)
	for _, part := range o.Parts() {
		k := l.key(part.Key)
		lineage, sequence, ok := history.ParseETag(part.ETag)
		k.hasRemoval = k.hasRemoval || (!ok && part.Kind == history.Delete && (part.Found || part.Blind))
		if part.Outcome != history.Applied || !ok {
			continue
		}

		p := &l.partitions[k.partition]
		p.lineages[lineage] = true
		c := change{
			sequence:  sequence,
			key:       part.Key,
			isRemoval: part.Kind == history.Delete,
			value:     part.Read,
			hasValue:  !part.Blind && part.Kind != history.Touch,
		}
		if part.WritesValue() {
			c.value = part.Value
			c.isLasting = part.TTL == 0 && !part.KeepTTL
		}

		if part.IsWrite() {
			c.acknowledged = o
			if other := p.writers[sequence]; other != nil && other != o {
				l.fail("sequence %d of partition %d belongs to two writes: %s %s, and %s %s",
					sequence, k.partition, o.Key, o, other.Key, other)
			}
			p.writers[sequence] = o
		}
		k.changes = append(k.changes, c)
	}
}

// noteRequest notes what an operation may do to keys, whether it was applied or not.
func (l *Log) noteRequest(o *history.Operation) {
	requests := []history.Operation{*o}
	if t := o.Transaction; t != nil {
		requests = slices.Concat(t.Then, t.Else)
		if o.Outcome == history.Applied {
			requests = t.Branch()
		}
	}
	if o.Page != nil {
		return
	}

	for i := range requests {
		r := &requests[i]
		k := l.key(r.Key)
		if r.WritesValue() {
			l.ran[r.Key+" "+r.Value] = o.Outcome
		}
		if o.Outcome == history.NotApplied || o.Outcome == history.ConditionFailed {
			continue
		}

		if o.IsRedis && r.Kind == history.Delete {
			k.redisDeletes = append(k.redisDeletes, o)
		}
		k.isIncremented = k.isIncremented || r.Kind == history.Increment
		k.isDeleted = k.isDeleted || r.Kind == history.Delete
		k.isExpiring = k.isExpiring || r.TTL > 0
		k.hasRemoval = k.hasRemoval || r.TTL > 0 || (r.Kind == history.Delete && o.Outcome == history.Unknown)
	}
}

// merge sorts the changes of a key, and leaves one for each sequence.
func (l *Log) merge(k *key) {
	slices.SortStableFunc(k.changes, func(a, b change) int { return cmp.Compare(a.sequence, b.sequence) })
	merged := k.changes[:0]
	for _, c := range k.changes {
		if n := len(merged); n == 0 || merged[n-1].sequence != c.sequence {
			merged = append(merged, c)
			continue
		}

		m := &merged[len(merged)-1]
		valuesDiffer := m.hasValue && c.hasValue && m.value != c.value
		if m.isRemoval != c.isRemoval || valuesDiffer {
			if l.partitions[k.partition].isKnown() {
				l.fail("%s has two contents at sequence %d of partition %d: %s and %s",
					c.key, c.sequence, k.partition, m.content(), c.content())
			}
			continue
		}

		if !m.hasValue {
			m.hasValue = c.hasValue
			m.value = c.value
		}
		m.isLasting = m.isLasting || c.isLasting
		m.acknowledged = cmp.Or(m.acknowledged, c.acknowledged)
	}
	k.changes = merged
}

func (c *change) content() string {
	if c.isRemoval {
		return "no value"
	}
	return strconv.Quote(c.value)
}

// at returns the newest known change of a key up to a sequence, and the change that follows it. Either may be nil.
func (k *key) at(sequence uint64) (newest, next *change) {
	i, found := slices.BinarySearchFunc(k.changes, sequence, func(c change, s uint64) int {
		return cmp.Compare(c.sequence, s)
	})
	if found {
		i++
	}

	if i > 0 {
		newest = &k.changes[i-1]
	}
	if i < len(k.changes) {
		next = &k.changes[i]
	}
	return newest, next
}

// mayHaveExpired reports whether the value of a change may have a TTL. Lists and initial contents omit an expired
// value before its deletion is in the log.
func (k *key) mayHaveExpired(c *change) bool { return k.isExpiring && !c.isLasting }

// mayBeRemoved reports whether the key may have been removed in a range, although no removal is known.
func (l *Log) mayBeRemoved(k *key, s span) bool {
	if !k.hasRemoval || s.from >= s.to {
		return false
	}
	for _, f := range l.partitions[k.partition].followed {
		if f.from <= s.from && s.to <= f.to {
			return false
		}
	}
	return true
}

// maySeeUnloggedDelete reports whether an operation may have shared its commit with a delete of the key. Concurrent
// Redis commands at one node do that, and the log has only their last value.
func (k *key) maySeeUnloggedDelete(o *history.Operation) bool {
	return o.IsRedis && slices.ContainsFunc(k.redisDeletes, func(d *history.Operation) bool {
		overlaps := d.Call <= o.Return && (o.Call <= d.Return || d.Outcome == history.Unknown)
		return d != o && d.Node == o.Node && overlaps
	})
}

// mergeSpans returns spans that do not overlap, in order.
func mergeSpans(spans []span) (out []span) {
	slices.SortFunc(spans, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	for _, s := range spans {
		if n := len(out); n > 0 && s.from <= out[n-1].to {
			out[n-1].to = max(out[n-1].to, s.to)
		} else {
			out = append(out, s)
		}
	}
	return out
}
