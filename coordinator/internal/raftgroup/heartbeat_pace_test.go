package raftgroup

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestHeartbeatsWaitAtMostOneInterval(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	p := newHeartbeatPace(nil, 300*ms)
	for _, step := range []struct {
		name      string
		follower  raft.ServerID
		now, want time.Duration
	}{
		{"first", "c2", 1020 * ms, 0},
		{"first of another follower", "c3", 1030 * ms, 0},
		{"early", "c2", 1060 * ms, 40 * ms},
		{"early for the other follower", "c3", 1070 * ms, 30 * ms},
		{"after a slow response", "c2", 1210 * ms, 0},
		{"early again", "c2", 1250 * ms, 50 * ms},
	} {
		if got := p.delay(step.follower, step.now); got != step.want {
			t.Errorf("%s: got a delay of %v, want %v", step.name, got, step.want)
		}
	}
}
