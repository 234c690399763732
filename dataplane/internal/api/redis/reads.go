package redis

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// Separate reads of several keys take effect at different moments, and concurrent ones in any order. The node therefore
// confirms them with a second read of each version. A key that has not changed in between had its value at the moment
// between the two passes, which all confirmed reads thus share. One read may go without confirmation, provided that it
// is the latest: the others are then known to hold at its moment.
//
// That one mechanism takes no locks, and serves three purposes:
//
//   - loadAtOneMoment makes a command such as MGET atomic.
//   - readInOrder lets the consecutive reads of a connection run concurrently.
//   - deleteAcrossSlots finds out that a DEL has nothing to delete.

// errChanged means that a second read could not confirm the first. No client sees it.
var errChanged = errors.New("the key may have changed")

// doubts contains the copies whose reads are not confirmed, each with errChanged or the failure of its second read.
type doubts map[*value]error

// confirm reads the versions of copies again. latest is the copy whose read followed all others, or nil if none did.
func confirm(call *request.Call, values []*value, latest *value) (unconfirmed doubts) {
	// At cluster version 4, a forwarded Get has no version for an absent key. If the key is still absent, another read
	// replaces the first. Otherwise it remains without a version, and counts as changed.
	if slices.ContainsFunc(values, func(v *value) bool { return v != latest && v.lacksVersion() }) {
		unknown, _ := divide(values, (*value).lacksVersion)
		readVersions(call, unknown, func(v, again *value, _ error) { v.absence = again.absence })
		latest = nil
	}

	if latest != nil {
		values = slices.DeleteFunc(slices.Clone(values), func(v *value) bool { return v == latest })
	}
	readVersions(call, values, func(v, again *value, err error) {
		if err == nil && !v.isSameVersion(again) {
			err = errChanged
		}
		if err == nil {
			return
		}
		if unconfirmed == nil {
			unconfirmed = doubts{}
		}
		unconfirmed[v] = err
	})
	return unconfirmed
}

// loadVersions reads keys separately into empty copies, so that each has an ETag or a known absence, but no data.
func loadVersions(call *request.Call, values []*value) (failure error) {
	readVersions(call, values, func(v, found *value, err error) {
		v.exists = found.exists
		v.etag = found.etag
		v.absence = found.absence
		failure = cmp.Or(failure, err)
	})
	return failure
}

// readVersions reads the keys of copies without their values, and passes each result to use, which must not keep it.
func readVersions(call *request.Call, values []*value, use func(v, again *value, err error)) {
	var again value
	for chunk := range slices.Chunk(values, maxOperations) {
		b := newReadBatch(len(chunk))
		for i, v := range chunk {
			b.ops[i] = replica.Operation{Action: replica.Get, Key: v.key, MaxValueSize: request.SizeOnly}
		}
		call.ReadVersions(b.ops, b.results, func(i int) bool { return !chunk[i].exists })

		for i, v := range chunk {
			again = value{}
			again.setFrom(&b.results[i].Response)
			use(v, &again, failed(b.results[i].Failure))
		}
		b.release()
	}
}

// onlyForwarded returns the copy whose read was the only one of a request.Call.Do that went to a primary, or nil. That
// read is the latest, because Do serves the local ones first.
func onlyForwarded(values []*value, results []request.Result) (latest *value) {
	for i, v := range values {
		switch {
		case results[i].IsLocal():
		case latest != nil:
			return nil
		default:
			latest = v
		}
	}
	return latest
}

// A command whose keys have changed tries again: first without locks, then with some, and finally with all.
const (
	// maxUnlockedTries and maxUnlockedTime limit the tries that only read the changed keys again. They delay no writer,
	// and usually suffice even for a hot key, which changes only once per commit.
	maxUnlockedTries = 8
	maxUnlockedTime  = 20 * time.Millisecond
	// maxPartialLocks is how often a transaction reads only the keys that have changed, before it includes all.
	maxPartialLocks = 2
	// maxReadTries ends a command whose keys keep changing, and are too many or too large for a transaction.
	maxReadTries = 100
)

