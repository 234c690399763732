package raftgroup

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// lagAfter is how long a follower may lack a committed entry before it counts as lagging.
const lagAfter = 3 * time.Second

// followerLag is what a leader knows about the other coordinators' logs.
type followerLag struct {
	mu      sync.Mutex
	awaited map[string]awaitedEntry // keyed by coordinator ID; empty unless this coordinator leads
}

// awaitedEntry is an entry that a follower should store soon.
type awaitedEntry struct {
	index uint64
	since time.Time
}

// update compares each follower's last entry with the one that is awaited. Once a follower reaches
// that entry, the newest committed entry becomes its next target.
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

// reset forgets all followers.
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
func (mb *Member) updateFollowerLag(running *runningRaft) {
	if running.raft.State() != raft.Leader {
		mb.leadership.followerLag.reset() // only a leader has followers
		return
	}

	followers := slices.DeleteFunc(mb.Members().IDs(), func(id string) bool { return id == mb.config.ID })
	lag := &mb.leadership.followerLag
	lag.update(time.Now(), followers, running.raft.CommitIndex(), running.transport.followerIndexes())
}
