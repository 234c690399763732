package simulation

import (
	"cmp"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/keyrange"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/hold"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// maxListers limits the lists in progress. Their holds do not rest, so more of them would starve the writers.
	maxListers  = 2
	listTimeout = 2 * time.Second
)

var errListTimedOut = errors.New("the list has timed out")

// lister is a client's list at one process. It implements listing.Reader. Because listing.ReadPage blocks, the lister
// runs as a coroutine, which yields to the scheduler whenever it waits.
type lister struct {
	w          *world
	p          *process
	query      listing.Query
	partitions []partition.ID
	began      replica.Time
	latency    time.Duration // each read takes this much longer, which exhausts the patience for locks
	yield      func(waitFunc) bool
	stop       func()
	isStopped  bool
}

// startList lists a random range at a random node, unless too many lists are in progress.
func (w *world) startList() {
	w.listers = slices.DeleteFunc(w.listers, func(l *lister) bool {
		hasEnded := l.isStopped || !l.p.isAlive()
		if hasEnded {
			l.stop()
		}
		return hasEnded
	})
	if len(w.listers) < maxListers {
		w.list(w.nodes[w.pick(len(w.nodes))], w.drawListQuery(), func(error) {})
	}
}

// probeList lists all keys after the faults have ended, until it succeeds. checkListProbe later requires that.
func (w *world) probeList() {
	w.listErr = errNotDone
	var retry func()
	retry = func() {
		if w.listErr != nil {
			q := listing.Query{Limit: len(w.keys), MaxBytes: 1 << 20, IsSnapshot: true, OmitsExpired: true}
			w.list(w.nodes[w.pick(w.profile.nodes)], q, func(err error) {
				if w.listErr != nil {
					w.listErr = err
				}
			})
			w.after(listTimeout+time.Millisecond, retry)
		}
	}
	retry()
}

func (w *world) checkListProbe() {
	if w.listErr != nil && !w.needsOperator() {
		w.fail(violation.Unavailable, "NOT SERVING: no list succeeded %v after the last fault: %v", w.recoveryPeriod, w.listErr)
	}
}

func (w *world) drawListQuery() listing.Query {
	q := listing.Query{
		Prefix:       []byte("key-"),
		Limit:        len(w.keys),
		MaxBytes:     1 << 20,
		Values:       true,
		Reverse:      w.chance(0.3),
		OmitsExpired: true,
		IsSnapshot:   !w.profile.perKeyLists && w.chance(0.85),
		NamesOnly:    w.chance(0.15),
		IsBusy:       w.chance(0.3),
	}
	if w.chance(0.4) {
		q.Limit = 1 + w.pick(3)
		q.Continues = w.chance(0.5)
	}
	if w.chance(0.3) {
		q.After = w.keys[w.pick(len(w.keys))].name
	}
	if w.chance(0.3) {
		q.Before = w.keys[w.pick(len(w.keys))].name
	}
	if w.chance(0.15) {
		q.Delimiter = []byte("1") // it groups key-1 with key-10
	}
	return q
}

// list runs a query at a node, and checks its pages. done is not called if the node is down, or exits.
func (w *world) list(n *node, q listing.Query, done func(error)) {
	if !n.up || n.process.currentMap == nil || !n.process.currentMap.Placed() {
		return
	}

	l := &lister{w: w, p: n.process, query: q}
	if l.p.currentMap.ClusterVersion < partition.ClusterVersion6 {
		l.query = listing.Query{Prefix: q.Prefix, After: q.After, Limit: q.Limit, MaxBytes: q.MaxBytes, Values: q.Values}
	}

	if !w.profile.promptLists && w.chance(0.5) {
		l.latency = w.between(50*time.Millisecond, 120*time.Millisecond)
	}

	// Some lists cover only a part of the partitions, as with a hash tag or at the cluster port.
	isPartial := !w.healed && w.chance(0.3)
	for id := range partition.ID(w.settings.Partitions) {
		if !isPartial || w.chance(0.5) {
			l.partitions = append(l.partitions, id)
		}
	}

	var next func() (waitFunc, bool)
	next, l.stop = iter.Pull(func(yield func(waitFunc) bool) {
		l.yield = yield
		err := l.run()
		w.logf("a list at %s ends: %v", n.id, err)
		if !l.isStopped {
			done(err)
		}
		l.isStopped = true
	})
	w.listers = append(w.listers, l)

	var drive func()
	drive = func() {
		if wait, isRunning := next(); isRunning {
			wait(drive)
		}
	}
	l.p.later(0, drive)
}

// stopListers frees the lists at the end of the schedule.
func (w *world) stopListers() {
	for _, l := range w.listers {
		l.stop()
	}
}

