package executor

import (
	"errors"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/history"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
)

// List returns a page of the partitions that this node's replicas may serve now, and the other partitions. It takes the
// steps of Read for each partition, so each partition's part is linearizable. Instead of one key, all keys of a
// secondary must be clean when its scan begins. The only error is storage.ErrCold.
func (p Published) List(
	reader storage.Reader, q *listing.Query, partitions []partition.ID, now func() replica.Time,
) (_ listing.Page, others []partition.ID, _ error) {
	// Scans that begin in another order can deadlock with flushes: see storage.Scan.
	partitions = slices.Clone(partitions)
	slices.Sort(partitions)
	partitions = slices.Compact(partitions)

	// A lease or grant can be checked only after the scan. Each round therefore builds a page, and the next one does
	// without the partitions that failed the check.
	for len(partitions) > 0 {
		l := localList{published: p, reader: reader, query: q, now: now, comparison: listing.NewComparison(q)}
		page, err := l.read(partitions)
		if errors.Is(err, storage.ErrCold) {
			return listing.Page{}, nil, err
		}

		others = append(others, l.unserved...)
		invalid := l.validate()
		if failed, ok := errors.AsType[*listing.SourceError](err); ok { // storage has already reported any error of its own
			invalid = append(invalid, failed.Source.(*replicaScan).id)
		}
		if len(invalid) == 0 {
			return page, others, nil
		}

		partitions = partitions[:0]
		for _, part := range l.parts {
			if slices.Contains(invalid, part.id) {
				others = append(others, part.id)
			} else {
				partitions = append(partitions, part.id)
			}
		}
	}
	return listing.Page{}, others, nil
}

// localList builds one page from this node's replicas.
type localList struct {
	published  Published
	reader     storage.Reader
	query      *listing.Query
	now        func() replica.Time
	comparison listing.Comparison

	parts    []listedPart              // the partitions that the page covers
	offsets  []listing.PartitionOffset // their offsets, if the query asks for them
	unserved []partition.ID            // the other partitions
	steps    int                       // how many keys the scans have passed
	began    replica.Time              // when the scans began

	needsPrimaries bool // a secondary has met a value that may have expired
}

// listedPart is a partition of a page whose lease or grant has not been checked yet.
type listedPart struct {
	id     partition.ID
	before *publishedReplica // the replica as loaded before the read
	scan   *replicaScan      // nil unless the part has keys
}

// read returns a page, which is valid only if validate finds no fault.
func (l *localList) read(partitions []partition.ID) (page listing.Page, err error) {
	l.parts = make([]listedPart, 0, len(partitions))
	if l.query.Offsets {
		l.offsets = make([]listing.PartitionOffset, 0, len(partitions))
	}

	switch {
	case l.query.IsProbe:
		l.probe(partitions)
	case l.query.Count:
		page, err = l.count(partitions)
	default:
		page, err = l.scan(partitions)
	}
	page.Offsets = l.offsets
	page.Changes = l.comparison.Changes
	return page, err
}

// load returns a replica whose keys may all be read now. Otherwise it leaves the partition to other nodes.
func (l *localList) load(id partition.ID) (_ *publishedReplica, ok bool) {
	q := l.query
	current := l.published.load(id)
	switch {
	case current == nil:
	case q.Stale:
		ok = true
	case q.IsProbe && q.At == nil: // any applied entry is committed, and a later one may be too
		ok = current.hasView() && (current.view.Serving || current.hasGrant())
	default:
		ok = current.view.MayList(q.At != nil)
	}

	if !ok {
		l.unserved = append(l.unserved, id)
	}
	return current, ok
}

// add makes a replica's state a part of the page, as listing.Comparison.Add does. If the replica has not reached the
// query's cut, add leaves the partition to other nodes or a later attempt.
func (l *localList) add(
	id partition.ID, from *publishedReplica, recent *history.Recent, undo func(write, replaced *entry.Entry),
) (shown listing.PartitionOffset, ok bool) {
	var lineage uint32 // a replica serves stale lists before it has a configuration
	if from.view != nil {
		lineage = from.view.Lineage
	}

	// Only the primary has learned of the hold, and postpones its flush.
	if from.hasView() && !from.view.Serving && l.comparison.HasLostCut(id, recent) {
		l.unserved = append(l.unserved, id)
		return shown, false
	}

	current := l.comparison.Offset(id, lineage, recent)
	if shown, ok = l.comparison.Add(&current, recent, undo); !ok {
		l.unserved = append(l.unserved, id)
		return shown, false
	}

	l.parts = append(l.parts, listedPart{id: id, before: from})
	if l.query.Offsets {
		l.offsets = append(l.offsets, current)
	}
	return shown, true
}

