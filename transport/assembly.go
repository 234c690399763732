package transport

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// assembly is a large message that is being received. Each priority has at most one at a time.
//
// An announcement opens the assembly with a body of at most initialAllocation bytes, so that merely claiming a size
// costs little. When the pieces outgrow that body, it grows to the full size, which is reserved in the buffer that all
// connections share. If that buffer is full, the message is discarded, because waiting for memory would also delay the
// messages behind it. Either way, the last piece resets the assembly to its zero value.
type assembly struct {
	kind        kind
	id          uint64
	size        int // the announced length of the message; see isOpen
	body        []byte
	received    int   // the bytes that have arrived
	reserved    int   // the bytes of the shared buffer that body holds
	isDiscarded bool  // the shared buffer was full, so body contains only the latest pieces
	deadline    int64 // when the next piece is due; noDeadline until set
}

// isOpen reports whether a message has been announced and is not complete yet.
func (a *assembly) isOpen() bool { return a.size != 0 }

// missing returns the number of bytes that are still to arrive.
func (a *assembly) missing() int { return a.size - a.received }

// makeRoomForPiece handles a body that is too small for the next piece: it grows the body, or discards the message.
func (f *frameReader) makeRoomForPiece(a *assembly) {
	if a.kind == replyFrame { // a reply needs no reservation, because this side has asked for it
		a.growToFullSize()
		return
	}
	if a.isDiscarded || !f.shared.tryReserve(a.size) {
		a.discard()
		return
	}
	a.reserved = a.size
	a.growToFullSize()
}

func (a *assembly) growToFullSize() { a.body = append(make([]byte, 0, a.size), a.body...) }

// discard gives the message up. The remaining pieces must still be read, and overwrite the earlier ones. Each fits,
// because initialAllocation exceeds pieceBytes.
func (a *assembly) discard() {
	a.isDiscarded = true
	a.body = a.body[:0]
}

// releaseLarge frees the incomplete messages of a connection that has closed.
func (f *frameReader) releaseLarge() {
	for i := range f.largeMessages {
		f.shared.release(f.largeMessages[i].reserved)
		f.largeMessages[i] = assembly{}
	}
}

// startLarge handles the announcement of a large message: one byte each for priority and kind, and four for the size.
func (f *frameReader) startLarge(id uint64, body []byte) error {
	if len(body) != announcementSize || body[0] >= byte(priorityCount) {
		return fmt.Errorf("%w: malformed announcement of a large message, %d bytes", ErrProtocol, len(body))
	}

	a := &f.largeMessages[body[0]]
	k := kind(body[1])
	size := int(binary.LittleEndian.Uint32(body[2:]))
	mayBeLarge := k == messageFrame || k == requestFrame || k == replyFrame
	switch {
	case a.isOpen():
		return fmt.Errorf("%w: a large message starts before the previous one has ended", ErrProtocol)
	case !mayBeLarge || size <= pieceBytes:
		return fmt.Errorf("%w: a message of kind %d and %d bytes must not come in pieces", ErrProtocol, k, size)
	case size > f.maxBody:
		return fmt.Errorf("%w: message of %d bytes, the limit is %d", ErrProtocol, size, f.maxBody)
	}

	*a = assembly{kind: k, id: id, size: size, body: make([]byte, 0, min(size, initialAllocation))}
	f.openAssemblies++
	return nil
}

// readPiece reads a piece of length bytes into its message. header is the header of the
// piece's frame. readPiece returns the message when it is complete, and pieceFrame
// otherwise.
func (f *frameReader) readPiece(header [headerSize]byte, length int) (k kind, id uint64, body []byte, err error) {
	priority := binary.LittleEndian.Uint64(header[kindOffset:]) & idMask // a piece carries it in place of an ID
	if priority >= uint64(priorityCount) || length == 0 || length > f.largeMessages[priority].missing() {
		return 0, 0, nil, fmt.Errorf("%w: a piece of %d bytes does not belong to a message", ErrProtocol, length)
	}

	a := &f.largeMessages[priority]
	if len(a.body)+length > cap(a.body) {
		f.makeRoomForPiece(a)
	}

	room := a.body[len(a.body) : len(a.body)+length]
	if err := f.readFull(room); err != nil {
		return 0, 0, nil, err
	}

	sum := crc32.Update(crc32.Checksum(header[lengthOffset:], castagnoli), castagnoli, room)
	if sum != binary.LittleEndian.Uint32(header[:]) {
		return 0, 0, nil, fmt.Errorf("%w: wrong checksum of a piece of %d bytes", ErrProtocol, length)
	}

	a.deadline = noDeadline // armDeadlines sets a new one for the next piece
	a.body = a.body[:len(a.body)+length]
	a.received += length
	if a.missing() > 0 {
		return pieceFrame, 0, nil, nil
	}
	k, id, body = f.finishLarge(a)
	return k, id, body, nil
}

// readFull fills dst. It takes what is already buffered, and reads the rest straight into dst to avoid a copy.
func (f *frameReader) readFull(dst []byte) error {
	n := copy(dst, f.buf[f.start:f.end])
	f.start += n
	for n < len(dst) {
		read, err := f.r.Read(dst[n:])
		n += read
		if err != nil && n < len(dst) {
			return unexpectedEOF(err)
		}
	}
	return nil
}

// finishLarge frees the assembly of a message whose last piece has arrived, and returns the message.
func (f *frameReader) finishLarge(a *assembly) (k kind, id uint64, body []byte) {
	whole := *a
	*a = assembly{}
	f.openAssemblies--
	f.shared.release(whole.reserved)

	switch {
	case !whole.isDiscarded:
		return whole.kind, whole.id, whole.body
	case whole.kind == requestFrame:
		return discardedRequest, whole.id, nil
	default: // a discarded one-way message is lost, so return a kind that the caller ignores
		return pieceFrame, noID, nil
	}
}

// armDeadlines sets the deadline of each incomplete large message that has none to now plus timeout. It returns the
// earliest deadline, or noDeadline if no message is incomplete. All times are in nanoseconds.
func (f *frameReader) armDeadlines(now, timeout int64) (earliest int64) {
	for i := range f.largeMessages {
		a := &f.largeMessages[i]
		if !a.isOpen() {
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
