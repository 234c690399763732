package capture

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
)

// Snapshot is a snapshot of a replica, as package storage provides it. Its methods are safe for concurrent use.
type Snapshot interface {
	// Next returns the next chunk.
	Next() ([]byte, error)
	// IsComplete reports whether Next has returned the last chunk.
	IsComplete() bool
	Close() error
}

const (
	// maxPieceBytes is the size at which a piece counts as full.
	maxPieceBytes = 1 << 20
	// maxPieceTime limits how long a node spends filling a piece. A chunk of a cold file may take a second to read, and
	// the request must not time out.
	maxPieceTime = 2 * time.Second
	// maxSessions limits the snapshots that a node has open for backups.
	maxSessions = 4 * maxTransfers
	// maxLargePieces is how many pieces of more than twice maxPieceBytes a node keeps for retries.
	maxLargePieces = 2
	// sessionTimeout is how long a node keeps a snapshot without a request that names it. The caller may be
	// waiting for the upload of an object.
	sessionTimeout = 2 * time.Minute
)

var errNoSession = errors.New("the snapshot has ended, or the node has restarted")

// sessions tracks the open snapshots of a node. It is safe for concurrent use.
type sessions struct {
	mu    sync.Mutex
	open  map[uint64]*session
	large []*session // the sessions whose last piece is large, oldest first
}

// session is a snapshot that a caller reads piece by piece.
type session struct {
	snapshot Snapshot
	idle     *time.Timer // the timer that ends an idle session

	mu    sync.Mutex // mu is held while a piece is read, because a caller may retry its request meanwhile
	count uint64     // the number of pieces read so far
	err   error      // why the snapshot cannot be read

	last atomic.Pointer[[]byte] // the last piece, whose reply may get lost; nil if it was dropped
}

// piece returns a piece of a snapshot: the next one, or the last one again. The first request begins the snapshot.
// The last piece ends it, so a caller that misses this reply begins again.
func (s *sessions) piece(n Node, q *request) ([]byte, error) {
	sess := s.get(q.session)
	if sess == nil && q.index == 0 {
		snapshot, err := n.Snapshot(q.partition)
		if err != nil {
			return nil, err
		}
		if sess, err = s.add(q.session, snapshot); err != nil {
			return nil, errors.Join(err, snapshot.Close())
		}
	}
	if sess == nil {
		return nil, errNoSession
	}

	piece, isLast, err := sess.read(q.index, min(q.maxBytes, maxPieceBytes))
	if err != nil {
		s.end(q.session)
		return nil, err
	}

	if isLast {
		s.end(q.session)
	} else {
		s.limitLargePieces(sess, len(piece))
	}
	return piece, nil
}

// limitLargePieces notes the size of a session's last piece, and drops the oldest large piece if there are too many.
// If the reply with that piece was lost, the caller copies the partition again.
func (s *sessions) limitLargePieces(sess *session, size int) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.large = slices.DeleteFunc(s.large, func(other *session) bool { return other == sess })
	if size > 2*maxPieceBytes {
		s.large = append(s.large, sess)
	}
	if len(s.large) > maxLargePieces {
		s.large[0].last.Store(nil)
		s.large = slices.Delete(s.large, 0, 1)
	}
}

func (s *session) read(index uint64, maxBytes int) (piece []byte, isLast bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.err != nil {
		return nil, false, s.err
	}
	if last := s.last.Load(); last != nil && index+1 == s.count {
		return *last, s.snapshot.IsComplete(), nil
	}
	if index != s.count {
		return nil, false, fmt.Errorf("the request is for piece %d of the snapshot, and the next one is %d",
			index, s.count)
	}

	s.last.Store(nil)
	began := time.Now()
	for isFull := false; !isFull && !isLast; {
		var chunk []byte
		if chunk, s.err = s.snapshot.Next(); s.err != nil {
			return nil, false, s.err
		}
		piece = codec.AppendString(piece, chunk)
		isFull = len(piece) >= maxBytes || time.Since(began) >= maxPieceTime
		isLast = s.snapshot.IsComplete()
	}
	s.count++
	s.last.Store(new(piece))
	return piece, isLast, nil
}

// get returns a session and restarts its timeout. It returns nil for an unknown ID.
func (s *sessions) get(id uint64) *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	sess := s.open[id]
	if sess != nil {
		sess.idle.Reset(sessionTimeout)
	}
	return sess
}

// keep restarts the timeouts of sessions.
func (s *sessions) keep(ids []uint64) {
	for _, id := range ids {
		s.get(id)
	}
}

func (s *sessions) add(id uint64, snapshot Snapshot) (*session, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case s.open[id] != nil:
		return nil, errors.New("another request has already started this snapshot")
	case len(s.open) >= maxSessions:
		return nil, fmt.Errorf("the node already has %d snapshots open for backups", maxSessions)
	}
	s.open[id] = &session{snapshot: snapshot, idle: time.AfterFunc(sessionTimeout, func() { s.end(id) })}
	return s.open[id], nil
}

func (s *sessions) end(id uint64) {
	s.mu.Lock()
	sess := s.open[id]
	delete(s.open, id)
	s.mu.Unlock()
	if sess != nil {
		sess.close()
	}
}

func (s *sessions) close() {
	s.mu.Lock()
	all := s.open
	s.open = nil
	s.mu.Unlock()
	for _, sess := range all {
		sess.close()
	}
}

func (s *session) close() {
	s.idle.Stop()
	s.last.Store(nil)
	_ = s.snapshot.Close() // the snapshot was only read, so an error loses nothing
}
