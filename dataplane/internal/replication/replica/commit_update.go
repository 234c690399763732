package replica

import (
	"time"
)

// A follower learns of a commit from the next Append. If there are no more entries, the primary sends a commit update,
// which is an Append without entries. A late update is safe: the keys stay dirty at the secondary, which leaves their
// reads to the primary (R1). Like entries, updates wait until the epoch is on disk (W4).

// commitUpdateInterval is the shortest time between commit updates that do not wait for a tick. It makes a write to an
// idle node visible at all replicas immediately, yet keeps a busy node from sending an update for every write.
const commitUpdateInterval = 5 * time.Millisecond

// mayAnnounceCommits reports whether idle replicas may get commit updates before the next tick.
func (r *replica) mayAnnounceCommits() bool {
	last := r.group.commitsAnnouncedAt
	return r.role >= Committing && (last == NoTime || r.group.now.Sub(last) >= commitUpdateInterval)
}

// sendCommitUpdates tells idle replicas what is committed.
func (r *replica) sendCommitUpdates() {
	for _, pr := range r.progress {
		if pr.state != stateReplicate || !pr.knowsEpoch {
			continue
		}
		if isSent := r.sendCommitUpdate(pr); isSent {
			r.group.commitsAnnouncedAt = r.group.now
		}
	}
}

// sendCommitUpdate tells an idle replica what is committed, and what the epoch is. The reply also confirms
// how far the logs match. The result is false if nothing was sent.
func (r *replica) sendCommitUpdate(pr *progress) bool {
	last := r.log.last().Sequence
	isUnconfirmed := pr.match < last && pr.next > last
	isCurrent := pr.sentCommit >= r.committed && pr.knowsEpoch && !isUnconfirmed
	if isCurrent || pr.inflight {
		return false
	}
	if !r.isEpochDurable() || r.isTrimmed(pr.next) {
		return false
	}

	r.sendAppend(pr, nil)
	return true
}
