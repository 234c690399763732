package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

// kind is the type of a frame. DESIGN.md describes the body of each.
type kind uint8

const (
	handshakeFrame kind = iota + 1
	rejectHandshakeFrame
	acceptFrame
	messageFrame
	requestFrame
	replyFrame
	rejectRequestFrame // the request was rejected before a handler saw it
	replyLostFrame     // the request was handled, but its reply could not be sent
	pingFrame
	largeMessageFrame // announces a message that comes in pieces
	pieceFrame        // carries the next piece
	renewFrame        // the dialing side should replace the connection
	lastKind          = renewFrame
)

const (
	// A header consists of the checksum, the length of the body, and a word with the kind and the ID.
	lengthOffset = 4 // the checksum covers everything from here on
	kindOffset   = 8
	headerSize   = 16
	idBits       = 56
	idMask       = 1<<idBits - 1

	// announcementSize is the body length of a largeMessageFrame: priority, kind and a 4-byte size.
	announcementSize = 6

	minBufferSize = 64 << 10 // a buffer shrinks to this size
	shrinkAfter   = 64       // a large buffer shrinks after this many uses in a row that need little of it
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// appendFrame appends a frame to dst: the checksum of the rest, the length of the body,
// kind and ID, and the body.
func appendFrame(dst []byte, k kind, id uint64, body []byte, shared ...Shared) []byte {
	start := len(dst)
	dst = append(dst, 0, 0, 0, 0)
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(body)+sharedBytes(shared)))
	dst = binary.LittleEndian.AppendUint64(dst, uint64(k)<<idBits|id)

	at := 0
	for _, s := range shared {
		dst = append(append(dst, body[at:s.Offset]...), s.Bytes...)
		at = s.Offset
	}
	dst = append(dst, body[at:]...)

	binary.LittleEndian.PutUint32(dst[start:], crc32.Checksum(dst[start+lengthOffset:], castagnoli))
	return dst
}

// frameReader reads frames from an untrusted stream. Its buffer grows with the bytes that
// arrive, not with the length that a header claims.
type frameReader struct {
	r          io.Reader
	maxBody    int // maximum length of a body
	buf        []byte
	start, end int // buf[start:end] is unread
	underused  int // consecutive reads that needed little of a large buffer

	largeMessages [priorityCount]assembly // each priority may have an incomplete large message
	shared        *SharedBuffer           // limits the memory of large messages; nil means no limit
	openLarge     int                     // number of incomplete large messages
}

// next returns the next frame. The body is valid until the next call, except for bodies
// above pieceBytes, which belong to the caller. For parts of an incomplete large message,
// next returns largeMessageFrame or pieceFrame without a body.
func (f *frameReader) next() (k kind, id uint64, body []byte, err error) {
	header, err := f.peek(headerSize)
	if err != nil {
		return 0, 0, nil, err
	}

	length := int(binary.LittleEndian.Uint32(header[lengthOffset:]))
	word := binary.LittleEndian.Uint64(header[kindOffset:])
	k = kind(word >> idBits)
	id = word & idMask
	if k == 0 || k > lastKind {
		return 0, 0, nil, fmt.Errorf("%w: frame of unknown kind %d", ErrProtocol, k)
	}
	if most := min(f.maxBody, pieceBytes); length > most {
		return 0, 0, nil, fmt.Errorf("%w: frame of %d bytes, the limit is %d", ErrProtocol, length, most)
	}

	if k == pieceFrame {
		f.start += headerSize
		return f.readPiece([headerSize]byte(header), length)
	}

	frame, err := f.peek(headerSize + length)
	if err != nil {
		return 0, 0, nil, unexpectedEOF(err)
	}
	if crc32.Checksum(frame[lengthOffset:], castagnoli) != binary.LittleEndian.Uint32(frame) {
		return 0, 0, nil, fmt.Errorf("%w: wrong checksum of a frame of %d bytes", ErrProtocol, length)
	}

	f.start += len(frame)
	if k == largeMessageFrame {
		return k, 0, nil, f.startLarge(id, frame[headerSize:])
	}
	return k, id, frame[headerSize:], nil
}

// take returns the next n bytes and skips them. The bytes are valid until the next call.
func (f *frameReader) take(n int) ([]byte, error) {
	b, err := f.peek(n)
	f.start += len(b)
	return b, err
}

// peek returns the next n bytes. It reads until they are available.
func (f *frameReader) peek(n int) ([]byte, error) {
	for f.end-f.start < n {
		f.makeRoom(n)
		read, err := f.r.Read(f.buf[f.end:])
		f.end += read
		if err != nil && f.end-f.start < n {
			if f.end > f.start {
				err = unexpectedEOF(err)
			}
			return nil, err
		}
	}
	return f.buf[f.start : f.start+n], nil
}

// makeRoom makes room for at least one more byte when n bytes are needed in total.
func (f *frameReader) makeRoom(n int) {
	held := f.end - f.start
	if len(f.buf) > minBufferSize && n <= minBufferSize && held <= minBufferSize/2 {
		f.underused++
	} else {
		f.underused = 0
	}

	lacksRoomAtEnd := f.start+n > len(f.buf) || f.end == len(f.buf)
	switch {
	case f.buf == nil, f.underused > shrinkAfter:
		f.resize(minBufferSize)
	case n > len(f.buf) && held == len(f.buf):
		f.resize(min(2*held, max(n, minBufferSize)))
	case f.start > 0 && (held == 0 || lacksRoomAtEnd):
		copy(f.buf, f.buf[f.start:f.end])
		f.start = 0
		f.end = held
	}
}

