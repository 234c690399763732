package simulation

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/internal/model"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// groundTruth records what really happened to one partition. Its committed log is defined by whichever
// replica applies each entry first, and the checks compare every replica and every response with it.
type groundTruth struct {
	w      *world
	id     partition.ID
	log    []*entry.Entry // log[i] has sequence i+1
	hashes []uint64       // hashes[i] is the rolling hash after log[i]
	// commitNumbers[i] counts the commits of all partitions up to log[i]. It is void after an unsafe recovery.
	commitNumbers []uint64
	requests      map[entry.RequestID]uint64
	idempotent    map[entry.IdempotencyID][]*entry.Entry // the entries that were committed with each Idempotency-Key
	notApplied    map[entry.RequestID]*call              // calls that returned "not applied"
	keys          map[string]*keyHistory
	acknowledged  map[partition.NodeID][]acknowledgedCopy
	lastSeen      uint64   // the newest sequence in a response that reached a client
	committedBy   *process // the process that committed an entry in this step, if any

	// The last unsafe recovery. Guarantees from before that recovery no longer hold.
	recoverySource      partition.NodeID // the node whose copy was chosen
	lineage             uint32           // the lineage that the recovery began
	recoveredAt         instant          // the instant of the recovery, or never
	recoveryRequestedAt instant          // when the operator last requested a recovery
	before              beforeRecovery

	timeline      timeline
	skippedBefore map[entry.IdempotencyID]entry.LoggedTime // timeline.skipped at each Idempotency-Key's last entry

	lastCopyStartedAt instant // when a node last started with the only running copy
	// lastMinInSync is the partition's min-in-sync when it lost its last in-sync or eligible replica.
	lastMinInSync int
}

// keyHistory is the committed history of one key.
type keyHistory struct {
	versions []keyVersion
	lastSeen uint64 // the newest sequence in a response that reached a client
}

// latest returns the key's newest version, or nil if there is none.
func (k *keyHistory) latest() *keyVersion {
	if len(k.versions) == 0 {
		return nil
	}
	return &k.versions[len(k.versions)-1]
}

// versionsUpTo returns the key's versions up to a sequence.
func (k *keyHistory) versionsUpTo(sequence uint64) []keyVersion {
	n := len(k.versions)
	for n > 0 && k.versions[n-1].sequence > sequence {
		n--
	}
	return k.versions[:n:n]
}

// keyVersion is one committed write of a key.
type keyVersion struct {
	sequence  uint64
	present   bool // false if the write deleted the key
	noEffect  bool // the write deleted an absent key, which keeps its version (R3); only the models set it
	value     []byte
	at        instant      // when the first replica applied the write
	write     *entry.Entry // the put or the delete
	ttlFrom   *call        // the call that chose when the value expires, if any
	failovers int          // timeline.failovers at the write
}

func newGroundTruth(w *world, id partition.ID) *groundTruth {
	return &groundTruth{
		w:             w,
		id:            id,
		requests:      map[entry.RequestID]uint64{},
		idempotent:    map[entry.IdempotencyID][]*entry.Entry{},
		skippedBefore: map[entry.IdempotencyID]entry.LoggedTime{},
		notApplied:    map[entry.RequestID]*call{},
		keys:          map[string]*keyHistory{},
		acknowledged:  map[partition.NodeID][]acknowledgedCopy{},
	}
}

// wasUnsafelyRecovered reports whether an unsafe recovery may have discarded a part of the partition's history.
func (t *groundTruth) wasUnsafelyRecovered() bool { return t.recoveredAt != never }

// key returns the history of a key, and creates an empty one on first use.
func (t *groundTruth) key(name []byte) *keyHistory {
	k := t.keys[string(name)]
	if k == nil {
		k = new(keyHistory)
		t.keys[string(name)] = k
	}
	return k
}

// checkApplied checks an entry that a replica applied. The first replica defines the
// committed log, and all others must apply the same entries.
func (t *groundTruth) checkApplied(by *replicaState, e *entry.Entry) {
	w := t.w

	// The node that an unsafe recovery chose may still apply old entries that were in flight. They survive after all.
	if t.wasUnsafelyRecovered() && by.owner.n.id == t.recoverySource && t.isNextLost(e) {
		t.extendRecovered(e.Sequence)
	}
	if t.wasUnsafelyRecovered() && by.lineage != t.lineage && by.owner.n.id != t.recoverySource {
		return // the replica does not know about the recovery yet
	}

	if err := model.CheckApplied(t.log, e); err != nil {
		w.fail(violation.Of(err), "%s applies %s to %s: %v", by.owner.n.id, describeEntry(e), t.id, err)
		return
	}
	if isCommitted := e.Sequence <= uint64(len(t.log)); isCommitted {
		if t.hashes[e.Sequence-1] != by.hash {
			w.fail(violation.Divergence, "%s has a different state of %s after sequence %d than other replicas",
				by.owner.n.id, t.id, e.Sequence)
		}
		return
	}
	t.commit(by, e)
}

// commit extends the committed log by an entry that a replica is the first to apply, and checks its effects.
func (t *groundTruth) commit(by *replicaState, e *entry.Entry) {
	t.w.checkFences(e)
	w := t.w
	t.log = append(t.log, e)
	t.hashes = append(t.hashes, by.hash)
	t.committedBy = by.owner
	w.coverage[entriesCommitted]++
	t.commitNumbers = append(t.commitNumbers, w.coverage[entriesCommitted])
	if e.Kind == entry.Noop {
		w.coverage[noOpEntries]++
		t.recordNoop(e)
	}

	t.recordWrites(e)
	w.reference.commit(t.id, e)
	w.maybeRecoverEarly(t.id, e)
	t.checkIdempotency(e)
	t.recordRequest(e)
	t.checkCopies("at a commit")
	t.checkEnoughDisks()
}

