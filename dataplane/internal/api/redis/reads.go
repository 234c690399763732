package redis

import (
	"cmp"
	"errors"
	"slices"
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
		call.ReadVersions(b.ops, b.results)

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

// A command whose keys have changed tries again, in ways that become more expensive and more certain.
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
	for try, locks := 1, 0; ; try++ {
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
		if mayLock && locks >= maxPartialLocks && fitsTransaction(values) {
			busy, quiet = values, nil
		}
		isOverdue := try >= maxUnlockedTries || l.call.TimeLeft() < lockAt
		fits := fitsTransaction(busy)
		l.forget(busy, heldBefore+dataBytes(quiet))

		if mayLock && isOverdue && len(busy) > 1 && fits {
			locks++
			err = l.loadTogether(busy)
			if err == nil {
				unconfirmed, latest = quiet, nil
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

// fitsTransaction reports whether one transaction can read the keys of copies, given their latest sizes.
func fitsTransaction(values []*value) bool {
	bytes := 0
	for _, v := range values {
		bytes += len(v.data) + v.omittedSize
	}
	return len(values) <= transaction.MaxKeys && bytes <= transaction.MaxBytes
}

// forget empties copies for another read. Afterwards, the job holds the given bytes of values.
func (l loader) forget(values []*value, held int) {
	for _, v := range values {
		*v = value{key: v.key}
	}
	l.memory.dropTo(held)
}

// read runs a command that changes nothing.
func (a *attempt) read() error {
	values, distinct := newCopies(a.job.keys)
	if err := a.loadForRead(distinct); err != nil {
		return err
	}
	return a.evaluate(values, ownTime(&a.call))
}

func (a *attempt) loadForRead(values []*value) error {
	l := a.loader()
	switch j := a.job; {
	case j.hint.size > 0: // the first read has happened already
		op := l.firstRead(values[0].key)
		return l.fill(values[0], &op, &request.Result{Response: replica.Response{OmittedSize: j.hint.size}})
	case j.isSplit || len(values) <= 1:
		return l.loadSeparately(values)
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

// readHint is what a run has learned about a job that it could not end.
type readHint struct {
	size    int  // the size of the job's only value, if that exceeds its share
	isAlone bool // the job would hold up a run, for example because its key is hot or unavailable
}

// readInOrder ends the first of a connection's consecutive reads, and as many further ones as can run with it. Each
// takes effect no earlier than the one before it. The other attempts remain unfinished, and hold no memory.
func readInOrder(attempts []*attempt) {
	for first := attempts[0]; !first.isDone; { // each run that fails to end it leaves a stronger hint
		if run := nextRun(attempts); len(run) > 1 {
			readRun(run)
		} else {
			first.end(first.read())
		}
	}
}

// nextRun returns the first attempts that may run together, which may be none.
func nextRun(attempts []*attempt) []*attempt {
	keys, bytes := 0, 0
	for i, a := range attempts {
		j := a.job
		keys += len(j.keys)
		bytes += j.hint.size
		if j.hint.isAlone || keys > maxOperations || bytes > maxRunBytes || !a.server.requests.MayTryTurn(j.keys) {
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
	if changed := confirm(&half, unordered, latest); len(changed) > 0 {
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

	next, ordered, usable := 0, 0, 0 // these count copies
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

// sizeLimit returns the size up to which the job may receive each value. It reserves only free memory.
func (m *runMember) sizeLimit() int {
	if size := m.job.hint.size; size > 0 && m.memory.reserve(size, noWait) == nil {
		return size
	}
	return m.loader().sizeLimit(len(m.distinct))
}

// take fills the job's copies with the results of their reads.
func (m *runMember) take(results []request.Result) {
	for i, v := range m.distinct {
		v.setFrom(&results[i].Response)
		hint := &m.job.hint
		switch {
		case results[i].Failure != nil:
			m.leave(results[i].Failure)
		case v.omittedSize == 0 || m.job.needsNoData:
		case len(m.distinct) == 1 && hint.size == 0:
			hint.size = v.omittedSize
			m.err = errOmitted
		default: // the value has grown, no memory was free, or the job has further values
			m.leave(errOmitted)
		}
	}
}

func (m *runMember) noteDoubts(unconfirmed doubts) {
	for _, v := range m.distinct {
		if err := unconfirmed[v]; err != nil {
			m.leave(err)
		}
	}
}

// leave makes the job run alone from now on.
func (m *runMember) leave(reason error) {
	m.err = reason
	m.job.hint.isAlone = true
}

// tryEnd ends the job with its copies, and reports whether it could.
func (m *runMember) tryEnd() bool {
	if m.err != nil {
		return false
	}

	err := m.memory.hold(dataBytes(m.distinct), noWait)
	if err == nil {
		err = m.evaluate(m.values, noWait)
	}
	if err != nil {
		m.leave(err)
		return false
	}
	m.end(nil)
	return true
}

// mayDeleteNothing reports whether the job is a DEL that needs locks only if one of its keys exists. A caller that may
// not read all keys always pays for the locks, because the latency would tell it whether they existed.
func (j *job) mayDeleteNothing() bool {
	isDel := j.name == "del" || j.name == "unlink"
	return isDel && j.slot == severalSlots && !j.isSplit && !j.hidesAbsence
}

// deleteAcrossSlots runs an atomic DEL. Caches mostly delete keys that are missing, which is only a read. If even one
// key exists, all need locks, because another client could otherwise create a key and then still see the existing one.
func (a *attempt) deleteAcrossSlots() {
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
		a.writeAlone()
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
