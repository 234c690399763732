package sandbox

import (
	"context"
	"slices"
	"sync"

	"github.com/cespare/xxhash/v2"
)

// scheduler shares the workers fairly among the callers' roles: see DESIGN.md. It is safe for concurrent use.
type scheduler struct {
	workers int

	mu      sync.Mutex
	roles   map[string]*role // the roles with running or waiting scripts
	running int
	clock   uint64 // a logical clock for role.lastServed
}

// role tracks the scripts of one role. The scheduler's lock guards it.
type role struct {
	scripts    int // counts the scripts that run or wait
	running    int
	lastServed uint64          // when the role appeared, or last finished a script
	waiting    []chan struct{} // closing a channel gives its script a worker
	// shares are semaphores that limit the runs of the same script to half of the workers, so that an endless script
	// does not block the role's other scripts. The hash of the script's text selects the semaphore.
	shares map[uint8]chan struct{}
}

// withWorker calls run once the script may use a worker. If ctx ends first, it does nothing.
func (s *scheduler) withWorker(ctx context.Context, script *Script, run func()) {
	r, share := s.enter(script.Role, uint8(xxhash.Sum64(script.Text)))
	defer s.leave(script.Role)

	select {
	case share <- struct{}{}:
		defer func() { <-share }()
	case <-ctx.Done():
		return
	}

	granted := s.enqueue(r)
	defer s.release(r, granted)
	select {
	case <-granted:
		run()
	case <-ctx.Done():
	}
}

// enter counts a script of the named role, and returns the role and the semaphore for the script's text.
func (s *scheduler) enter(name string, hash uint8) (r *role, share chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if r = s.roles[name]; r == nil {
		s.clock++
		r = &role{lastServed: s.clock, shares: map[uint8]chan struct{}{}}
		s.roles[name] = r
	}
	if r.shares[hash] == nil {
		r.shares[hash] = make(chan struct{}, max(1, s.workers/2))
	}
	r.scripts++
	return r, r.shares[hash]
}

// leave reverses enter, and forgets a role that has no scripts left.
func (s *scheduler) leave(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.roles[name].scripts--
	if s.roles[name].scripts == 0 {
		delete(s.roles, name)
	}
}

// enqueue returns a channel that is closed when the script may use a worker.
func (s *scheduler) enqueue(r *role) chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()

	granted := make(chan struct{})
	r.waiting = append(r.waiting, granted)
	s.assignLocked()
	return granted
}

// release frees a script's worker, or its place in the queue.
func (s *scheduler) release(r *role, granted chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if i := slices.Index(r.waiting, granted); i >= 0 {
		r.waiting = slices.Delete(r.waiting, i, i+1)
		return
	}

	s.clock++
	r.lastServed = s.clock
	r.running--
	s.running--
	s.assignLocked()
}

// assignLocked hands free workers to waiting scripts.
func (s *scheduler) assignLocked() {
	for r := s.nextLocked(); r != nil; r = s.nextLocked() {
		close(r.waiting[0])
		r.waiting = r.waiting[1:]
		r.running++
		s.running++
	}
}

// nextLocked returns the role that should receive a worker now, or nil. It prefers the role with the fewest workers,
// and then the one that was served least recently.
func (s *scheduler) nextLocked() (next *role) {
	for name, r := range s.roles {
		free := s.workers - s.running
		if r.running > 0 && name != "" { // the name is empty if authorization is off, so that no other role exists
			free-- // a script cannot be preempted, so the last worker stays free for a role that has none
		}
		if free <= 0 || len(r.waiting) == 0 {
			continue
		}
		if next == nil || r.precedes(next) {
			next = r
		}
	}
	return next
}

func (r *role) precedes(other *role) bool {
	if r.running != other.running {
		return r.running < other.running
	}
	return r.lastServed < other.lastServed
}
