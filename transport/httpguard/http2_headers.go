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

// maxHTTP2Fields is above maxHeaderFields, because browsers send each cookie as a field of its own.
const maxHTTP2Fields = 4 * maxHeaderFields

// headerChecker follows the frames of an HTTP/2 client, and finds the requests that would take memory outside any
// limit. net/http responds to a malformed or oversized header without calling the server's handler, and keeps the
// request until the client reads that response. So a connection may have only one such request.
type headerChecker struct {
	maxBytes int // the limit of a header
	decoder  *hpack.Decoder

	preface string // the part of the preface that has not arrived yet
	frame   []byte // the header of the current frame, and the payload too if it has header fields
	skip    int    // the bytes that remain of any other frame

	request   headerCounts
	malformed int // the number of such requests so far
}

// headerCounts describe the header that is being decoded.
type headerCounts struct {
	fields, bytes, trailers int
	hasTE, isMalformed      bool
}

func newHeaderChecker(maxBytes int) *headerChecker {
	c := &headerChecker{maxBytes: maxBytes, preface: http2Preface}
	c.decoder = hpack.NewDecoder(headerTableSize, c.request.add)
	c.decoder.SetMaxStringLength(2 * maxBytes)
	return c
}

// check takes the next bytes of the connection, and returns false if the connection must be closed.
func (c *headerChecker) check(b []byte) bool {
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
		if len(c.frame) >= frameHeaderSize && !c.checkFrame() {
			return false
		}
	}
	return true
}

// missing returns how many bytes the current frame still lacks, or its header while that is incomplete.
func (c *headerChecker) missing() int {
	size := frameHeaderSize
	if len(c.frame) >= frameHeaderSize {
		size += int(binary.BigEndian.Uint32(c.frame) >> 8)
	}
	return size - len(c.frame)
}

// checkFrame skips the current frame, or checks its fields once it is complete.
func (c *headerChecker) checkFrame() bool {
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
	if _, err := c.decoder.Write(fields); err != nil || !ok {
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

func (c *headerChecker) endHeader() bool {
	r := c.request
	c.request = headerCounts{}
	if r.isMalformed || r.fields > maxHTTP2Fields || r.bytes > c.maxBytes {
		c.malformed++
	}

	// A single Trailer field can name thousands of fields, and net/http builds a map of them.
	return c.decoder.Close() == nil && c.malformed <= 1 && r.trailers <= maxHeaderFields
}

// add counts a field. RFC 9113, section 8.2.2, lists the fields that make a request malformed.
func (r *headerCounts) add(field hpack.HeaderField) {
	r.fields++
	r.bytes += int(field.Size())
	switch field.Name {
	case "connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade":
		r.isMalformed = true
	case "te":
		r.isMalformed = r.isMalformed || r.hasTE || field.Value != "trailers"
		r.hasTE = true
	case "trailer":
		r.trailers += 1 + strings.Count(field.Value, ",")
	}
}
