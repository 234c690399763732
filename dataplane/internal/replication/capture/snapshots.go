package capture

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
)

const (
	// maxTransfers limits how many snapshots Run reads concurrently.
	maxTransfers = 8
	// maxTransfersPerNode is how many of them one node sends. A cold file is read faster if the page cache has room.
	maxTransfersPerNode = 4
	// With up to smallClusterBytes of data, no snapshot is large or stays open for long, so these two limits rise by
	// smallClusterFactor. A distant caller would otherwise spend most of its time on round trips.
	smallClusterBytes  = 16 << 20
	smallClusterFactor = 4
	// maxBytesInFlight limits the expected size of the requested pieces. A piece can be large because it ends with a
	// whole value, and the nodes on its way copy it several times.
	maxBytesInFlight = maxLargePieces * largestPiece
	largestPiece     = maxPieceBytes + transaction.MaxBytes
	// pieceSizeDecay controls how fast the expected size shrinks: by one part in this many for each smaller piece.
	pieceSizeDecay = 16
	// minTransferRate is the share of the rate, in bytes per second, that each snapshot gets if Run reads several.
	// While a snapshot is open, its file cannot reuse free space.
	minTransferRate = 4 << 20
	// burst is how long Run may save up unused rate. A piece is also limited to what the rate allows in this time.
	burst = 50 * time.Millisecond
	// releaseTimeout limits the call that ends an unwanted snapshot. The node ends it later in any case.
	releaseTimeout = time.Second
)

// snapshots is the part of a run that reads snapshots.
type snapshots struct {
	waiting        []*partitionCopy // the partitions that need a snapshot
	transfers      []*transfer      // the snapshots being read, least recently served first
	throttledUntil time.Time        // when the rate limit allows the next request
	pieceBytes     int              // a decaying maximum of the recent piece sizes; zero before the first piece
}

// transfer is a snapshot that is being read.
type transfer struct {
	copy     *partitionCopy
	source   *source
	session  uint64
	pieces   uint64 // the number of pieces received
	chunks   partitionfile.SnapshotDecoder
	inFlight bool
	retryAt  time.Time
	// failingSince is like partitionCopy.failingSince, but a successful request for entries does not clear it.
	// Otherwise the run would never end behind a proxy that passes entries and rejects pieces.
	failingSince time.Time
}

// beginTransfers takes partitions from the head of the queue, for as long as the limits allow another snapshot.
func (r *run) beginTransfers(now time.Time) {
	limit := r.Scale(maxTransfers)
	if r.Rate > 0 {
		allowedByRate := int(max(1, r.Rate/minTransferRate))
		limit = min(limit, allowedByRate)
	}
	limitPerNode := maxTransfersPerNode
	if r.DataBytes > 0 && r.DataBytes <= smallClusterBytes {
		limit *= smallClusterFactor
		limitPerNode *= smallClusterFactor
	}

	for len(r.transfers) < limit && len(r.waiting) > 0 {
		c := r.waiting[0]
		if now.Before(c.retryAt) {
			return
		}
		r.chooseSource(c) // its node may have failed meanwhile
		if r.countTransfers(c.source) >= limitPerNode {
			return
		}

		r.waiting = r.waiting[1:]
		r.transfers = append(r.transfers, &transfer{copy: c, source: c.source, session: rand.Uint64()})
	}
}

// requestPieces begins snapshots, and asks for their next pieces as far as the rate allows.
func (r *run) requestPieces() {
	now := time.Now()
	r.beginTransfers(now)

	maxBytes := maxPieceBytes
	if r.Rate > 0 {
		maxBytes = int(min(maxPieceBytes, float64(r.Rate)*burst.Seconds()))
	}

	for _, t := range r.transfers {
		mustWait := now.Before(t.retryAt) || now.Before(r.throttledUntil)
		if t.inFlight || mustWait || !r.hasRoomForPiece() {
			continue
		}

		t.inFlight = true
		q := &request{
			kind:      kindPiece,
			to:        t.source.node,
			session:   t.session,
			partition: t.copy.id,
			index:     t.pieces,
			maxBytes:  maxBytes,
		}
		r.askAsync(q, func(response *reply, err error) { r.takePiece(t, response, err) })
	}
}

