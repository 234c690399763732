package replica

import (
	"maps"
	"math/bits"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// A replica may serve a read without asking the others only while no write can commit without it. Three limited times
// ensure that: a follower's promise not to take over, the primary's lease, which rests on those promises, and a
// secondary's grant, which rests on that lease. Each ends before the one that it rests on. This file follows a beacon,
// which renews all three, to its receiver and back, and then describes how promises and grants end.
//
// A beacon is the periodic message with which primaries renew their leases. An executor group sends one to each node,
// with a claim for every partition that it leads there (L1). The reply is a promise not to take these partitions over.
// The lease expires before the promise, so no successor takes over while the old primary still serves reads:
//
//   - The receiver's promise starts when the beacon arrives. It is longer than the lease by the ratio of
//     Timings.Promise to Timings.Lease, which covers the drift between two clocks (L2).
//   - The sender's lease starts when it sent the beacon. If it started when the reply arrives, a late reply would give
//     a lease that outlasts the promise (L3).
//   - A node that knows a new primary rejects the old one's claims. Otherwise the takeover would wait forever (L4).
//   - A claim may carry a grant, which lets a secondary serve reads. Only the newest beacon's grants count, because a
//     delayed one could renew a grant that was recalled (L6).

type beacons struct {
	lastID     uint64
	lastSentAt Time
	nextAt     Time // when the next beacon is sent at the latest
	due        bool // beacons are sent as soon as the interval allows
	sent       map[partition.NodeID][]sentBeacon
	received   map[partition.NodeID]*receivedBeacons // the key is the node that sent the beacons
}

// sentBeacon is a beacon whose reply may still extend a lease.
type sentBeacon struct {
	id       uint64
	at       Time
	claims   []Claim
	replicas []*replica // the replica of each claim
}

// The interval between two beacons to a node is at least minBeaconInterval, and at least
// beaconIntervalPerPartition for each partition of the executor group. These bounds limit how many beacons both
// sides remember, however many events make a beacon due.
const (
	minBeaconInterval          = 10 * time.Millisecond
	beaconIntervalPerPartition = 20 * time.Microsecond
)

func newBeacons(self Peer) beacons {
	return beacons{
		// IDs start at a random number, so that replies to an earlier incarnation match no beacon. The shift leaves
		// room for them to increase without overflowing.
		lastID:   uint64(self.Incarnation.ID >> 1),
		sent:     map[partition.NodeID][]sentBeacon{},
		received: map[partition.NodeID]*receivedBeacons{},
	}
}

// beaconCutoff returns the time before which beacons and their replies no longer count: their leases
// and grants have expired. Both sides forget beacons by age. If each side kept a fixed number, a busy
// primary would forget beacons whose replies are still on the way, and lose its leases.
func (g *ExecutorGroup) beaconCutoff() Time { return g.now.Add(-g.cfg.Timings.Promise) }

// shouldSendBeacons reports whether beacons are due, and the interval since the last ones is long
// enough. Otherwise a later input sends the beacons.
func (g *ExecutorGroup) shouldSendBeacons() bool {
	interval := max(minBeaconInterval, time.Duration(len(g.sorted))*beaconIntervalPerPartition)
	return g.beacons.due && (g.beacons.lastSentAt == NoTime || g.now.Sub(g.beacons.lastSentAt) >= interval)
}

// sendBeacons claims the partitions that this node is primary of. Each replica's node gets one
// beacon (L1).
func (g *ExecutorGroup) sendBeacons() {
	g.beacons.due = false

	// All executor groups send at the same times of the node's clock, so their beacons share frames and wake-ups.
	interval := Time(g.cfg.Timings.BeaconInterval)
	g.beacons.lastSentAt = g.now
	g.beacons.nextAt = g.now - g.now%interval + interval
	g.beacons.lastID++ // all beacons of this call share the ID

	recipients := g.collectClaims()
	for _, node := range slices.SortedFunc(maps.Keys(recipients), compareNodes) {
		g.sendBeacon(node, recipients[node])
	}
}

// collectClaims builds the claims for each node, and issues the read grants in them.
func (g *ExecutorGroup) collectClaims() map[partition.NodeID]*recipient {
	recipients := map[partition.NodeID]*recipient{}
	for _, r := range g.sorted {
		if !r.role.isActingPrimary() || !r.isEpochDurable() {
			continue
		}
		for _, pr := range r.progress {
			to := recipients[pr.node]
			if to == nil {
				to = g.recipient(pr.node)
				recipients[pr.node] = to
			}
			to.claims.add(Claim{
				Partition:     r.id,
				Epoch:         r.conf.Epoch,
				Configuration: r.configurationFor(pr),
				Grant:         r.issueGrant(pr, to, g.beacons.lastID),
				LoggedOrigin:  r.clock.origin(),
			})
			to.replicas.add(r)
		}
	}
	return recipients
}

// sendBeacon sends one node its beacon, and remembers the beacon for the reply.
func (g *ExecutorGroup) sendBeacon(node partition.NodeID, to *recipient) {
	b := &Beacon{ID: g.beacons.lastID, Lease: g.cfg.Timings.Lease, SentAt: g.now, Claims: to.claims.list()}
	if reply := g.lastReplies[node]; reply.from == g.peers[node] {
		b.LastReply = reply.beaconID
	}

	cutoff := g.beaconCutoff()
	sent := slices.DeleteFunc(g.beacons.sent[node], func(old sentBeacon) bool { return old.at < cutoff })
	latest := sentBeacon{id: b.ID, at: g.now, claims: b.Claims, replicas: to.replicas.list()}
	g.beacons.sent[node] = append(sent, latest)
	g.send(node, Message{Kind: BeaconMessage, Beacon: b})
}

// recipient is a node whose beacon is being built. It caches the facts that every claim needs.
type recipient struct {
	incarnation partition.Incarnation
	takesGrants bool // the node is connected, and neither side is shutting down
	isSlow      bool
	claims      reusedList[Claim]
	replicas    reusedList[*replica]
}

func (g *ExecutorGroup) recipient(node partition.NodeID) *recipient {
	to := &recipient{
		incarnation: g.peers[node].Incarnation,
		isSlow:      g.isSlow(node),
		takesGrants: g.connections[node].up && !g.shuttingDown && !g.lastReplies[node].shuttingDown,
	}
	if sent := g.beacons.sent[node]; len(sent) > 0 {
		to.claims.all = sent[len(sent)-1].claims
		to.replicas.all = sent[len(sent)-1].replicas
	}
	return to
}

// reusedList builds a list that usually equals an earlier one, in which case it allocates nothing. It never modifies
// the earlier list.
type reusedList[T comparable] struct {
	all    []T // the earlier list, until an element differs
	length int
}

func (l *reusedList[T]) add(v T) {
	if l.length == len(l.all) {
		l.all = append(l.all, v)
	} else if l.all[l.length] != v {
		l.all = append(l.list(), v) // the lists diverge here, so this append makes a copy
	}
	l.length++
}

// list returns the added elements. The result has no spare capacity, so an append copies it.
func (l *reusedList[T]) list() []T { return slices.Clip(l.all[:l.length]) }

// onBeacon promises or rejects each claimed partition, and takes the read grants.
func (g *ExecutorGroup) onBeacon(from Peer, b *Beacon) {
	reply := &BeaconReply{
		ID:           b.ID,
		Backpressure: g.backpressure,
		ShuttingDown: g.shuttingDown,
		Starting:     g.inStartupWait(),
	}

	received := g.beacons.receivedFrom(from)
	if g.shuttingDown {
		received.recordShutdown(b)
	}
	reply.Rejected = g.handleClaims(received, b)

	received.recordReply(b.ID, g.now, g.beaconCutoff())
	g.send(from.Node, Message{Kind: BeaconReplyMessage, Reply: reply})
}

// handleClaims gives a promise for each claim that it accepts, and returns the others. It takes the grants only if
// the beacon is newer than all others (L6).
func (g *ExecutorGroup) handleClaims(received *receivedBeacons, b *Beacon) (rejected []RejectedClaim) {
	from := received.from
	takesGrants := b.ID > received.highestID && !g.shuttingDown
	received.highestID = max(received.highestID, b.ID)

	grantStart, isStartKnown := received.repliedAt(b.LastReply)
	tooLong := b.Lease > g.cfg.Timings.Lease // the promise could outlast the startup wait after a restart (L5)
	length := g.promiseDuration(b.Lease)

	replicas := reusedList[*replica]{all: received.replicas}
	for i := range b.Claims {
		c := &b.Claims[i]
		if !g.owns(c.Partition) {
			rejected = append(rejected, RejectedClaim{Partition: c.Partition})
			continue
		}

		r := g.claimedReplica(c.Partition, received.replicas, i)
		replicas.add(r)
		if tooLong || !r.acceptClaim(from, c) {
			rejection := RejectedClaim{Partition: c.Partition}
			if r.epoch() > c.Epoch { // the sender is behind
				rejection.Configuration = r.conf
			}
			rejected = append(rejected, rejection)
			continue
		}

		r.promises.give(from, max(c.Epoch, r.epoch()), g.now, length)
		if takesGrants {
			loggedAtSend := b.SentAt.Sub(c.LoggedOrigin)
			r.receiveGrant(from, c, loggedAtSend, grantStart, isStartKnown)
		}
	}

	received.replicas = replicas.list()
	return rejected
}

// claimedReplica returns the replica for claim i of a beacon. The replicas of the previous beacon usually save the
// lookup in the map.
func (g *ExecutorGroup) claimedReplica(id partition.ID, previous []*replica, i int) *replica {
	if i < len(previous) && previous[i].id == id {
		return previous[i]
	}
	return g.replica(id)
}

// acceptClaim adopts the claim's configuration if it is newer, and reports whether the sender gets this node's promise.
// A node that does not know the claimed epoch yet promises too, unless it is a primary itself (L2, L4).
func (r *replica) acceptClaim(from Peer, c *Claim) bool {
	if c.Configuration != nil && c.Configuration.ID == r.id {
		r.adopt(c.Configuration)
	}
	if r.conf == nil || r.conf.Epoch < c.Epoch {
		return !r.role.isNamedPrimary()
	}
	return r.conf.Primary == from.Node
}

// promiseDuration returns how long the promise for a lease lasts: lease * Timings.Promise / Timings.Lease, rounded up.
func (g *ExecutorGroup) promiseDuration(lease time.Duration) time.Duration {
	t := &g.cfg.Timings
	if lease <= 0 || lease >= t.Lease {
		return t.Promise
	}

	// The product of two durations in nanoseconds can exceed 64 bits.
	hi, lo := bits.Mul64(uint64(lease), uint64(t.Promise))
	length, rest := bits.Div64(hi, lo, uint64(t.Lease)) // the quotient cannot overflow, because lease is below t.Lease
	if rest > 0 {
		length++
	}
	return time.Duration(length)
}

// A read grant counts from its holder's reply to an earlier beacon, so a node remembers when it has replied (L6). Only
// the first reply to a beacon counts, even after it is forgotten. Otherwise a duplicate of the beacon would move that
// time forward, and the grant could outlast what the primary waits for.

// receivedBeacons are the beacons that one incarnation of another node sent.
type receivedBeacons struct {
	from          Peer
	highestID     uint64
	replicas      []*replica  // the replicas that the last beacon claimed; the next one usually claims the same
	replies       []sentReply // the replies to the beacons that may still extend a grant
	forgottenID   uint64      // the highest ID no longer in replies; duplicates of forgotten beacons do not count
	shutdownID    uint64      // the first beacon that got a reply with ShuttingDown, or noID
	shutdownKnown bool        // the sender has received such a reply
}

// sentReply records when this node first replied to a beacon.
type sentReply struct {
	id uint64
	at Time
}

// receivedFrom returns the record of one incarnation's beacons. A new incarnation starts a new record.
func (b *beacons) receivedFrom(from Peer) *receivedBeacons {
	r := b.received[from.Node]
	if r == nil || r.from != from {
		r = &receivedBeacons{from: from}
		b.received[from.Node] = r
	}
	return r
}

// recordReply records when a beacon got its first reply, and forgets replies sent before cutoff.
func (r *receivedBeacons) recordReply(id uint64, at, cutoff Time) {
	if _, known := r.repliedAt(id); known || id <= r.forgottenID {
		return
	}

	for _, reply := range r.replies {
		if reply.at < cutoff {
			r.forgottenID = max(r.forgottenID, reply.id)
		}
	}
	r.replies = slices.DeleteFunc(r.replies, func(reply sentReply) bool { return reply.at < cutoff })
	r.replies = append(r.replies, sentReply{id: id, at: at})
}

// repliedAt returns when this node first replied to a beacon, or false if that time is unknown.
func (r *receivedBeacons) repliedAt(id uint64) (Time, bool) {
	for _, reply := range r.replies {
		if reply.id == id {
			return reply.at, true
		}
	}
	return NoTime, false
}

// recordShutdown records the first beacon that got a reply with ShuttingDown, and whether the sender has
// received such a reply.
func (r *receivedBeacons) recordShutdown(b *Beacon) {
	if r.shutdownID == noID {
		r.shutdownID = b.ID
	} else if b.LastReply >= r.shutdownID {
		r.shutdownKnown = true
	}
}

// onBeaconReply extends the leases of the promised partitions.
func (g *ExecutorGroup) onBeaconReply(from Peer, reply *BeaconReply) {
	at := slices.IndexFunc(g.beacons.sent[from.Node], func(b sentBeacon) bool { return b.id == reply.ID })
	if at < 0 {
		return // the beacon is too old to extend a lease, or an earlier incarnation sent it
	}
	sent := g.beacons.sent[from.Node][at]

	g.roundTrips.add(from, g.now.Sub(sent.at))
	g.noteReply(from, reply)
	if reply.ShuttingDown {
		// The process has returned all its grants, and accepts no more.
		for _, r := range g.sorted {
			if r.grants.dropAll(from) {
				r.updateCommitBlock()
			}
		}
	}

	rejected := map[partition.ID]bool{}
	for _, rejection := range reply.Rejected {
		rejected[rejection.Partition] = true
		isUsable := rejection.Configuration != nil && rejection.Configuration.ID == rejection.Partition
		if r := g.replicas[rejection.Partition]; isUsable && r != nil && r.conf != nil {
			r.adopt(rejection.Configuration)
		}
	}
	g.acceptPromises(from, &sent, rejected)
}

// acceptPromises handles the claims of a beacon that its receiver has not rejected. Each of them extends a lease, and
// one without a grant also proves that the receiver's earlier grants have ended.
func (g *ExecutorGroup) acceptPromises(from Peer, sent *sentBeacon, rejected map[partition.ID]bool) {
	for i, c := range sent.claims {
		r := sent.replicas[i]
		if rejected[c.Partition] {
			continue
		}
		if c.Grant == NoGrant && r.grants.dropReturned(from, sent.id) {
			r.updateCommitBlock()
		}
		if !r.role.isActingPrimary() || sent.at < r.takeover.tookOverAt {
			continue // the promise may have been released since
		}

		if pr := r.progressOf(from.Node); pr != nil && pr.store == from.Store {
			r.extendLease(pr, sent.at.Add(g.cfg.Timings.Lease))
		}
	}
}

// extendLease records the lease from one replica, and resumes the operations that were waiting for it.
func (r *replica) extendLease(pr *progress, until Time) {
	hadLease := r.hasLease()
	pr.lease.until = max(pr.lease.until, until)
	pr.lease.repliedAt = r.group.runTime()
	r.group.schedule.slots[r.slot].dueAt = r.dueAt()
	r.publish()

	if !hadLease && r.hasLease() { // a retry is useless otherwise, and the queue can be long
		r.retryLeaseWaiters()
		r.retryQueues()
	}
}

// lease returns when this primary's lease expires: the earliest expiry of the leases that commits need
// (L3, C2). A sole in-sync replica needs no lease.
func (r *replica) lease() (until Time, alone bool) {
	if (r.isMarked() || r.group.shuttingDown) && len(r.conf.Eligible) > 0 {
		return NoTime, false // the coordinators may promote an eligible replica, which has promised nothing (C5, C9)
	}

	until = NoTime
	alone = true
	for _, pr := range r.progress {
		if !r.mustWaitFor(pr) {
			continue
		}
		if alone || pr.lease.until < until {
			until = pr.lease.until
		}
		alone = false
	}
	return until, alone
}

// hasLease reports whether the lease holds at the time of this input. Responses that rely on the lease
// are marked, and the host checks the lease again before sending such a response (Response.CheckLease).
func (r *replica) hasLease() bool {
	until, alone := r.lease()
	return alone || r.group.now < until
}

// A node takes no partition over while another primary may serve reads under its promise. Otherwise it could commit a
// write that those reads miss (L2). Promises are only in memory, so a restarted node first waits for as long as its
// longest one may last (L5).
//
// A release ends that wait early. A former primary sends it only when it serves no more reads, and all its grants have
// ended. It frees the successor from the promises to the sender and to earlier primaries, whose leases had expired when
// the sender took over. Promises to later primaries hold, because the sender knows nothing of their leases (L4).

// promises are the promises that this node has given, and its release of those that it has received.
type promises struct {
	given   []promise
	release release
}

// promise binds this node not to take the partition over before the promise expires, except from the
// process that holds the promise (L2).
type promise struct {
	to    Peer
	epoch partition.Epoch // the latest epoch in which this node knew the process as primary
	until Time
}

// release is a former primary's message to its successor: the promises to the former primary are void (L4).
type release struct {
	pending   bool
	lastEpoch partition.Epoch // this node's last epoch as primary, or noEpoch if the release covers only this node
	nextAt    Time            // when the release is sent next
	remaining int             // how many more times the release is sent
}

// A release is not acknowledged, so it is simply sent several times.
const (
	releaseInterval = 100 * time.Millisecond
	releaseResends  = 20
)

// give gives or extends the promise to a process that claims the partition (L2).
func (ps *promises) give(to Peer, epoch partition.Epoch, now Time, length time.Duration) {
	until := now.Add(length)
	ps.release.lastEpoch = noEpoch // this promise may renew the lease of an earlier primary (L4)

	for i := range ps.given {
		if p := &ps.given[i]; p.to == to {
			p.until = max(p.until, until)
			p.epoch = max(p.epoch, epoch)
			return
		}
	}

	ps.given = slices.DeleteFunc(ps.given, func(p promise) bool { return p.until <= now })
	ps.given = append(ps.given, promise{to: to, epoch: epoch, until: until})
}

func (ps *promises) anyHolds(now Time) bool {
	for _, p := range ps.given {
		if now < p.until {
			return true
		}
	}
	return false
}

// inStartupWait reports whether promises, leases or grants of an earlier incarnation may still hold. Until then this
// node takes nothing over and releases nothing.
func (g *ExecutorGroup) inStartupWait() bool {
	return g.now < g.cfg.StartedAt.Add(g.cfg.EarlierPromise)
}

func (l *release) start(now Time) {
	*l = release{pending: true, lastEpoch: l.lastEpoch, nextAt: now, remaining: releaseResends}
}

func (l *release) isDue(now Time) bool { return l.pending && now >= l.nextAt }

func (l *release) noteSent(now Time) {
	l.nextAt = now.Add(releaseInterval)
	l.remaining--
	l.pending = l.remaining > 0
}

// tryRelease sends the release, once all read grants of this node have expired or were returned (L4).
// The release is resent, because messages may be lost.
func (r *replica) tryRelease() {
	if !r.promises.release.isDue(r.group.now) || r.conf.Primary == noNode {
		return
	}
	if r.group.inStartupWait() || r.grants.anyValid(r.group.now) {
		return
	}

	last := entry.Position{Epoch: r.promises.release.lastEpoch}
	r.send(r.conf.Primary, Message{Kind: ReleasePromise, Configuration: r.conf, Last: last})
	r.promises.release.noteSent(r.group.now)
}

// onRelease ends the promise to the sender, and the promises to primaries before lastEpoch.
func (ps *promises) onRelease(from Peer, lastEpoch partition.Epoch) {
	for i := range ps.given {
		if p := &ps.given[i]; p.to == from || p.epoch < lastEpoch {
			p.until = NoTime
		}
	}
}

// A grant lets a secondary serve reads. It ends for its holder before any primary commits without that holder, which
// would otherwise serve old values (L6, C3):
//
//   - The holder counts from its own reply to an earlier beacon, so a delay shortens the grant. The primary counts from
//     when it sends the grant, and extends the duration to cover clock drift (see promiseDuration). It forgets a
//     grant earlier only with proof that the grant has ended.
//   - A grant never outlasts the primary's lease. A successor whose promises have expired or were released has
//     therefore waited for all grants too (L4).
//   - A learner may have promised nothing. It is added only after the grants from that time have ended, because as a
//     primary it would not wait for them (L7).

// issuedGrant is the state of the read grants that this node gave to another node (L6). The state outlives this node's
// time as primary, because the node may release its successor from a promise only after the grants have ended (L4).
type issuedGrant struct {
	node     partition.NodeID
	epoch    partition.Epoch       // the epoch of the last grant
	holder   partition.Incarnation // the process that got the last grant
	beaconID uint64                // the beacon that carried the last grant
	until    Time                  // when all grants have expired, on this node's clock
}

func (g *issuedGrant) isHeldBy(p Peer) bool { return g.node == p.Node && g.holder == p.Incarnation }

// grants tracks the read grants that other nodes may hold.
type grants struct {
	issued       []issuedGrant // at most one element per node
	unknownUntil Time          // the expiry of all grants of earlier primaries that this node does not know of (L6)
}

// to returns the grants issued to a node, or the zero value if there are none.
func (gs *grants) to(node partition.NodeID) issuedGrant {
	if i := gs.index(node); i >= 0 {
		return gs.issued[i]
	}
	return issuedGrant{}
}

func (gs *grants) index(node partition.NodeID) int {
	for i := range gs.issued {
		if gs.issued[i].node == node {
			return i
		}
	}
	return -1
}

func (gs *grants) record(pr *progress, epoch partition.Epoch, beaconID uint64, until Time) {
	i := gs.index(pr.node)
	if i < 0 {
		i = len(gs.issued)
		gs.issued = append(gs.issued, issuedGrant{node: pr.node})
	}
	g := &gs.issued[i]
	g.epoch = epoch
	g.holder = pr.incarnation
	g.beaconID = beaconID
	g.until = max(until, g.until)
}

// lastExpiry returns when all grants that this node gave have expired.
func (gs *grants) lastExpiry() (end Time) {
	for _, g := range gs.issued {
		end = max(end, g.until)
	}
	return end
}

// anyValid reports whether any grant may still be valid, including unknown grants of earlier primaries.
func (gs *grants) anyValid(now Time) bool {
	return now < max(gs.lastExpiry(), gs.unknownUntil)
}

// anyUnpromised reports whether a grant that was given without the learner's promise may still be valid (L7).
func (gs *grants) anyUnpromised(pr *progress, now Time) bool {
	return now < pr.lease.unpromisedUntil && gs.anyValid(now)
}

// blockCommitsUntil returns when every grant has expired whose holder is not required to acknowledge commits.
func (gs *grants) blockCommitsUntil(s *replicaSet, m *partition.Map, now Time) (until Time) {
	for _, g := range gs.issued {
		pr := s.progressOf(g.node)
		holderAcks := pr != nil && s.mustWaitFor(pr) && g.holder == s.nodes.peers[g.node].Incarnation
		if !holderAcks {
			until = max(until, g.until)
		}
	}
	if gs.unknownUntil > now && !s.waitsForAllNodes(m) {
		until = max(until, gs.unknownUntil)
	}
	return until
}

// drop forgets the grants that are no longer valid, and reports whether there were any.
func (gs *grants) drop(hasEnded func(issuedGrant) bool) bool {
	before := len(gs.issued)
	gs.issued = slices.DeleteFunc(gs.issued, hasEnded)
	return len(gs.issued) < before
}

// dropStale forgets the grants to a process that replies in a higher epoch, because the adoption
// of that epoch ended the grants. Another incarnation's reply says nothing about these grants.
func (gs *grants) dropStale(from Peer, epoch partition.Epoch) bool {
	return gs.drop(func(g issuedGrant) bool { return g.isHeldBy(from) && g.epoch < epoch })
}

// dropExited forgets the grants to processes that have exited. A node that stays in sync with a new
// incarnation has restarted at the same address, so its earlier process has exited.
func (gs *grants) dropExited(s *replicaSet, old *partition.Configuration) {
	gs.drop(func(g issuedGrant) bool {
		pr := s.progressOf(g.node)
		hasRestarted := pr != nil && pr.incarnation == g.holder && g.holder != s.nodes.peers[g.node].Incarnation
		return hasRestarted && old.InSync(g.node) && s.conf.InSync(g.node)
	})
}

// dropReturned forgets the grants to a process that replied to a later claim without a grant:
// that claim ended the grants.
func (gs *grants) dropReturned(from Peer, beaconID uint64) bool {
	return gs.drop(func(g issuedGrant) bool { return g.isHeldBy(from) && g.beaconID < beaconID })
}

func (gs *grants) dropAll(holder Peer) bool {
	return gs.drop(func(g issuedGrant) bool { return g.isHeldBy(holder) })
}

// updateCommitBlock must follow each event that ends a grant, or removes its holder from the replicaSet.
func (r *replica) updateCommitBlock() {
	if r.role.isActingPrimary() {
		r.commitsBlockedUntil = r.grants.blockCommitsUntil(&r.replicaSet, r.group.current, r.group.now)
	}
}

// grantMargin allows for late beacons. A grant counts from the holder's reply to the previous beacon, so it must last
// two beacon intervals plus this margin until the next grant arrives. A longer grant would delay writes when its holder
// fails (C3).
const grantMargin = 100 * time.Millisecond

// issueGrant records a read grant for the next beacon to a replica, and returns its duration, or NoGrant.
func (r *replica) issueGrant(pr *progress, to *recipient, beaconID uint64) time.Duration {
	if !r.mayGrant(pr, to) {
		return NoGrant
	}

	// No grant outlasts the primary's lease. A learner that has caught up limits grants too, so that no grant is given
	// without the learner's promise shortly before the addition (L7).
	now := r.group.now
	until, _ := r.lease()
	for _, other := range r.progress {
		isCaughtUpLearner := !r.mustWaitFor(other) && r.isCaughtUp(other)
		if isCaughtUpLearner && now < other.lease.until {
			until = min(until, other.lease.until)
		}
	}
	if until <= now {
		return NoGrant
	}

	length := min(until.Sub(now), 2*r.group.cfg.Timings.BeaconInterval+grantMargin)
	outstandingUntil := now.Add(r.group.promiseDuration(length))

	// A learner whose promise does not cover the grant must not be added before the grant ends (L7).
	for _, other := range r.progress {
		if !r.mustWaitFor(other) && other.lease.until < until {
			other.lease.unpromisedUntil = max(other.lease.unpromisedUntil, outstandingUntil)
		}
	}

	r.grants.record(pr, r.conf.Epoch, beaconID, outstandingUntil)
	return length
}

// mayGrant reports whether the replica may get a read grant now.
func (r *replica) mayGrant(pr *progress, to *recipient) bool {
	isRecipientReady := pr.inSync && to.takesGrants
	isUpToDate := pr.state == stateReplicate && pr.match >= max(r.takeover.noopSequence, r.committed)
	switch {
	case r.role != Serving || !isRecipientReady:
		return false
	case !isUpToDate || pr.incarnation != to.incarnation:
		return false // the replica would serve old values for the keys of any entries that it lacks (R1)
	}

	// An imminent handover, removal of this replica or addition of a learner would have to wait for the grant.
	mayLosePrimary := r.isMarked() || r.move.successor != noNode || r.group.hasSlowDisk()
	mayRemove := r.isAvoidingFull() || r.move.outgoing == pr.node || (to.isSlow && r.mayRemoveSlow(pr, r.mark))
	if mayLosePrimary || mayRemove || r.recallingGrants {
		return false
	}

	// The grants of an earlier incarnation, at another address, must expire first.
	if g := r.grants.to(pr.node); g.holder != pr.incarnation && r.group.now < g.until {
		return false
	}

	if r.change == nil {
		return true
	}
	_, stays := partition.FindReplica(r.change.Replicas, pr.node)
	return stays
}

// receiveGrant accepts the read grant in a claim. A claim without a grant ends earlier grants.
//
// The grant starts at since, when this node sent the reply that the beacon acknowledges. If known is false, that time
// was forgotten and the grant is ignored. logged is the primary's logged time when it sent the claim. It determines the
// horizon, which keeps readers from serving a value that may have expired (R2).
func (r *replica) receiveGrant(from Peer, c *Claim, logged time.Duration, since Time, known bool) {
	if r.role != Secondary || r.conf.Primary != from.Node {
		return
	}

	r.grantUntil = NoTime
	isGranted := c.Grant > 0 && c.Epoch == r.conf.Epoch
	if isGranted && known && !r.isMarked() {
		r.grantUntil = since.Add(min(c.Grant, r.group.cfg.Timings.Lease))
		r.grantOrigin = r.group.now.Add(-logged)
		r.grantHorizon = toLoggedTime(logged + r.group.promiseDuration(c.Grant))
		if r.group.now < r.grantUntil { // a beacon that was delayed for longer does not tell the present time (Q6)
			r.served = servedClock{origin: r.grantOrigin, isKnown: true}
		}
	}
	r.publish()
}

// recallGrants takes all grants back while they prevent the addition of a learner (L7). A recall takes
// one round of beacons, and so is faster than waiting for the grants to expire.
func (r *replica) recallGrants() {
	waitsForGrants := func(pr *progress) bool {
		return r.isCaughtUp(pr) && r.mayBeAdded(pr) && r.grants.anyUnpromised(pr, r.group.now)
	}
	needed := r.role == Serving && r.change == nil && slices.ContainsFunc(r.progress, waitsForGrants)
	if needed && !r.recallingGrants {
		r.group.beacons.due = true
	}
	r.recallingGrants = needed
}

// BeginShutdown prepares for the exit of this process (L4). Primaries recall their read grants.
// Secondaries return their grants, and say so in each reply to a beacon. Learners acknowledge no more
// entries, so that no primary adds a learner. Everything else continues until the map names other
// primaries.
func (g *ExecutorGroup) BeginShutdown(now Time) {
	g.advanceClock(now)
	g.shuttingDown = true
	g.beacons.due = true

	for _, r := range g.sorted {
		// A primary publishes its view too. If the partition has eligible replicas, the primary must stop serving
		// reads, because the coordinators may promote one of them, which has promised nothing (C5).
		if r.grantUntil != NoTime || r.role == Serving {
			r.grantUntil = NoTime
			r.publish()
		}
	}
}

// GrantsSettled reports whether no other node has to wait for a read grant when this process exits:
// all grants that this node gave have expired or were returned, and the primary of each secondary knows
// that this node holds no grant.
func (g *ExecutorGroup) GrantsSettled(now Time) bool {
	g.advanceClock(now)
	for _, r := range g.sorted {
		if g.now < r.grants.lastExpiry() {
			return false
		}

		if r.role != Secondary || r.conf.Primary == noNode {
			continue
		}
		if received := g.beacons.received[r.conf.Primary]; received == nil || !received.shutdownKnown {
			return false
		}
	}
	return true
}
