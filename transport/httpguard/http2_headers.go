package httpguard

import (
	"encoding/binary"
	"strings"

	"golang.org/x/net/http2/hpack"
)

// These are from RFC 9113, sections 3.4, 4.1, 6.2 and 6.5.2.
const (
	http2Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

	frameHeaderSize   = 9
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
	onRequest func(headerBytes int) bool // false closes the connection
	decoder   *hpack.Decoder

	preface string // the part of the preface that has not arrived yet
	frame   []byte // the current frame's header, followed by its payload if that contains header fields
	skip    int    // the bytes that remain of any other frame

	request headerCounts
}

// headerCounts describe the header that is being decoded.
type headerCounts struct {
	bytes, trailers int
	isRequest       bool // the header contains a method, so it is not a trailer
}

func newHeaderReader(maxBytes int, onRequest func(headerBytes int) bool) *headerReader {
	c := &headerReader{onRequest: onRequest, preface: http2Preface}
	c.decoder = hpack.NewDecoder(headerTableSize, c.request.add)
	c.decoder.SetMaxStringLength(2 * maxBytes)
	return c
}

// read takes the next bytes of the connection, and returns false if the connection must be closed.
func (c *headerReader) read(b []byte) bool {
	// Without the preface, net/http would fall back to HTTP/1, and the client would escape the limits of http1Conn.
	size := min(len(b), len(c.preface))
	if string(b[:size]) != c.preface[:size] {
		return false
	}
	c.preface = c.preface[size:]

	for b = b[size:]; len(b) > 0; b = b[size:] {
		if c.skip > 0 {
			size = min(len(b), c.skip)
			c.skip -= size
			continue
		}

		// net/http ends the connection at the header of a frame that is too large, so the buffer stays small.
		size = min(len(b), c.missing())
		c.frame = append(c.frame, b[:size]...)
		if len(c.frame) >= frameHeaderSize && !c.readFrame() {
			return false
		}
	}
	return true
}

// missing returns the number of bytes needed to complete the current frame's header or, after that, its payload.
func (c *headerReader) missing() int {
	size := frameHeaderSize
	if len(c.frame) >= frameHeaderSize {
		size += int(binary.BigEndian.Uint32(c.frame) >> 8) // the length occupies the first three bytes
	}
	return size - len(c.frame)
}

// readFrame skips the current frame, or decodes its fields once it is complete.
func (c *headerReader) readFrame() bool {
	kind := c.frame[3]
	flags := c.frame[4]
	if kind != frameHeaders && kind != frameContinuation {
		c.skip = c.missing()
		c.frame = c.frame[:0]
		return true
	}
	if c.missing() > 0 {
		return true
	}

	fields, ok := fieldsOf(kind, flags, c.frame[frameHeaderSize:])
	c.frame = c.frame[:0]
	if !ok {
		return false
	}
	if _, err := c.decoder.Write(fields); err != nil {
		return false
	}
	return flags&flagEndHeaders == 0 || c.endHeader()
}

// fieldsOf returns the payload of a frame without its padding and priority.
func fieldsOf(kind, flags byte, payload []byte) (fields []byte, ok bool) {
	start, end := 0, len(payload)
	if kind == frameHeaders && flags&flagPadded != 0 && end > 0 {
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

func (c *headerReader) endHeader() bool {
	r := c.request
	c.request = headerCounts{}

	// A single Trailer field can name thousands of fields, and net/http builds a map of them.
	if c.decoder.Close() != nil || r.trailers > maxHeaderFields {
		return false
	}
	return !r.isRequest || c.onRequest(r.bytes+fieldMemory*r.trailers)
}

func (r *headerCounts) add(field hpack.HeaderField) {
	r.bytes += fieldMemory + len(field.Name) + len(field.Value)
	switch field.Name {
	case ":method":
		r.isRequest = true
	case "trailer":
		r.trailers += 1 + strings.Count(field.Value, ",")
	}
}