func (f *frameReader) resize(size int) {
	buf := make([]byte, size)
	f.end = copy(buf, f.buf[f.start:f.end])
	f.start = 0
	f.buf = buf
	f.underused = 0
}

// unexpectedEOF returns io.ErrUnexpectedEOF for io.EOF, and other errors unchanged.
func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// assembly is a large message that is being received. Each priority has at most one at a
// time.
type assembly struct {
	kind        kind
	id          uint64
	size        int // 0 while no message is being assembled
	body        []byte
	received    int   // the bytes that have arrived
	reserved    int   // the bytes of the shared buffer that body holds
	isDiscarded bool  // the shared buffer was full, so body contains only the latest pieces
	deadline    int64 // when the next piece is due; noDeadline until set
}

// missing returns the number of bytes that are still to arrive.
func (a *assembly) missing() int { return a.size - a.received }

// discardedRequest stands in for a request that the reader had no memory for. It never appears on the wire.
const discardedRequest = lastKind + 1

// makeRoomForPiece lets a body grow to its full size, or begins to discard the message. A reply is never discarded,
// because this side has asked for it.
func (f *frameReader) makeRoomForPiece(a *assembly) {
	if a.kind != replyFrame {
		if a.isDiscarded || !f.shared.tryReserve(a.size) {
			a.isDiscarded = true
			a.body = a.body[:0]
			return
		}
		a.reserved = a.size
	}
	a.body = append(make([]byte, 0, a.size), a.body...)
}

// releaseLarge frees the incomplete messages of a connection that has closed.
func (f *frameReader) releaseLarge() {
	for i := range f.largeMessages {
		f.shared.release(f.largeMessages[i].reserved)
		f.largeMessages[i] = assembly{}
	}
}

// startLarge handles the announcement of a large message.
func (f *frameReader) startLarge(id uint64, body []byte) error {
	if len(body) != announcementSize || body[0] >= byte(priorityCount) {
		return fmt.Errorf("%w: malformed announcement of a large message, %d bytes", ErrProtocol, len(body))
	}

	a := &f.largeMessages[body[0]]
	k := kind(body[1])
	size := int(binary.LittleEndian.Uint32(body[2:]))
	mayBeLarge := k == messageFrame || k == requestFrame || k == replyFrame
	switch {
	case a.size > 0:
		return fmt.Errorf("%w: a large message starts before the previous one has ended", ErrProtocol)
	case !mayBeLarge || size <= pieceBytes:
		return fmt.Errorf("%w: a message of kind %d and %d bytes must not come in pieces", ErrProtocol, k, size)
	case size > f.maxBody:
		return fmt.Errorf("%w: message of %d bytes, the limit is %d", ErrProtocol, size, f.maxBody)
	}

	*a = assembly{kind: k, id: id, size: size, body: make([]byte, 0, min(size, initialAllocation))}
	f.openLarge++
	return nil
}

// readPiece reads a piece of length bytes into its message. header is the header of the
// piece's frame. readPiece returns the message when it is complete, and pieceFrame
// otherwise.
func (f *frameReader) readPiece(header [headerSize]byte, length int) (k kind, id uint64, body []byte, err error) {
	stream := binary.LittleEndian.Uint64(header[kindOffset:]) & idMask
	if stream >= uint64(priorityCount) || length == 0 || length > f.largeMessages[stream].missing() {
		return 0, 0, nil, fmt.Errorf("%w: a piece of %d bytes does not belong to a message", ErrProtocol, length)
	}

	a := &f.largeMessages[stream]
	if len(a.body)+length > cap(a.body) {
		f.makeRoomForPiece(a)
	}

	// Take what is already buffered, and read the rest straight into the message to avoid a copy.
	room := a.body[len(a.body) : len(a.body)+length]
	n := copy(room, f.buf[f.start:f.end])
	f.start += n
	for n < length {
		read, err := f.r.Read(room[n:])
		n += read
		if err != nil && n < length {
			return 0, 0, nil, unexpectedEOF(err)
		}
	}

	sum := crc32.Update(crc32.Checksum(header[lengthOffset:], castagnoli), castagnoli, room)
	if sum != binary.LittleEndian.Uint32(header[:]) {
		return 0, 0, nil, fmt.Errorf("%w: wrong checksum of a piece of %d bytes", ErrProtocol, length)
	}

	a.deadline = noDeadline
	a.body = a.body[:len(a.body)+length]
	a.received += length
	if a.missing() > 0 {
		return pieceFrame, 0, nil, nil
	}

	whole := *a
	*a = assembly{}
	f.openLarge--
	f.shared.release(whole.reserved)

	switch {
	case !whole.isDiscarded:
		return whole.kind, whole.id, whole.body, nil
	case whole.kind == requestFrame:
		return discardedRequest, whole.id, nil, nil
	}
	return pieceFrame, 0, nil, nil
}

// deadline returns the earliest time by which a large message must continue, or noDeadline.
// Messages without a deadline are first given one of now plus timeout.
func (f *frameReader) deadline(now, timeout int64) (earliest int64) {
	for i := range f.largeMessages {
		a := &f.largeMessages[i]
		if a.size == 0 {
			continue
		}
		if a.deadline == noDeadline {
			a.deadline = now + timeout
		}
		if earliest == noDeadline || a.deadline < earliest {
			earliest = a.deadline
		}
	}
	return earliest
}

// extendDeadlines extends the deadlines of all large messages by the time in which this
// side did not read.
func (f *frameReader) extendDeadlines(by int64) {
	for i := range f.largeMessages {
		if f.largeMessages[i].deadline != noDeadline {
			f.largeMessages[i].deadline += by
		}
	}
}