// loadAtOneMoment reads any number of keys into their copies, with values that they all had at the same time.
//
// The keys that change between their two reads are called busy. They are read again while the others wait for their
// next confirmation: a single one as the latest read, and several with a transaction, which locks them if it must.
func (l loader) loadAtOneMoment(values []*value) error {
	heldBefore := l.memory.held
	latest, err := l.loadEach(values)
	if err != nil {
		return err
	}
	if len(values) > maxOperations { // a large command must not time out because it reads twice
		*l.call = l.call.Renewed()
	}

	lockAt := l.call.TimeLeft() - maxUnlockedTime
	isBusy := map[*value]bool{}
	unconfirmed := values
	mayLock := true
	locks := 0
	for try := 1; ; try++ {
		changed := confirm(l.call, unconfirmed, latest)
		if len(changed) == 0 {
			return nil
		}
		for v, err := range changed {
			if !errors.Is(err, errChanged) {
				return err
			}
			isBusy[v] = true
		}
		if try == maxReadTries || l.call.TimeLeft() <= 0 {
			return errConflict
		}

		// A copy without a version could not be confirmed across the read of the busy keys.
		busy, quiet := divide(values, func(v *value) bool { return isBusy[v] || v.lacksVersion() })
		if mayLock && locks >= maxPartialLocks && fitsTransaction(len(values), sizeOf(values)) {
			busy = values
			quiet = nil
		}
		isOverdue := try >= maxUnlockedTries || l.call.TimeLeft() < lockAt
		size := sizeOf(busy)
		fits := fitsTransaction(len(busy), size)
		l.forget(busy, heldBefore+dataBytes(quiet))

		if mayLock && isOverdue && len(busy) > 1 && fits {
			locks++
			err = l.memory.server.lockedReads.load(l, busy, size)
			if err == nil {
				unconfirmed = quiet
				latest = nil
				continue
			}
			if l.call.TimeLeft() <= 0 {
				return err
			}
			mayLock = false // a lock needs a write, but reads go on even if a disk is full
			l.forget(busy, heldBefore+dataBytes(quiet))
		}

		if latest, err = l.loadEach(busy); err != nil {
			return err
		}
		unconfirmed = values
		if !fits { // fewer keys may change next time
			clear(isBusy)
		}
	}
}

// divide returns the copies for which matches is true, and the others.
func divide(values []*value, matches func(*value) bool) (matching, others []*value) {
	for _, v := range values {
		if matches(v) {
			matching = append(matching, v)
		} else {
			others = append(others, v)
		}
	}
	return matching, others
}

// sizeOf returns the size of the values that copies have found, including omitted ones.
func sizeOf(values []*value) (size int) {
	for _, v := range values {
		size += len(v.data) + v.omittedSize
	}
	return size
}

func fitsTransaction(keys, size int) bool {
	return keys <= transaction.MaxKeys && size <= transaction.MaxBytes
}

// forget empties copies for another read. Afterwards, the job holds the given bytes of values.
func (l loader) forget(values []*value, held int) {
	for _, v := range values {
		*v = value{key: v.key}
	}
	l.memory.dropTo(held)
}

// Locks are exclusive, so hundreds of readers of the same hot keys would time out if each took its own. A reader whose
// busy keys overlap with those of another on its node therefore joins the next shared read, which is one transaction
// for the keys of all its readers. It begins after they have joined, so its moment lies within each of their commands.

// lockedReads lets a node's readers of busy keys share transactions. It is safe for concurrent use.
type lockedReads struct {
	keys keysInUse

	mu       sync.Mutex
	open     *sharedRead   // the read that has not begun yet, or nil; guarded by mu
	lastDone chan struct{} // that of the newest read, or nil; guarded by mu
}

// A sharedRead is led by its first reader, whose time and memory it uses.
type sharedRead struct {
	values map[string]*value
	bytes  int // the expected size of the values

	previous chan struct{} // the read begins when this is closed; nil if it is the node's first
	done     chan struct{}
	isLoaded bool // valid once done is closed
}

