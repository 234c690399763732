package salvage

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// fileState is the state in a copy's file.
type fileState struct {
	*partitionfile.SalvagedState
	sequence  uint64 // the last entry in the state; a guess if the meta record is lost
	isTrusted bool
}

// files returns the states in all files, the newest first.
func (h *history) files() (files []fileState) {
	for _, c := range h.copies {
		for _, s := range c.States {
			sequence := s.Meta.Applied.Sequence
			if sequence == 0 { // the meta record may be lost, so rely on the last flush that the WAL records
				sequence = c.Flushed.Sequence
			}
			files = append(files, fileState{SalvagedState: s, sequence: sequence, isTrusted: c.isTrusted()})
		}
	}
	slices.SortStableFunc(files, func(a, b fileState) int { return cmp.Compare(b.sequence, a.sequence) })
	return files
}

// merger writes the keys of one partition: the state of one file, called the base, and the entries after that state.
type merger struct {
	*history
	id     partition.ID
	out    Output
	now    entry.LoggedTime
	anchor entry.Anchor

	decisions func() (*decisions, error) // the first call reads all WALs again
	isInDoubt map[string]bool            // a transaction may or may not have written these keys
}

// merge passes the partition's warnings and keys to the output.
func (m *merger) merge(ctx context.Context) error {
	h := m.history
	files, baseWarning := m.chooseBase(ctx)
	if err := ctx.Err(); err != nil {
		return err
	}

	unfinished, isComplete := h.transactions()
	if !isComplete && baseWarning == "" {
		baseWarning = "the locks and commit records are damaged in all copies, " +
			"so keys may lack the writes of a transaction"
	}
	m.report(wholePartition, h.warning)
	m.report(wholePartition, baseWarning)
	for _, c := range h.obsolete {
		m.report(wholePartition, fmt.Sprintf("a copy of an earlier lineage in %s is left out", c.dir.Dir))
	}

	isBaseIntact := baseWarning == ""
	later := h.writes(m.replayAfter(files, isBaseIntact), h.head.Sequence)
	if err := m.resolveLocks(unfinished, later); err != nil {
		return err
	}

	for item := range m.rebuild(ctx, files) {
		if later[item.Key] != nil {
			continue // the log or a transaction has changed the key since, so writeLater handles it
		}
		if err := m.write(item, isBaseIntact); err != nil {
			return err
		}
	}
	if err := m.writeLater(later, isBaseIntact); err != nil {
		return err
	}
	return ctx.Err() // a cancellation ends rebuild early, without an error
}

// replayAfter returns the sequence after which the log takes precedence over the files.
func (m *merger) replayAfter(files []fileState, isBaseIntact bool) uint64 {
	switch {
	case len(files) == 0:
		return 0
	case isBaseIntact:
		return files[0].sequence
	default: // the entries after the gap are known, whatever the files contain
		return min(files[0].sequence, m.gap)
	}
}

// writeLater writes the keys that entries and locks have changed. With an intact base, no gap hides a later change.
func (m *merger) writeLater(later map[string]*entry.Entry, isBaseIntact bool) error {
	for _, key := range slices.Sorted(maps.Keys(later)) {
		e := later[key]
		isCommitted := m.isCommitted(e.Sequence)
		if !isCommitted && !m.hasWarning() { // a warning about the whole partition already covers the key
			m.report(key, "its last write or deletion may not be committed")
		}
		if e.Kind != entry.Put {
			continue
		}
		isLatest := isBaseIntact || m.gap < e.Sequence
		if err := m.write(partitionfile.ItemOf(e), isCommitted && isLatest); err != nil {
			return err
		}
	}
	return nil
}

// wholePartition is the key of a warning that concerns no single key.
const wholePartition = ""

// report passes a warning to the output, unless reason is empty.
func (m *merger) report(key, reason string) {
	if reason != "" {
		m.out.Warn(Warning{Partition: m.id, Key: key, Reason: reason})
	}
}

// write passes an item to the output, unless its value has expired or is damaged.
func (m *merger) write(item partitionfile.SalvagedItem, isCertain bool) error {
	switch v := item.Version; {
	case v.Expires != entry.Never && v.Expires <= m.now: // the value has expired
	case !item.HasValue:
		m.report(item.Key, "its value is damaged in all copies")
	default:
		isCertain = isCertain && !m.hasWarning() && !m.isInDoubt[item.Key]
		return m.out.Item(Item{
			Key:       item.Key,
			Value:     item.Value,
			Format:    v.Format,
			TimeLeft:  v.TimeLeft(m.now),
			ExpiresAt: m.expiresAt(v),
			IsCertain: isCertain,
		})
	}
	return nil
}

