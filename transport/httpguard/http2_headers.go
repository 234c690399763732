package httpguard

import (
	"encoding/binary"
	"strings"

	"golang.org/x/net/http2/hpack"
)

// These constants of the wire format are from RFC 9113, sections 3.4, 4.1, 6.2 and 6.5.2.
const (
	http2Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

	frameHeaderSize   = 9
	frameKindOffset   = 3
	frameFlagsOffset  = 4
	frameHeaders      = 0x1
	frameContinuation = 0x9
	flagEndHeaders    = 0x4
	flagPadded        = 0x8
	flagPriority      = 0x20
	prioritySize      = 5
	headerTableSize   = 4096
)

// headerReader follows the frames of an HTTP/2 client, and reports the size of each request before net/http has built
// it. It has to decode the headers, because one compressed byte can stand for a field of 4 KiB.
type headerReader struct {
	onRequest func(headerBytes int) bool // returns false if the connection must be closed
	decoder   *hpack.Decoder

	preface string // the part of the preface that has not arrived yet
	frame   []byte // the current frame's header, followed by its payload if that contains header fields
	skip    int    // how many bytes remain to be skipped of a frame without header fields

	request headerCounts
}

// headerCounts describes the header that is being decoded.
type headerCounts struct {
	bytes     int  // the estimated memory of its fields
	trailers  int  // the number of trailer fields that it announces
	isRequest bool // the header contains a method, so it is not a trailer
}

func newHeaderReader(maxBytes int, onRequest func(headerBytes int) bool) *headerReader {
	r := &headerReader{onRequest: onRequest, preface: http2Preface}
	r.decoder = hpack.NewDecoder(headerTableSize, r.request.add)
	r.decoder.SetMaxStringLength(2 * maxBytes)
	return r
}

// read takes the next bytes of the connection, and returns false if the connection must be closed.
func (r *headerReader) read(b []byte) bool {
	// Without the preface, net/http would fall back to HTTP/1, on a connection that is accounted for as HTTP/2.
	prefaceSize := min(len(b), len(r.preface))
	if string(b[:prefaceSize]) != r.preface[:prefaceSize] {
		return false
	}
	r.preface = r.preface[prefaceSize:]
	b = b[prefaceSize:]

	for len(b) > 0 {
		if r.skip > 0 {
			skipped := min(len(b), r.skip)
			r.skip -= skipped
			b = b[skipped:]
			continue
		}

		// net/http ends the connection at the header of a frame that is too large, so the buffer stays small.
		size := min(len(b), r.missing())
		r.frame = append(r.frame, b[:size]...)
		b = b[size:]
		if len(r.frame) >= frameHeaderSize && !r.readFrame() {
			return false
		}
	}
	return true
}

// missing returns the number of bytes needed to complete the current frame's header or, after that, its payload.
func (r *headerReader) missing() int {
	size := frameHeaderSize
	if len(r.frame) >= frameHeaderSize {
		size += int(binary.BigEndian.Uint32(r.frame) >> 8) // the length occupies the first three bytes
	}
	return size - len(r.frame)
}

// readFrame skips the current frame, or decodes its fields once it is complete. It returns false if the connection must
// be closed.
func (r *headerReader) readFrame() bool {
	kind := r.frame[frameKindOffset]
	flags := r.frame[frameFlagsOffset]
	if kind != frameHeaders && kind != frameContinuation {
		r.skip = r.missing()
		r.frame = r.frame[:0]
		return true
	}
	if r.missing() > 0 {
		return true
	}

	fields, ok := fieldsOf(kind, flags, r.frame[frameHeaderSize:])
	r.frame = r.frame[:0]
	if !ok {
		return false
	}
	if _, err := r.decoder.Write(fields); err != nil {
		return false
	}
	if flags&flagEndHeaders == 0 {
		return true // a continuation frame follows
	}
	return r.endHeader()
}

// fieldsOf returns the payload of a frame without its padding and priority. ok is false if the payload is too short.
func fieldsOf(kind, flags byte, payload []byte) (fields []byte, ok bool) {
	start, end := 0, len(payload)
	if kind == frameHeaders && flags&flagPadded != 0 && end > 0 {
		// The first byte is the length of the padding at the end.
		start++
		end -= int(payload[0])
	}
	if kind == frameHeaders && flags&flagPriority != 0 {
		start += prioritySize
	}

	if start > end {
		return nil, false
	}
	return payload[start:end], true
}

// endHeader reports a complete request header to onRequest. It returns false if the connection must be closed.
func (r *headerReader) endHeader() bool {
	counts := r.request
	r.request = headerCounts{}

	if r.decoder.Close() != nil {
		return false
	}
	if !counts.isRequest {
		return true
	}
	// A single Trailer field can name many fields, and net/http builds a map of them.
	return r.onRequest(counts.bytes + fieldMemory*counts.trailers)
}

func (c *headerCounts) add(field hpack.HeaderField) {
	c.bytes += fieldMemory + len(field.Name) + len(field.Value)
	switch field.Name {
	case ":method":
		c.isRequest = true
	case "trailer":
		c.trailers += 1 + strings.Count(field.Value, ",")
	}
}
