package mapclient

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// An idle process must rarely wake, but no later than a problem of the stream can begin.
func TestNextCheckOfStream(t *testing.T) {
	t.Parallel()
	now := time.Now()
	const version = 5
	for name, test := range map[string]struct {
		change func(s *mapStream)
		want   time.Duration
	}{
		"not connected":    {func(s *mapStream) { s.mu.conn = nil }, superviseMax},
		"connected":        {func(*mapStream) {}, silenceTimeout},
		"silent":           {func(s *mapStream) { s.mu.messageAt = now.Add(-600 * time.Millisecond) }, silenceTimeout - 600*time.Millisecond},
		"without a leader": {func(s *mapStream) { s.mu.leaderWaitStart = now.Add(-700 * time.Millisecond) }, silenceTimeout - 700*time.Millisecond},
		"with an old map":  {func(s *mapStream) { s.mu.upToDateAt = now.Add(-1500 * time.Millisecond) }, lagTimeout - 1500*time.Millisecond},
		"another coordinator has a newer map": {func(s *mapStream) {
			s.mu.newer = newerMap{version: version + 1, since: now.Add(-100 * time.Millisecond)}
		}, newerMapTimeout - 100*time.Millisecond},
		"the newer map has arrived": {func(s *mapStream) {
			s.mu.newer = newerMap{version: version, since: now.Add(-100 * time.Millisecond)}
		}, silenceTimeout},
		"a limit has passed": {func(s *mapStream) { s.mu.messageAt = now.Add(-time.Minute) }, superviseMin},
	} {
		s := &mapStream{}
		s.mu.conn = transport.Conn(&sentMessages{})
		s.mu.messageAt = now
		s.mu.leaderWaitStart = now
		s.mu.upToDateAt = now

		test.change(s)
		if got := s.nextCheck(now, version); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

// brokenLink is a connection that cannot be opened.
type brokenLink struct {
	transport.Link
	err error
}

func (l brokenLink) Err() error { return l.err }

// After holdfast remove --revoke, a slow node may never reach a coordinator again. It must not try forever.
func TestRemovedNodeWithRevokedCertificateStops(t *testing.T) {
	t.Parallel()
	rejected := fmt.Errorf("connect: %w", certs.ErrRejected)
	unreachable := errors.New("connection refused")
	without := mapAtVersion(6)
	with := mapAtVersion(6)
	without.Nodes = without.Nodes[1:]

	for name, test := range map[string]struct {
		next *partition.Map
		errs []error
		want bool
	}{
		"removed and revoked":           {without, []error{rejected, rejected}, true},
		"only revoked":                  {with, []error{rejected, rejected}, false},
		"a coordinator is unreachable":  {without, []error{rejected, unreachable}, false},
		"a coordinator is connected":    {without, []error{rejected, nil}, false},
		"coordinators are not running":  {without, []error{unreachable, unreachable}, false},
		"removed, and reachable as yet": {without, []error{nil, nil}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newNode(t)
			c.acceptance.accepted.Store(true)
			c.publish(test.next)
			var links []*coordinatorLink
			for _, err := range test.errs {
				links = append(links, &coordinatorLink{transport: brokenLink{err: err}})
			}
			c.links.Store(&links)

			if got := c.wasRemoved(); got != test.want {
				t.Errorf("got %t, want %t", got, test.want)
			}
		})
	}
}
