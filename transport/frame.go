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

// discardedRequest stands in for a request that the reader had no memory for. It never appears on the wire.
const discardedRequest = lastKind + 1

const (
	// A header consists of the checksum, the length of the body, and a word with the kind and the ID.
	lengthOffset = 4 // the checksum covers everything from here on
	kindOffset   = 8
	headerSize   = 16
	idBits       = 56
	idMask       = 1<<idBits - 1
	noID         = 0 // the ID of a frame that belongs to no call

	// announcementSize is the body length of a largeMessageFrame: priority, kind and a 4-byte size.
	announcementSize = 6

	minBufferSize = 64 << 10 // a buffer shrinks to this size
	shrinkAfter   = 64       // a large buffer shrinks after this many uses in a row that need little of it
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// appendFrame appends a frame to dst: the checksum of the rest, the length of the body,
// kind and ID, and the body. The shared parts are copied into the body at their offsets.
func appendFrame(dst []byte, k kind, id uint64, body []byte, shared ...Shared) []byte {
	start := len(dst)
	dst = append(dst, 0, 0, 0, 0) // room for the checksum
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(body)+sharedBytes(shared)))
	dst = binary.LittleEndian.AppendUint64(dst, uint64(k)<<idBits|id)

	at := 0
	for _, s := range shared {
		dst = append(dst, body[at:s.Offset]...)
		dst = append(dst, s.Bytes...)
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
	smallReads int // consecutive reads that needed little of a large buffer

	largeMessages  [priorityCount]assembly // each priority may have an incomplete large message
	shared         *SharedBuffer           // limits the memory of large messages; nil means no limit
	openAssemblies int                     // number of incomplete large messages
}

// next returns the next frame. The body is valid until the next call, except for bodies
// above pieceBytes, which belong to the caller. For parts of an incomplete large message,
// next returns largeMessageFrame or pieceFrame without a body.
func (f *frameReader) next() (k kind, id uint64, body []byte, err error) {
	header, err := f.peek(headerSize)
	if err != nil {
		return 0, 0, nil, err
	}

	declared := binary.LittleEndian.Uint32(header[lengthOffset:])
	word := binary.LittleEndian.Uint64(header[kindOffset:])
	k = kind(word >> idBits)
	id = word & idMask
	if k < handshakeFrame || k > lastKind {
		return 0, 0, nil, fmt.Errorf("%w: frame of unknown kind %d", ErrProtocol, k)
	}
	if limit := min(f.maxBody, pieceBytes); int64(declared) > int64(limit) {
		return 0, 0, nil, fmt.Errorf("%w: frame of %d bytes, the limit is %d", ErrProtocol, declared, limit)
	}
	length := int(declared) // before the check, the result could be negative on a 32-bit system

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
		return k, noID, nil, f.startLarge(id, frame[headerSize:])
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
			if f.end > f.start { // the stream may end only between frames
				err = unexpectedEOF(err)
			}
			return nil, err
		}
	}
	return f.buf[f.start : f.start+n], nil
}

// makeRoom makes room for at least one more byte when n bytes are needed in total. It also shrinks a buffer that has
// been oversized for more than shrinkAfter calls in a row, so that one large frame does not occupy memory forever.
func (f *frameReader) makeRoom(n int) {
	held := f.end - f.start
	isOversized := len(f.buf) > minBufferSize && n <= minBufferSize && held <= minBufferSize/2
	if isOversized {
		f.smallReads++
	} else {
		f.smallReads = 0
	}

	lacksRoomAtEnd := f.start+n > len(f.buf) || f.end == len(f.buf)
	switch {
	case f.buf == nil || f.smallReads > shrinkAfter:
		f.resize(minBufferSize)
	case n > len(f.buf) && held == len(f.buf): // grow only once the peer has filled the buffer
		f.resize(min(2*held, max(n, minBufferSize)))
	case f.start > 0 && (held == 0 || lacksRoomAtEnd): // reuse the space of the bytes that were consumed
		copy(f.buf, f.buf[f.start:f.end])
		f.start = 0
		f.end = held
	}
}

// resize moves the unread bytes to the start of a new buffer, which must be large enough for them.
func (f *frameReader) resize(size int) {
	buf := make([]byte, size)
	f.end = copy(buf, f.buf[f.start:f.end])
	f.start = 0
	f.buf = buf
	f.smallReads = 0
}

// unexpectedEOF returns io.ErrUnexpectedEOF for io.EOF, and other errors unchanged.
func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
