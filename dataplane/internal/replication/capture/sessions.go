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
	// IsComplete reports whether Next has returned the final chunk.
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
	// largePieceBytes is the size above which a piece counts as large.
	largePieceBytes = 2 * maxPieceBytes
	// maxLargePieces is how many large pieces a node keeps for retries.
	maxLargePieces = 2
	// sessionTimeout is how long a node keeps a snapshot without a request that names it. The caller may be
	// waiting for the upload of an object.
	sessionTimeout = 2 * time.Minute
)

var errNoSession = errors.New("the snapshot has ended, or the node has restarted")

// sessionTable tracks the open snapshots of a node. It is safe for concurrent use.
type sessionTable struct {
	mu    sync.Mutex
	open  map[uint64]*session
	large []*session // the sessions whose cached piece is large, oldest first
}

// piece returns the next piece of a snapshot or, for a retry, the previous one again. The final piece ends the
// session, so a caller that misses that reply must start over.
func (t *sessionTable) piece(n Node, q *request) ([]byte, error) {
	s, err := t.findOrBegin(n, q)
	if err != nil {
		return nil, err
	}

	piece, isFinal, err := s.read(q.index, min(q.maxBytes, maxPieceBytes))
	if err != nil {
		t.end(q.session)
		return nil, err
	}

	if isFinal {
		t.end(q.session)
	} else {
		t.limitLargePieces(s, len(piece))
	}
	return piece, nil
}

// findOrBegin returns the session of a request. The request for the first piece begins it.
func (t *sessionTable) findOrBegin(n Node, q *request) (*session, error) {
	if s := t.touch(q.session); s != nil {
		return s, nil
	}
	if q.index != 0 {
		return nil, errNoSession
	}

	snapshot, err := n.Snapshot(q.partition)
	if err != nil {
		return nil, err
	}
	s, err := t.add(q.session, snapshot)
	if err != nil {
		return nil, errors.Join(err, snapshot.Close())
	}
	return s, nil
}

// limitLargePieces notes the size of a session's cached piece, and drops the oldest large piece if there are too many.
// If the reply with that piece was lost, the caller copies the partition again.
func (t *sessionTable) limitLargePieces(s *session, size int) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.large = slices.DeleteFunc(t.large, func(other *session) bool { return other == s })
	if size > largePieceBytes {
		t.large = append(t.large, s)
	}
	if len(t.large) > maxLargePieces {
		t.large[0].cached.Store(nil)
		t.large = slices.Delete(t.large, 0, 1)
	}
}

// touch restarts the timeout of a session, and returns the session. It returns nil for an unknown ID.
func (t *sessionTable) touch(id uint64) *session {
	t.mu.Lock()
	defer t.mu.Unlock()

	s := t.open[id]
	if s != nil {
		s.idle.Reset(sessionTimeout)
	}
	return s
}

// keepAlive restarts the timeouts of sessions.
func (t *sessionTable) keepAlive(ids []uint64) {
	for _, id := range ids {
		t.touch(id)
	}
}

// add opens a session, which takes ownership of the snapshot. After an error, the caller must close the snapshot.
func (t *sessionTable) add(id uint64, snapshot Snapshot) (*session, error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	switch {
	case t.open[id] != nil:
		return nil, errors.New("another request has already started this snapshot")
	case len(t.open) >= maxSessions:
		return nil, fmt.Errorf("the node already has %d snapshots open for backups", maxSessions)
	}

	s := &session{
		snapshot: snapshot,
		idle:     time.AfterFunc(sessionTimeout, func() { t.end(id) }),
	}
	t.open[id] = s
	return s, nil
}

// end closes a session, if it is still open.
func (t *sessionTable) end(id uint64) {
	t.mu.Lock()
	s := t.open[id]
	delete(t.open, id)
	t.mu.Unlock()

	if s != nil {
		s.close()
	}
}

// close ends all sessions. None may begin afterwards.
func (t *sessionTable) close() {
	t.mu.Lock()
	all := t.open
	t.open = nil
	t.mu.Unlock()

	for _, s := range all {
		s.close()
	}
}

// session is a snapshot that a caller reads in pieces, each of which consists of one or more chunks.
type session struct {
	snapshot Snapshot
	idle     *time.Timer // the timer that ends an idle session

	mu        sync.Mutex // mu is held while a piece is read, because a caller may retry its request meanwhile
	nextIndex uint64     // the index of the next piece
	err       error      // why the snapshot cannot be read

	// cached is the most recent piece, in case its reply gets lost. It is atomic so that the table can drop it
	// without waiting for a read.
	cached atomic.Pointer[[]byte]
}

// read returns the piece with an index, which must be the next piece or the cached one.
func (s *session) read(index uint64, maxBytes int) (piece []byte, isFinal bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.err != nil {
		return nil, false, s.err
	}
	if cached := s.cached.Load(); cached != nil && index+1 == s.nextIndex {
		return *cached, s.snapshot.IsComplete(), nil
	}
	if index != s.nextIndex {
		return nil, false, fmt.Errorf("the request is for piece %d of the snapshot, and the next one is %d",
			index, s.nextIndex)
	}

	s.cached.Store(nil) // a request for the next piece proves that the caller has received the cached one
	piece, isFinal, err = s.fillPiece(maxBytes)
	if err != nil {
		s.err = err
		return nil, false, err
	}
	s.nextIndex++
	s.cached.Store(new(piece))
	return piece, isFinal, nil
}

// fillPiece reads chunks until the snapshot ends, the piece reaches maxBytes, or maxPieceTime has passed.
func (s *session) fillPiece(maxBytes int) (piece []byte, isFinal bool, _ error) {
	began := time.Now()
	for {
		chunk, err := s.snapshot.Next()
		if err != nil {
			return nil, false, err
		}
		piece = codec.AppendString(piece, chunk)

		if s.snapshot.IsComplete() {
			return piece, true, nil
		}
		if len(piece) >= maxBytes || time.Since(began) >= maxPieceTime {
			return piece, false, nil
		}
	}
}

func (s *session) close() {
	s.idle.Stop()
	s.cached.Store(nil)
	_ = s.snapshot.Close() // the snapshot was only read, so an error loses nothing
}