// hasRoomForPiece reports whether one more piece may be in flight.
func (s *snapshots) hasRoomForPiece() bool {
	inFlight := 0
	for _, t := range s.transfers {
		if t.inFlight {
			inFlight++
		}
	}
	if inFlight == 0 {
		return true
	}

	expectedBytes := s.pieceBytes
	if expectedBytes == 0 { // no piece has arrived yet
		expectedBytes = largestPiece
	}
	return (inFlight+1)*expectedBytes <= maxBytesInFlight
}

func (s *snapshots) countTransfers(from *source) (count int) {
	for _, t := range s.transfers {
		if t.source == from {
			count++
		}
	}
	return count
}

// takePiece handles the reply to a request for a piece.
func (r *run) takePiece(t *transfer, response *reply, err error) {
	index := slices.Index(r.transfers, t)
	if index < 0 {
		return // the partition's copy has begun again
	}

	t.inFlight = false
	if err != nil {
		r.failPiece(t, err)
		return
	}
	if err := t.decode(response.data); err != nil {
		r.failPiece(t, err)
		return
	}

	r.charge(len(response.data))
	r.pieceBytes = max(len(response.data), r.pieceBytes-r.pieceBytes/pieceSizeDecay)

	c := t.copy
	isFirst := t.pieces == 0
	r.emit(Piece{Partition: c.id, IsFirst: isFirst, Data: response.data})
	if isFirst { // the snapshot's position is known now, so the entries after it can be requested
		_, c.at.Lineage, c.at.Position, c.at.Hash = t.chunks.State()
	}
	t.pieces++
	c.failingSince = time.Time{}
	t.failingSince = time.Time{}

	// An unfinished transfer moves to the end of the list, so that the others are served first.
	r.transfers = slices.Delete(r.transfers, index, index+1)
	if t.chunks.IsComplete() {
		c.stage = copied
	} else {
		c.stage = copying
		r.transfers = append(r.transfers, t)
	}
}

// failPiece restarts the copy if the node has failed. After any other error, the same piece is requested again.
func (r *run) failPiece(t *transfer, err error) {
	c := t.copy
	c.failingSince = cmp.Or(c.failingSince, time.Now())
	t.failingSince = cmp.Or(t.failingSince, time.Now())
	r.stopIfFailingTooLong(c, c.failingSince, t.source, err)
	r.stopIfFailingTooLong(c, t.failingSince, t.source, err)
	t.retryAt = time.Now().Add(retryPause)

	if isNodeError(err) {
		t.source.failedAt = time.Now()
		r.restart(c, fmt.Errorf("snapshot of node %q: %w", t.source.node, err))
	}
}

// decode passes a piece to the transfer's decoder, which verifies it. A bad piece counts as a failure of the node.
func (t *transfer) decode(piece []byte) error {
	if err := decodeChunks(&t.chunks, piece); err != nil {
		return nodeError(err.Error())
	}
	if id, _, _, _ := t.chunks.State(); id != t.copy.id {
		return nodeError("the snapshot belongs to " + id.String())
	}
	return nil
}

// charge enforces the rate limit by delaying the next requests. It works after the fact, because the size of a piece is
// unknown until the piece arrives.
func (r *run) charge(bytes int) {
	if r.Rate <= 0 {
		return
	}
	if earliest := time.Now().Add(-burst); r.throttledUntil.Before(earliest) {
		r.throttledUntil = earliest
	}
	delay := time.Duration(float64(bytes) / float64(r.Rate) * float64(time.Second))
	r.throttledUntil = r.throttledUntil.Add(delay)
}

// release ends a snapshot on its node, even if the run's context is done.
func (r *run) release(t *transfer) {
	r.calls.Go(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.ctx), releaseTimeout)
		defer cancel()
		_, _ = r.ask(ctx, &request{kind: kindRelease, to: t.source.node, session: t.session}) // see releaseTimeout
	})
}

// endTransfers releases all snapshots that are still open.
func (r *run) endTransfers() {
	for _, t := range r.transfers {
		r.release(t)
	}
}