// run reads the first page, and the following ones as long as they continue its snapshot.
func (l *lister) run() error {
	l.began = l.p.now()
	result := l.w.newListResult(l.query, l.partitions)
	for {
		page, err := listing.ReadPage(l, &l.query, len(l.partitions))
		if err != nil {
			return err
		}
		if l.query.Previous != nil && page.At != l.query.Previous {
			l.w.coverage[listSnapshotsLost]++
			return nil
		}

		l.w.coverage[listsMade]++
		if l.query.Previous != nil {
			l.w.coverage[listSnapshotsContinued]++
		}
		result.add(&page)
		result.check()

		l.query.Advance(&page)
		if !page.More || l.query.Previous == nil {
			return nil
		}
	}
}

// await suspends the list until wait resumes it, and reports whether the list may go on.
func (l *lister) await(wait waitFunc) bool {
	l.isStopped = l.isStopped || !l.yield(wait)
	return !l.isStopped && l.Age() < listTimeout
}

// Age implements listing.Reader.
func (l *lister) Age() time.Duration { return l.p.now().Sub(l.began) }

// TimeLeft implements listing.Reader.
func (l *lister) TimeLeft() time.Duration { return listTimeout - l.Age() }

// Sleep implements listing.Reader.
func (l *lister) Sleep(d time.Duration) bool {
	return l.await(func(resume func()) { l.p.later(d, resume) })
}

// DeleteExpired implements listing.Reader with ordinary reads.
func (l *lister) DeleteExpired(keys [][]byte) error {
	w := l.w
	for _, name := range keys {
		w.coverage[overdueValuesListed]++
		c := &call{w: w, index: len(w.calls), key: w.keyNamed(name), action: replica.Get, timeout: time.Second}
		w.sendCall(c, l.p.n)
		for c.outcome != callFound && c.outcome != callAbsent {
			if !l.Sleep(2*time.Millisecond) || c.outcome == callNotApplied {
				return errListTimedOut
			}
		}
	}
	return nil
}

// Hold implements listing.Reader. As in capture.Server, the primary of the first partition runs the attempt.
func (l *lister) Hold(keys keyrange.Set) (*listing.Cut, error) {
	primary := l.p.currentMap.Partitions[l.partitions[0]].Primary
	if primary == "" {
		return nil, errNoReply
	}
	n := l.w.nodes[l.p.machineIndexOf(primary)]
	if !n.up || n.process.currentMap == nil || !n.process.currentMap.Placed() {
		return nil, errNoReply
	}

	runner := n.process
	attempt, requests := hold.BeginRange(l.w.random.Uint64(), runner.currentMap, l.partitions, keys)
	isInTime := l.await(func(resume func()) {
		resume = sync.OnceFunc(resume)
		l.p.later(l.TimeLeft(), resume) // the primary may crash
		runner.later(0, func() { runner.runAttempt(attempt, requests, func() { l.p.later(0, resume) }) })
	})
	if !isInTime || !attempt.IsDone() {
		return nil, errListTimedOut
	}

	replies, err := attempt.RangeResult(l.partitions)
	if err != nil {
		return nil, err
	}
	cut := hold.ListCut(l.partitions, replies)
	l.w.coverage[listHolds]++
	l.w.coverage[listLocksCommitted] += uint64(len(cut.Committed))
	return cut, nil
}

// Read implements listing.Reader. It reads the partitions one after the other, so that writes come in between.
func (l *lister) Read(q *listing.Query) (listing.Page, error) {
	w := l.w
	var pages []listing.Page
	missing := slices.Clone(l.partitions)
	for len(missing) > 0 {
		i := w.pick(len(missing))
		page, ok := l.readPartition(q, missing[i])
		pause := w.exponential(time.Millisecond)
		if ok {
			pages = append(pages, page)
			missing = slices.Delete(missing, i, i+1)
		} else {
			pause *= 10
		}

		if !l.Sleep(pause) {
			return listing.Page{}, errListTimedOut
		}
	}

	if !l.Sleep(l.latency) {
		return listing.Page{}, errListTimedOut
	}
	return listing.Combine(q, pages), nil
}

