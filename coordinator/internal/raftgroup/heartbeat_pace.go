package raftgroup

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
)

// heartbeatsPerTimeout is how many heartbeats a follower gets in one LeaderTimeout.
const heartbeatsPerTimeout = 3

// heartbeatPace delays Raft's heartbeats. Raft has no setting for their rate: it sends each follower five to ten
// in one timeout, at random times. With a timeout of 300 ms, they took 2.3 % of a core on an idle leader. To Raft,
// the delay looks like a slow network. A heartbeatPace is safe for concurrent use.
type heartbeatPace struct {
	scope    *lifecycle.Scope
	interval time.Duration

	mu    sync.Mutex
	dueAt map[raft.ServerID]time.Duration // when each follower gets its next heartbeat, on the scope's clock
}

func newHeartbeatPace(scope *lifecycle.Scope, leaderTimeout time.Duration) *heartbeatPace {
	return &heartbeatPace{scope: scope, interval: leaderTimeout / heartbeatsPerTimeout, dueAt: map[raft.ServerID]time.Duration{}}
}

// wait returns when a follower's next heartbeat is due.
func (p *heartbeatPace) wait(id raft.ServerID) { p.scope.Sleep(p.delay(id, p.scope.Now())) }

// delay returns how long a heartbeat waits: until the first multiple of the interval after the previous heartbeat.
// So all followers share one wake-up of the leader, and a heartbeat that is late does not wait.
func (p *heartbeatPace) delay(id raft.ServerID, now time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	sendAt := max(now, p.dueAt[id])
	p.dueAt[id] = sendAt.Truncate(p.interval) + p.interval
	return sendAt - now
}