// load is like loader.loadTogether. The values are expected to have the given size, in bytes.
func (r *lockedReads) load(l loader, values []*value, size int) error {
	hashes := map[uint64]bool{}
	for _, v := range values {
		hashes[hashOf(v.key)] = true
	}
	overlaps := r.keys.add(hashes)
	defer r.keys.remove(hashes)
	if !overlaps {
		return l.loadTogether(values)
	}

	for {
		shared, isLeader := r.join(values, size)
		if isLeader {
			return r.lead(l, shared, values)
		}
		if !awaitClose(shared.done, l.call) {
			return errQueueTimeout
		}
		if shared.isLoaded { // otherwise the leader has failed, perhaps for reasons of its own
			return shared.copyTo(l, values)
		}
	}
}

// join adds keys to the open read, or opens another if they do not fit.
func (r *lockedReads) join(values []*value, size int) (shared *sharedRead, isLeader bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.open == nil || !r.open.tryAdd(values, size) {
		r.open = &sharedRead{values: map[string]*value{}, previous: r.lastDone, done: make(chan struct{})}
		r.open.tryAdd(values, size)
		r.lastDone = r.open.done
		isLeader = true
	}
	return r.open, isLeader
}

// tryAdd adds the keys of copies if there is room, which there always is for the first reader.
func (s *sharedRead) tryAdd(values []*value, size int) bool {
	added, _ := divide(values, func(v *value) bool { return s.values[string(v.key)] == nil })
	if len(added) == 0 {
		return true
	}
	isFull := len(s.values)+len(added) > maxGroupKeys || s.bytes+size > maxReadTogether
	if isFull && len(s.values) > 0 {
		return false
	}

	for _, v := range added {
		s.values[string(v.key)] = &value{key: v.key}
	}
	s.bytes += size * len(added) / len(values)
	return true
}

func (r *lockedReads) lead(l loader, shared *sharedRead, own []*value) error {
	defer close(shared.done)
	isNext := shared.previous == nil || awaitClose(shared.previous, l.call)

	r.mu.Lock()
	if r.open == shared {
		r.open = nil
	}
	r.mu.Unlock()

	if !isNext {
		return errQueueTimeout
	}
	if err := l.loadTogether(slices.Collect(maps.Values(shared.values))); err != nil {
		return err
	}
	shared.isLoaded = true
	for _, v := range own {
		*v = *shared.values[string(v.key)]
	}
	return nil
}

// copyTo gives a reader values of its own, because only the leader holds memory for the shared ones.
func (s *sharedRead) copyTo(l loader, values []*value) error {
	for _, v := range values {
		found := s.values[string(v.key)]
		if err := l.memory.hold(len(found.data), ownTime(l.call)); err != nil {
			return err
		}
		*v = *found
		v.data = slices.Clone(found.data)
	}
	return nil
}

// awaitClose reports whether a channel is closed within the time of a call.
func awaitClose(c chan struct{}, call *request.Call) bool {
	select {
	case <-c:
		return true
	case <-time.After(call.TimeLeft()):
		return false
	}
}

// read runs a command that changes nothing.
func (a *attempt) read() error {
	values, distinct := newCopies(a.job.keys)
	if err := a.loadForRead(distinct); err != nil {
		return err
	}
	return a.evaluate(values, ownTime(&a.call))
}

// readsAsTransaction reports whether the job is an EXEC or a script with several keys. Their limits are those of a
// transaction, whether or not they write.
func (j *job) readsAsTransaction() bool { return j.withLimits != nil && len(j.keys) > 1 }

func (a *attempt) loadForRead(values []*value) error {
	l := a.loader()
	switch j := a.job; {
	case j.valueSize > 0: // the first read has happened already
		op := l.firstRead(values[0].key)
		return l.fill(values[0], &op, &request.Result{Response: replica.Response{OmittedSize: j.valueSize}})
	case j.isSplit || len(values) <= 1:
		return l.loadSeparately(values)
	case j.readsAsTransaction():
		return l.loadTogether(values)
	case j.slot != severalSlots && len(values) <= transaction.MaxKeys: // the primary can read all keys in one operation
		if err := l.loadTogether(values); !errors.Is(err, errTooLarge) {
			return err
		}
		l.forget(values, 0)
	}
	return l.loadAtOneMoment(values)
}

// A run is a sequence of a connection's reads that go out together. The reads that this node's replicas serve one after
// the other are in order already, and so is the first forwarded one. From there on, they must be confirmed.
//
// A run ends before the first job whose read is unusable. The later reads are wasted, except that they leave a hint, so
// that the following runs stop in time. Otherwise each large value or hot key would repeat the rest of the pipeline.