// readPartition does what Published.List does, at a random node. It checks the view, takes the state, and checks the
// view again. Time may pass between these steps.
func (l *lister) readPartition(q *listing.Query, id partition.ID) (page listing.Page, ok bool) {
	w := l.w
	var sources []*process
	for _, n := range w.nodes {
		if n.up && n.process.mayList(q, id) {
			sources = append(sources, n.process)
		}
	}
	if len(sources) == 0 {
		return page, false
	}

	p := sources[w.pick(len(sources))]
	before := p.views[id]
	state := p.states[id]
	q, _, err := wire.DecodeListRequest(wire.AppendListRequest(nil, q, nil))
	if err != nil {
		w.fail(violation.Internal, "a list request cannot be decoded: %v", err)
		return page, false
	}
	if w.chance(delayedCheckChance) && !l.Sleep(w.exponential(5*time.Millisecond)) {
		return page, false
	}

	page, earliestExpiry, ok := state.list(q, before.Lineage)
	if !ok {
		return page, false
	}
	if w.chance(delayedCheckChance) && !l.Sleep(w.exponential(5*time.Millisecond)) {
		return page, false
	}

	isSameReplica := p.isAlive() && p.states[id] == state
	if !isSameReplica || !stillAllowsRead(before, p.views[id], p.now()) || p.isFenced() {
		return page, false
	}
	if !p.views[id].MayListExpiry(earliestExpiry, p.now()) {
		return page, false
	}
	if !before.Serving {
		w.coverage[secondaryLists]++
	}

	if page, _, err = wire.DecodePage(wire.AppendPage(nil, &page, nil)); err != nil {
		w.fail(violation.Internal, "a page cannot be decoded: %v", err)
	}
	return page, err == nil
}

// mayList reports whether the process may begin to read a partition for a query.
func (p *process) mayList(q *listing.Query, id partition.ID) bool {
	view := p.views[id]
	if !p.isAlive() || p.n.paused || p.isFenced() || p.states[id] == nil || view == nil {
		return false
	}
	if q.IsProbe && q.At == nil {
		return view.Serving || hasReadGrant(view)
	}
	return view.MayList(q.At != nil)
}

// hasReadGrant reports whether the primary has permitted a secondary to serve reads. The grant may have expired.
func hasReadGrant(v *replica.View) bool { return v.GrantUntil() != 0 }

// stillAllowsRead reports whether data that was read between two views may be returned to a client.
func stillAllowsRead(before, after *replica.View, now replica.Time) bool {
	return after.Epoch == before.Epoch && (after.MayRead(now) || after.MayReadClean(now))
}

// list returns the replica's page, and the earliest expiry on it. ok is false if the replica has not reached the query's
// cut.
func (s *replicaState) list(q *listing.Query, lineage uint32) (page listing.Page, earliest entry.LoggedTime, ok bool) {
	recent := s.recent()
	scanned := s.clone(nil)
	undo := func(write, replaced *entry.Entry) {
		s.w.coverage[listWritesUndone]++
		if replaced == nil {
			replaced = &entry.Entry{Kind: entry.Delete, Key: write.Key}
		}
		scanned.write(replaced)
	}

	comparison := listing.NewComparison(q)
	current := comparison.Offset(s.id, lineage, &recent)
	shown, ok := comparison.Add(&current, &recent, undo)
	if !ok {
		return page, entry.Never, false
	}

	if !q.IsProbe {
		source := newStateSource(scanned, lineage)
		source.isReverse = q.Reverse
		source.times = listing.Expiry{ExpiredUpTo: shown.ExpiredUpTo, Now: s.logged}
		if view := s.owner.views[s.id]; view != nil {
			source.times.Now = max(s.logged, view.LoggedAt(s.owner.now()))
		}
		page, _ = listing.Merge(q, []listing.Source{source}) // a stateSource never fails
		earliest = source.earliestExpiry
	}
	page.Offsets = []listing.PartitionOffset{current}
	page.Changes = comparison.Changes
	return page, earliest, true
}

// stateSource iterates over the values of a replica's state.
type stateSource struct {
	values    []storedValue // sorted by key
	lineage   uint32
	isReverse bool
	times     listing.Expiry
	at        int

	earliestExpiry entry.LoggedTime
}

func newStateSource(s *replicaState, lineage uint32) *stateSource {
	values := slices.Clone(s.values)
	slices.SortFunc(values, func(a, b storedValue) int { return cmp.Compare(a.key, b.key) })
	return &stateSource{values: values, lineage: lineage}
}

func (s *stateSource) Seek(key []byte) error {
	s.at, _ = slices.BinarySearchFunc(s.values, string(key), func(v storedValue, k string) int {
		return cmp.Compare(v.key, k)
	})
	if s.isReverse {
		s.at--
	}
	return nil
}

func (s *stateSource) Next() error {
	if s.isReverse {
		s.at--
	} else {
		s.at++
	}
	return nil
}

func (s *stateSource) Key() []byte {
	if s.at < 0 || s.at >= len(s.values) {
		return nil
	}
	return []byte(s.values[s.at].key)
}

func (s *stateSource) Item(int) (listing.Item, error) {
	v := &s.values[s.at]
	return listing.Item{
		Name:  s.Key(),
		ETag:  entry.ETag{Lineage: s.lineage, Sequence: v.version.Sequence},
		Value: v.value,
	}, nil
}

func (s *stateSource) Expiry() listing.Expiry {
	e := s.times
	e.At = s.values[s.at].version.Expires
	s.earliestExpiry = e.Earliest(s.earliestExpiry)
	return e
}
