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
	running    int
	lastServed uint64          // when the role appeared, or last finished a script
	waiting    []chan struct{} // closing a channel gives its script a worker
	shares     map[shareKey]*share
}

// A share limits how many of a role's scripts compete for its workers, so that neither an endless script nor one
// subject can block the role's other scripts.
type share struct {
	scripts int // counts the scripts that hold or wait for a slot
	slots   chan struct{}
}

// shareKey identifies a share by one of its fields.
type shareKey struct {
	subject  string
	textHash uint8
}

// shareOf returns the share that a script counts against, and the number of its slots.
func (s *scheduler) shareOf(script *Script) (key shareKey, slots int) {
	if script.Subject != "" {
		return shareKey{subject: script.Subject}, 1
	}
	return shareKey{textHash: uint8(xxhash.Sum64(script.Text))}, max(1, s.workers/2)
}

// withWorker calls run once the script may use a worker. If ctx ends first, it does nothing.
func (s *scheduler) withWorker(ctx context.Context, script *Script, run func()) {
	key, size := s.shareOf(script)
	r, slots := s.enter(script.Role, key, size)
	defer s.leave(script.Role, key)

	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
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

// enter counts a script of the named role, and returns the role and the slots of the script's share.
func (s *scheduler) enter(name string, key shareKey, size int) (r *role, slots chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if r = s.roles[name]; r == nil {
		s.clock++
		r = &role{lastServed: s.clock, shares: map[shareKey]*share{}}
		s.roles[name] = r
	}
	if r.shares[key] == nil {
		r.shares[key] = &share{slots: make(chan struct{}, size)}
	}
	r.shares[key].scripts++
	return r, r.shares[key].slots
}

// leave reverses enter, and forgets a share or role that has no scripts left.
func (s *scheduler) leave(name string, key shareKey) {
	s.mu.Lock()
	defer s.mu.Unlock()

	shares := s.roles[name].shares
	shares[key].scripts--
	if shares[key].scripts == 0 {
		delete(shares, key)
	}
	if len(shares) == 0 {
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
