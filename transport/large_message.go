package transport

import (
	"encoding/binary"
	"hash/crc32"
	"net"
)

// pieceBytes is the maximum length of a frame's body. A longer message is sent in pieces of
// this size, so that messages of other priorities do not wait for the whole message.
const pieceBytes = 256 << 10

// OwnedBodySize is the length above which a received body belongs to the handler: the handler may
// keep the slice without copying it.
const OwnedBodySize = pieceBytes

// initialAllocation is the initial size of a large message's receive buffer. The buffer grows to the full
// length only when this much has arrived, so a peer that only claims a large message costs
// little.
const initialAllocation = 1 << 20

// Shared is a part of a message that is not copied when the message is queued. The caller
// must never modify the bytes again.
type Shared struct {
	Offset int // the bytes are inserted before this position in the body
	Bytes  []byte
}

func sharedBytes(shared []Shared) (n int) {
	for i := range shared {
		n += len(shared[i].Bytes)
	}
	return n
}

// largeMessage is a queued message that is sent in pieces.
type largeMessage struct {
	kind      kind
	id        uint64
	size      int
	remaining int      // bytes not taken yet, including the header before the first piece
	parts     [][]byte // the remaining bytes of the message
}

// isAnnounced reports whether the writer has taken the announcement, which counts as the header in remaining.
func (l *largeMessage) isAnnounced() bool { return l.remaining <= l.size }

// newLargeMessage copies the body but not the shared parts.
func newLargeMessage(k kind, id uint64, body []byte, shared []Shared) *largeMessage {
	l := &largeMessage{
		kind:  k,
		id:    id,
		size:  len(body) + sharedBytes(shared),
		parts: make([][]byte, 0, 2*len(shared)+1),
	}
	l.remaining = headerSize + l.size

	body = append([]byte(nil), body...)
	at := 0
	for _, s := range shared {
		l.parts = append(l.parts, body[at:s.Offset], s.Bytes)
		at = s.Offset
	}
	l.parts = append(l.parts, body[at:])
	return l
}

// announcement returns the frame that precedes the pieces. It contains their priority and the
// kind and length of the message.
func (l *largeMessage) announcement(priority Priority) []byte {
	body := binary.LittleEndian.AppendUint32([]byte{byte(priority), byte(l.kind)}, uint32(l.size))
	return appendFrame(nil, largeMessageFrame, l.id, body)
}

// piece is a frame without its checksum. The writer computes the checksum without holding
// the connection's lock.
type piece struct {
	header []byte
	body   [][]byte
}

// nextPiece takes the next limit bytes, or the rest of the message.
func (l *largeMessage) nextPiece(priority Priority, limit int) (p piece, size int) {
	for size < limit && len(l.parts) > 0 {
		part := l.parts[0]
		if room := limit - size; len(part) > room {
			l.parts[0] = part[room:]
			part = part[:room]
		} else {
			l.parts = l.parts[1:]
		}
		if len(part) > 0 {
			p.body = append(p.body, part)
			size += len(part)
		}
	}

	l.remaining -= size
	p.header = make([]byte, headerSize)
	binary.LittleEndian.PutUint32(p.header[lengthOffset:], uint32(size))
	binary.LittleEndian.PutUint64(p.header[kindOffset:], uint64(pieceFrame)<<idBits|uint64(priority))
	return p, size
}

// addChecksum sets the checksum in the header.
func (p *piece) addChecksum() {
	sum := crc32.Checksum(p.header[lengthOffset:], castagnoli)
	for _, b := range p.body {
		sum = crc32.Update(sum, castagnoli, b)
	}
	binary.LittleEndian.PutUint32(p.header, sum)
}

// takePieces appends the next pieces of a large message to batch, until the batch reaches limit
// bytes.
func (q *queue) takePieces(priority Priority, l *largeMessage, batch net.Buffers, limit int) net.Buffers {
	for l.remaining > 0 {
		exceedsLimit := q.writingBytes+min(l.remaining, pieceBytes) > limit
		if exceedsLimit && q.writingBytes != 0 { // an empty batch always takes one piece
			break
		}

		if !l.isAnnounced() {
			batch = append(batch, l.announcement(priority))
			l.remaining -= headerSize
			q.writingBytes += headerSize
		}

		p, size := l.nextPiece(priority, pieceBytes)
		q.pieces = append(q.pieces, p)
		batch = append(batch, p.header)
		batch = append(batch, p.body...)
		q.writingBytes += size
	}
	return batch
}