// maxRunBytes limits the large values of a run, so that the client's pace limits their memory.
const maxRunBytes = 256 << 10

// readInOrder ends the first of a connection's consecutive reads, and as many further ones as can run with it. Each
// takes effect no earlier than the one before it. The other attempts remain unfinished, and hold no memory.
//
// If lanes run concurrently, a first job with a large value remains unfinished too. The pipeline then runs it as a
// single, which waits until the earlier replies have left room for its value: see addSingle.
func readInOrder(attempts []*attempt, hasConcurrentLanes bool) {
	for first := attempts[0]; !first.isDone; { // each run that fails to end it leaves a stronger hint
		if hasConcurrentLanes && first.job.valueSize > maxRunBytes {
			first.job.isAlone = true
			return
		}
		if run := nextRun(attempts); len(run) > 1 {
			readRun(run)
		} else {
			first.end(first.read())
		}
	}
}

// nextRun returns the first attempts that may run together, which may be none.
func nextRun(attempts []*attempt) []*attempt {
	var keys, size int
	for i, a := range attempts {
		j := a.job
		keys += len(j.keys)
		size += j.valueSize
		isFull := keys > maxOperations || size > maxRunBytes
		if isFull || (j.isHotRead && i > 0) || j.isAlone || j.readsAsTransaction() {
			return attempts[:i]
		}
		if !a.server.requests.MayTryTurn(j.keys) { // a known outage must not delay the earlier replies
			return attempts[:i]
		}
	}
	return attempts
}

// runMember is a job of a run, with its copies.
type runMember struct {
	*attempt
	values, distinct []*value
	err              error // the reason why its reads are unusable
}

// errOmitted means that a run has not received a value, because it was too large. No client sees it.
var errOmitted = errors.New("the value was omitted")

// readRun ends the first jobs of a run, as far as their reads are in order. It waits for no memory, because its jobs
// would wait for each other.
func readRun(attempts []*attempt) {
	members := make([]runMember, len(attempts))
	for i, a := range attempts {
		members[i].attempt = a
		members[i].values, members[i].distinct = newCopies(a.job.keys)
	}

	// Each pass may use half of the time, so that an unavailable key leaves enough for the jobs before it.
	call := &attempts[0].call
	half := call.Within(call.TimeLeft() / 2)
	unordered, latest := loadRun(&half, members)
	half = call.Within(call.TimeLeft() / 2)
	changed := confirm(&half, unordered, latest)
	if len(changed) > 0 {
		changed = retryHotKey(&half, unordered, changed)
		for i := range members {
			members[i].noteDoubts(changed)
		}
	}

	ended := 0
	for ended < len(members) && members[ended].tryEnd() {
		ended++
	}
	for _, m := range members[ended:] {
		m.reset()
	}

	// An unavailable key has used up part of its job's timeout, which must not begin again.
	if ended < len(members) && request.KindOf(members[ended].err) == request.KindUnavailable {
		a := members[ended].attempt
		a.end(a.read())
	}
}

// loadRun reads the keys of a run. It returns the copies that need confirmation, up to the first unusable job.
func loadRun(call *request.Call, members []runMember) (unordered []*value, latest *value) {
	count := 0
	for i := range members {
		count += len(members[i].distinct)
	}
	b := newReadBatch(count)
	defer b.release()

	copies := make([]*value, 0, count)
	for i := range members {
		sizeLimit := members[i].sizeLimit()
		for _, v := range members[i].distinct {
			b.ops[len(copies)] = replica.Operation{Action: replica.Get, Key: v.key, MaxValueSize: sizeLimit}
			copies = append(copies, v)
		}
	}
	call.Do(b.ops, b.results)

	var next, ordered, usable int // these count copies
	for i := range members {
		m := &members[i]
		first := next
		next += len(m.distinct)
		m.take(b.results[first:next])
		if m.err != nil || usable < first {
			continue
		}

		usable = next
		followsLocalReads := first == 0 || (ordered == first && b.results[first-1].IsLocal())
		if followsLocalReads && len(m.distinct) == 1 {
			ordered = next
		}
	}
	return copies[ordered:usable], onlyForwarded(copies[:usable], b.results)
}