// validate returns the partitions whose parts are no linearizable result. As in Read, the clock is read last, so that a
// valid lease or grant covers all parts. It is read only once, because each reading is a system call.
func (l *localList) validate() (invalid []partition.ID) {
	if l.query.Stale {
		return nil
	}

	after := make([]*publishedReplica, len(l.parts))
	for i, part := range l.parts {
		after[i] = l.published[part.id].Load()
	}

	t := l.now()
	for i, part := range l.parts {
		if !part.before.validAfter(after[i], t) {
			invalid = append(invalid, part.id)
		} else if part.scan != nil && !after[i].view.MayListExpiry(part.scan.earliestExpiry, t) {
			l.needsPrimaries = true
		}
	}

	// The page would grow without that one secondary, and could meet such a value at the next. So all of them give way.
	// The primaries do too, because the caller then asks them for only their share of the page.
	if l.needsPrimaries {
		for _, part := range l.parts {
			if part.scan != nil {
				invalid = append(invalid, part.id)
			}
		}
	}
	return invalid
}

// probe compares the replicas with the query's cut, without reading their keys.
func (l *localList) probe(partitions []partition.ID) {
	for _, id := range partitions {
		if from, ok := l.load(id); ok {
			recent := from.state.Recent()
			l.add(id, from, &recent, func(_, _ *entry.Entry) {})
		}
	}
}

// scan merges the keys of the replicas. It fails with storage.ErrCold or a listing.SourceError.
func (l *localList) scan(partitions []partition.ID) (listing.Page, error) {
	var sources []listing.Source
	defer func() {
		for _, s := range sources {
			s.(*replicaScan).Close()
		}
	}()

	l.began = l.now()
	keys := storage.NewScanRange(l.query.Range(), l.query.Reverse)
	for _, id := range partitions {
		from, ok := l.load(id)
		if !ok {
			continue
		}

		s, recent, err := from.state.ScanUnlessEmpty(l.reader, keys)
		if errors.Is(err, storage.ErrCold) {
			return listing.Page{}, err
		}
		if err != nil {
			l.unserved = append(l.unserved, id)
			continue
		}

		shown, ok := l.add(id, from, &recent, s.Undo) // without a scan, the range has no recent write to undo
		switch {
		case s == nil:
		case !ok:
			s.Close()
		default:
			times := listing.Expiry{ExpiredUpTo: shown.ExpiredUpTo, Now: from.state.LoggedNow()}
			if from.hasView() && from.view.Serving && !l.query.Stale {
				times.Now = max(from.view.LoggedAt(l.began), recent.LoggedAt)
			}
			scan := &replicaScan{Scan: s, list: l, id: id, view: from.view, lineage: shown.Lineage, times: times}
			l.parts[len(l.parts)-1].scan = scan
			sources = append(sources, scan)
		}
	}
	return listing.Merge(l.query, sources)
}

// replicaScan is the scan of a replica as a source of a page.
type replicaScan struct {
	*storage.Scan
	list    *localList
	id      partition.ID
	view    *replica.View // the view at the start of the scan; it may be nil in a stale list
	lineage uint32
	times   listing.Expiry // the times at the start of the scan

	earliestExpiry entry.LoggedTime // among the values that the page has relied on; or entry.Never
}

// maxQuickSteps is how many keys a list may visit as storage.CacheOnly. No page has that many, so the list is skipping
// expired values. After a mass expiry it could occupy one of the few slots for quick lists for seconds.
const maxQuickSteps = 30_000

var errNeedsPrimary = errors.New("a listed value may have expired")