// recordWrites checks the writes of a committed entry, and adds them to the histories of their keys.
func (t *groundTruth) recordWrites(e *entry.Entry) {
	for i := range e.WriteCount() {
		write := e.Write(i)
		k := t.key(write.Key)
		replaced := k.latest()
		t.checkExisted(k, write)
		t.checkRefreshed(replaced, write)
		ttlFrom := t.checkKeptExpiry(replaced, e, write)
		k.versions = append(k.versions, keyVersion{
			sequence:  e.Sequence,
			present:   write.Kind == entry.Put,
			value:     write.Value,
			at:        t.w.now,
			write:     write,
			ttlFrom:   ttlFrom,
			failovers: t.timeline.failovers,
		})
		t.checkExpiry(replaced, e)
	}
}

// recordRequest records the request of a committed entry. It checks that the request was neither applied before, nor
// reported to its client as not applied.
func (t *groundTruth) recordRequest(e *entry.Entry) {
	if e.Request.IsZero() {
		return
	}

	w := t.w
	if at, twice := t.requests[e.Request]; twice {
		w.fail(violation.Duplicate, "request %d of store %s is applied twice to %s: at sequences %d and %d",
			e.Request.Counter, e.Request.Origin, t.id, at, e.Sequence)
	}
	if c := t.notApplied[e.Request]; c != nil && c.startedAt >= t.recoveredAt {
		w.fail(violation.FalseRejection, "%s returned \"not applied\", but is applied at sequence %d", c, e.Sequence)
	}
	t.requests[e.Request] = e.Sequence
}

// checkCopies checks that every in-sync and eligible replica stores all committed entries on
// disk. The argument names the event for the failure message.
func (t *groundTruth) checkCopies(when string) {
	w := t.w
	m := w.raft.machine.Map()
	c, ok := m.Partition(t.id)
	if !ok || len(t.log) == 0 {
		return
	}

	err := model.CheckComplete(c, uint64(len(t.log)), func(r partition.Replica) (uint64, bool) {
		d := w.machineOf(r.Node).mappedDisk()
		if w.raft.restore.mapBehind || d.store != r.Store || d.copies[t.id].damaged {
			return 0, false // the map is outdated, or the coordinators have not noticed the loss of the copy yet
		}
		return d.copies[t.id].matchCommitted(t), true
	})
	if err != nil {
		w.fail(violation.LostWrite, "%s, %s: %v", t.id, when, err)
	}
}

// checkEnoughDisks checks that the entry that has just been committed is on at least min-in-sync disks.
func (t *groundTruth) checkEnoughDisks() {
	w := t.w
	c, isPlaced := w.raft.machine.Map().Partition(t.id)
	if !isPlaced {
		return
	}

	disks := 0
	for _, n := range w.nodes {
		if n.mappedDisk().copies[t.id].matchCommitted(t) == uint64(len(t.log)) {
			disks++
		}
	}
	for _, d := range w.lostDisks {
		if d.copies[t.id].matchCommitted(t) == uint64(len(t.log)) {
			disks++ // the disk stored the entry before the disk was lost
		}
	}

	want := c.MinInSync           // the number holds for a primary of an earlier epoch too (rule C10)
	if w.raft.restore.mapBehind { // the restored map may not show the min-in-sync that the primary uses
		want = w.lowestMinInSync
	}
	if disks < want {
		w.fail(violation.LostWrite, "%s commits sequence %d with the entry on %d disks, want at least %d", t.id, len(t.log), disks, want)
	}
}

// checkCommitted runs after every step of a process. If the process committed an entry, no
// primary of an older epoch may be able to serve a read at this instant.
func (w *world) checkCommitted() {
	for _, t := range w.truth {
		if t.committedBy == nil {
			continue
		}

		by := t.committedBy
		t.committedBy = nil
		s, ok := by.replicasWith(t.id).Status(t.id)
		if !ok {
			w.fail(violation.Internal, "%s commits an entry of %s, but has no replica of it", by.n.id, t.id)
			continue
		}
		t.checkExclusive(by, s.Epoch)
	}
}

// checkExclusive checks that no other process would serve the partition in an older epoch,
// and that every secondary with a read grant stores all committed entries in its log (rule
// R1).
func (t *groundTruth) checkExclusive(p *process, epoch partition.Epoch) {
	w := t.w
	for _, n := range w.nodes {
		if !n.up || n.process == p {
			continue
		}

		// Without a log that can be compared, assume a complete one, which leaves only the epoch to check.
		logEnd := uint64(len(t.log))
		if s, ok := n.process.replicasWith(t.id).Status(t.id); ok && !t.wasUnsafelyRecovered() {
			logEnd = s.Last
		}
		err := model.CheckReader(n.process.views[t.id], n.process.now(), logEnd, epoch, uint64(len(t.log)))
		if err != nil {
			w.fail(violation.StaleRead, "%s serves %s beside %s: %v", p.n.id, t.id, n.id, err)
		}
	}
}

// checkView checks a view that a process publishes.
func (t *groundTruth) checkView(p *process, v *replica.View) {
	if v != nil && v.Serving {
		t.checkExclusive(p, v.Epoch)
	}
}

// checkDisks checks all copies after a node's crash has lost what was not synced.
func (w *world) checkDisks(n *node) {
	for _, t := range w.truth {
		t.checkCopies("after the crash of " + string(n.id))
	}
}