// retryHotKey saves a run in which only one key has changed, however many jobs read it. All of them get the result of a
// new read, across which the other keys are confirmed again. It returns the remaining doubts.
func retryHotKey(call *request.Call, values []*value, changed doubts) doubts {
	var key []byte
	for v, err := range changed {
		if !errors.Is(err, errChanged) || (key != nil && !bytes.Equal(v.key, key)) {
			return changed
		}
		key = v.key
	}
	hot, quiet := divide(values, func(v *value) bool { return bytes.Equal(v.key, key) })
	if slices.ContainsFunc(quiet, (*value).lacksVersion) { // it could not be confirmed across the new read
		return changed
	}

	r := do(call, replica.Operation{Action: replica.Get, Key: key, MaxValueSize: minShare})
	if r.Failure != nil || r.Response.OmittedSize > 0 {
		return changed
	}
	for _, v := range hot {
		*v = value{key: v.key}
		v.setFrom(&r.Response)
	}
	return confirm(call, quiet, nil)
}

// sizeLimit returns the size up to which the job may receive each value. It reserves only free memory.
func (m *runMember) sizeLimit() int {
	if size := m.job.valueSize; size > 0 && m.memory.reserve(size, noWait) == nil {
		return size
	}
	return m.loader().sizeLimit(len(m.distinct))
}

// take fills the job's copies with the results of their reads.
func (m *runMember) take(results []request.Result) {
	for i, v := range m.distinct {
		v.setFrom(&results[i].Response)
		switch {
		case results[i].Failure != nil:
			m.leave(results[i].Failure)
		case v.omittedSize == 0 || m.job.needsNoData:
		case len(m.distinct) == 1 && m.job.valueSize == 0:
			m.job.valueSize = v.omittedSize
			m.err = errOmitted
		default: // the value has grown, no memory was free, or the job has further values
			m.leave(errOmitted)
		}
	}
}

func (m *runMember) noteDoubts(unconfirmed doubts) {
	for _, v := range m.distinct {
		switch err := unconfirmed[v]; {
		case err == nil:
		case errors.Is(err, errChanged) && len(m.distinct) == 1:
			m.err = err
			m.job.isHotRead = true
		default:
			m.leave(err)
		}
	}
}

// leave makes the job run alone from now on.
func (m *runMember) leave(reason error) {
	m.err = reason
	m.job.isAlone = true
}

// tryEnd ends the job with its copies, and reports whether it could.
func (m *runMember) tryEnd() bool {
	if m.err != nil {
		return false
	}

	withoutWait := timeLimit{call: &m.call}
	err := m.memory.hold(dataBytes(m.distinct), withoutWait)
	if err == nil {
		err = m.evaluate(m.values, withoutWait)
	}
	if err != nil {
		m.leave(err)
		return false
	}
	m.end(nil)
	return true
}

// deleteAcrossSlots runs an atomic DEL. Caches mostly delete keys that are missing, which is only a read. If even one
// key exists, all need locks, because another client could otherwise create a key and then still see the existing one.
func (a *attempt) deleteAcrossSlots() {
	if a.job.hidesAbsence { // the latency would tell the caller whether keys exist that it may not read
		a.writeAcrossSlots()
		return
	}

	began := time.Now()
	areAbsent, err := a.areAllAbsent()
	switch {
	case err != nil:
		a.end(err)
	case areAbsent:
		a.server.requests.Metrics.CountRequest(request.MethodTransaction, request.OutcomeOK, time.Since(began))
		a.reply = resp.Int(0)
		a.end(nil)
	default:
		a.writeAcrossSlots()
	}
}

// areAllAbsent reports whether it could prove that all keys of the job were absent at one moment.
func (a *attempt) areAllAbsent() (bool, error) {
	_, values := newCopies(a.job.keys)
	if err := loadVersions(&a.call, values); err != nil {
		return false, err
	}
	if slices.ContainsFunc(values, func(v *value) bool { return v.exists }) {
		return false, nil
	}
	return len(confirm(&a.call, values, nil)) == 0, nil
}