// Next implements listing.Source.
func (s *replicaScan) Next() error {
	// Among sessions such a value comes early, and validate would discard the rest of the page.
	if !s.list.query.Stale && !s.view.MayListExpiry(s.earliestExpiry, s.list.began) {
		s.list.needsPrimaries = true
		return errNeedsPrimary
	}

	s.list.steps++
	if s.list.steps > maxQuickSteps && s.list.reader == storage.CacheOnly {
		return storage.ErrCold
	}
	return s.Scan.Next()
}

// Expiry implements listing.Source.
func (s *replicaScan) Expiry() listing.Expiry {
	e := s.times
	e.At = s.Expires()
	s.earliestExpiry = e.Earliest(s.earliestExpiry)
	return e
}

// Item implements listing.Source.
func (s *replicaScan) Item(maxSize int) (listing.Item, error) {
	stored, err := s.Scan.Item(maxSize)
	if err != nil {
		return listing.Item{}, err
	}

	out := listing.Item{
		Name:   stored.Key,
		ETag:   entry.ETag{Lineage: s.lineage, Sequence: stored.Version.Sequence},
		Format: stored.Version.Format,
		Size:   stored.Size,
		Value:  stored.Value,
	}
	if expires := stored.Version.Expires; expires != entry.Never {
		out.HasTTL = true
		out.ExpiresIn = time.Duration(max(expires, s.times.Now)-s.times.Now) * time.Millisecond
	}
	return out, nil
}

// maxCountTime is how long one query scans keys in order to count those of each Redis database. The replicas keep their
// progress for the next query.
const maxCountTime = 100 * time.Millisecond

// count adds up the keys of the replicas. It reads files only until a replica knows the sizes of its databases, and for
// the keys with a TTL. The only error is storage.ErrCold.
func (l *localList) count(partitions []partition.ID) (page listing.Page, _ error) {
	q := l.query
	deadline := l.now().Add(maxCountTime)
	hasTime := func() bool { return l.now() < deadline }

	var sum, sumExpiring database.Sizes
	for _, id := range partitions {
		from, ok := l.load(id)
		if !ok {
			continue
		}

		c, isComplete, err := countKeys(l.reader, q, from.state, hasTime)
		if errors.Is(err, storage.ErrCold) {
			return listing.Page{}, err
		}
		if !isComplete { // time ran out, or storage has reported an error
			l.unserved = append(l.unserved, id)
			continue
		}

		if _, ok := l.add(id, from, &c.recent, c.undo); ok {
			sum.Add(&c.keys)
			sumExpiring.Add(&c.expiring)
		}
	}

	switch {
	case q.Expiring:
		page.Databases = &sum
		page.Expiring = &sumExpiring
	case q.ByDatabase:
		page.Databases = &sum
	default:
		page.Count = uint64(sum[0])
	}
	return page, nil
}

// replicaCount is the number of keys in one replica.
type replicaCount struct {
	keys, expiring database.Sizes
	recent         history.Recent // how the replica has reached the state of keys; zero unless they are by database
}

// undo takes a write out of the number of keys.
func (c *replicaCount) undo(write, _ *entry.Entry) {
	n, _, _ := database.Split(write.Key)
	if write.Kind == entry.Put {
		c.keys[n]--
	}
	if write.Existed {
		c.keys[n]++
	}
}

// countKeys counts the keys of one replica and, if the query asks for it, those with a TTL. The numbers are valid only
// if isComplete is true.
func countKeys(
	reader storage.Reader, q *listing.Query, state *storage.Partition, hasTime func() bool,
) (c replicaCount, isComplete bool, err error) {
	if !q.ByDatabase {
		c.keys[0] = state.Size().Keys // the first element stands for all databases
		return c, true, nil
	}

	// A replica that does not know the sizes of its databases yet counts them, in short steps.
	for {
		if c.keys, c.recent, isComplete = state.RecentSizes(); isComplete {
			break
		}
		if !hasTime() {
			return c, false, nil
		}
		if hasCounted, err := state.CountDatabases(reader); !hasCounted {
			return c, false, err
		}
	}

	if !q.Expiring {
		return c, true, nil
	}
	if !hasTime() {
		return c, false, nil
	}
	c.keys, c.expiring, isComplete, err = state.ExpiringSizes(reader)
	return c, isComplete, err
}
