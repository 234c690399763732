package httpguard

import (
	"bytes"
	"crypto/tls"
	"io"
	"net"
	"time"

	"github.com/holdfast-io/holdfast/transport"
)

const (
	// maxHeaderFields limits the fields of a request header, as Apache and Envoy do by default. Go 1.26 limits only
	// the bytes, but a field of 5 bytes takes more than 100 in the map that net/http builds.
	maxHeaderFields = 100
	// maxHeaderLines adds the request line and Host, which is not in that map.
	maxHeaderLines = maxHeaderFields + 2
	// readAhead is the size of net/http's read buffer, in bytes. Larger reads go straight to a request's body.
	readAhead = 4 << 10
	// notInHeader is httpState.headerLines while a handler runs.
	notInHeader = -1

	tooManyFields = "431 Request Header Fields Too Large: send at most 100 fields"
)

// http1Conn ends a request whose header has too many lines, before net/http has stored them all. It does not parse
// HTTP: if net/http asks for more bytes before it calls the handler, all lines so far belong to the header.
type http1Conn struct {
	net.Conn
	*httpState
	withheld []byte // these bytes have arrived, but net/http has not read them yet
}

// Read implements net.Conn.
func (c *http1Conn) Read(b []byte) (n int, err error) {
	// net/http reads a single byte to notice a disconnect, which may happen just before it calls the handler.
	isHeader := c.headerLines.Load() != notInHeader && len(b) > 1
	if isHeader && c.headerLines.Load() > maxHeaderLines {
		return 0, c.rejectHeader()
	}

	fromWithheld := len(c.withheld) > 0
	if fromWithheld {
		n = copy(b, c.withheld)
	} else {
		n, err = c.Conn.Read(b)
	}

	// Deliver just enough lines to exceed the limit, and withhold the rest. A buffered read during a request may
	// contain the next header, so it is limited too.
	delivered := n
	if isHeader || len(b) <= readAhead {
		var lines int
		delivered, lines = firstLines(b[:n], maxHeaderLines+1)
		if isHeader {
			c.headerLines.Add(int32(lines))
		}
	}

	switch {
	case fromWithheld:
		c.withheld = c.withheld[delivered:]
	case delivered < n:
		c.withheld = bytes.Clone(b[delivered:n])
		err = nil // the connection returns its error again after these bytes
	}
	return delivered, err
}

// firstLines returns the length of the first limit lines of text, and the number of newlines in them.
func firstLines(text []byte, limit int) (size, lines int) {
	lines = bytes.Count(text, []byte{'\n'})
	if lines <= limit {
		return len(text), lines
	}
	for range limit {
		size += bytes.IndexByte(text[size:], '\n') + 1
	}
	return size, limit
}

// rejectHeader sends the same response that net/http sends for an oversized header, and closes the connection.
func (c *http1Conn) rejectHeader() error {
	// Errors are ignored, because the connection is closed in any case.
	_ = c.SetDeadline(time.Now().Add(time.Second))
	_, _ = io.WriteString(c.Conn, "HTTP/1.1 431 Request Header Fields Too Large\r\n"+
		"Content-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n"+tooManyFields)
	transport.DrainConn(c.Conn)
	_ = c.Close()
	return errNoResponse
}

// CloseWrite closes the sending side, which net/http does to finish a response before it has read the whole request.
func (c *http1Conn) CloseWrite() error { return closeWrite(c.Conn) }

// secureHTTP1Conn is an http1Conn with TLS.
type secureHTTP1Conn struct{ *http1Conn }

// ConnectionState tells net/http that the connection is encrypted, so that it accepts no HTTP/2 on it.
func (c secureHTTP1Conn) ConnectionState() tls.ConnectionState { return *c.tls }