// expiresAt returns the cluster time at which an unexpired value expires, or zero.
func (m *merger) expiresAt(v entry.Version) time.Time {
	if v.Expires == entry.Never || !m.anchor.HasClusterTime() {
		return time.Time{}
	}
	return time.UnixMilli(int64(m.anchor.UnixMilli)).Add(v.TimeLeft(m.anchor.At))
}

// chooseBase returns the files for rebuild, with the base first. It prefers a base that the log continues without a
// gap, and whose checksum matches the rebuilt state. If there is none, warning explains why, and the base is the
// newest file.
func (m *merger) chooseBase(ctx context.Context) (files []fileState, warning string) {
	if !m.hasGap() && !m.hasWarning() {
		return nil, "" // the log is complete
	}

	files = m.files()
	if m.hasGap() {
		warning = fmt.Sprintf("no copy has entry %d, which may have changed any earlier key", m.gap)
	}
	for i, base := range files {
		if base.sequence < m.gap {
			break // the log does not continue this file, nor the older ones that follow
		}

		ordered := slices.Concat(files[i:i+1], files[:i], files[i+1:]) // the base moves to the front
		var sum uint64
		for item := range m.rebuild(ctx, ordered) {
			sum += item.Sum
		}
		switch {
		case !base.HasSum(sum):
			warning = "the files do not add up to their checksum: keys are missing or stale"
		case !base.isTrusted:
			warning = "a file in the quarantine is complete, but its replica may have diverged"
		default:
			return ordered, ""
		}
	}
	return files, warning
}

// cursor is a position in the items of a file. At the end, the item has no key.
type cursor struct {
	sequence uint64
	item     partitionfile.SalvagedItem
	next     func() (partitionfile.SalvagedItem, bool)
}

func (c *cursor) isExhausted() bool { return c.item.Key == "" }

func (c *cursor) advance() { c.item, _ = c.next() }

// rebuild returns the state of the first file, the base, in key order. Where the base is damaged, it
// guesses from the other files and the log. It ends early if ctx is done.
func (m *merger) rebuild(ctx context.Context, files []fileState) iter.Seq[partitionfile.SalvagedItem] {
	return func(yield func(partitionfile.SalvagedItem) bool) {
		if len(files) == 0 {
			return
		}
		cursors := make([]*cursor, len(files))
		for i, f := range files {
			next, stop := iter.Pull(f.Items())
			defer stop()
			cursors[i] = &cursor{sequence: f.sequence, next: next}
			cursors[i].advance()
		}

		logged := m.writes(0, files[0].sequence)
		loggedKeys := slices.Sorted(maps.Keys(logged))
		for ctx.Err() == nil {
			key := lowestKey(cursors, loggedKeys)
			if key == "" {
				return
			}
			item, exists := chooseVersion(key, cursors, logged[key])
			if exists && !yield(withValue(item, cursors, logged[key])) {
				return
			}

			if logged[key] != nil {
				loggedKeys = loggedKeys[1:]
			}
			for _, c := range cursors {
				if c.item.Key == key {
					c.advance()
				}
			}
		}
	}
}

// lowestKey returns the next key of the files and the log, or "" if all are exhausted.
func lowestKey(cursors []*cursor, loggedKeys []string) (key string) {
	if len(loggedKeys) > 0 {
		key = loggedKeys[0]
	}
	for _, c := range cursors {
		if !c.isExhausted() && (key == "" || c.item.Key < key) {
			key = c.item.Key
		}
	}
	return key
}

// chooseVersion returns the item of a key in the base's state. The first file that is intact at the key decides,
// unless the log has better information. logged is the key's last known write in that state, or nil.
func chooseVersion(key string, cursors []*cursor, logged *entry.Entry) (item partitionfile.SalvagedItem, exists bool) {
	base := cursors[0]
	for _, c := range cursors {
		if logged != nil && (c.sequence < logged.Sequence || c.sequence > base.sequence) {
			continue // the file predates the logged write, or is ahead of the base
		}
		if c.item.Key == key {
			return c.item, true
		}
		if !c.item.FollowsGap {
			return c.item, false // the file is intact here, and lacks the key
		}
	}

	// Every file is damaged or unsuitable at this key, so only the log can supply it.
	if logged == nil || logged.Kind != entry.Put {
		return partitionfile.SalvagedItem{}, false
	}
	return partitionfile.ItemOf(logged), true
}

// withValue replaces an item that has a damaged value by an intact one of the same version, if there is one.
func withValue(item partitionfile.SalvagedItem, cursors []*cursor, logged *entry.Entry) partitionfile.SalvagedItem {
	if item.HasValue {
		return item
	}
	for _, c := range cursors {
		if c.item.HasValue && c.item.Key == item.Key && c.item.Version == item.Version {
			return c.item
		}
	}
	if logged != nil && logged.Kind == entry.Put && logged.Version() == item.Version {
		return partitionfile.ItemOf(logged)
	}
	return item
}
