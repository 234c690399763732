package coordinator

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// lagAfter is how long a follower may lack a committed entry before it counts as lagging.
const lagAfter = 3 * time.Second

// followerLag is what a leader knows about the other coordinators' logs.
type followerLag struct {
	mu      sync.Mutex
	awaited map[string]awaitedEntry // by coordinator; empty on followers
}

// awaitedEntry is an entry that a follower should have soon.
type awaitedEntry struct {
	index uint64
	since time.Time
}

// update compares each follower's last entry with the one that it should have. If the follower has
// it, the newest committed entry is next.
func (l *followerLag) update(now time.Time, followers []string, committed uint64, lastIndexes map[string]uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	awaited := make(map[string]awaitedEntry, len(followers))
	for _, id := range followers {
		entry, known := l.awaited[id]
		if !known || lastIndexes[id] >= entry.index {
			entry = awaitedEntry{index: committed, since: now}
		}
		awaited[id] = entry
	}
	l.awaited = awaited
}

// reset forgets all followers, because this coordinator does not lead.
func (l *followerLag) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.awaited = nil
}

// isLagging reports whether a follower has lacked a committed entry for longer than lagAfter.
func (l *followerLag) isLagging(id string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	entry, known := l.awaited[id]
	return known && now.Sub(entry.since) > lagAfter
}

// updateFollowerLag updates the followers' lag on the leader.
func (c *Coordinator) updateFollowerLag(g *raftGroup) {
	if g.raft.State() != raft.Leader {
		c.leadership.followerLag.reset()
		return
	}
	var followers []string
	for _, id := range c.memberIDs {
		if id != c.config.ID && !c.isVacant(id) {
			followers = append(followers, id)
		}
	}
	c.leadership.followerLag.update(time.Now(), followers, g.raft.CommitIndex(), g.transport.followerIndexes())
}
