package redistest

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// maxLength limits the bytes of a string and the items of an aggregate. It is the limit of Redis.
const maxLength = 512 << 20

// Reply is a reply of a server.
type Reply struct {
	Type   byte    // the first byte on the wire, such as '+', '-', ':', '$', '*' or '%'
	IsNull bool    // the reply is $-1, *-1 or _
	Text   string  // the content of a string, an error or a number
	Items  []Reply // the items of an array, a set or a push; a map's alternating keys and values
}

// Code returns the first word of an error reply, such as "ERR" or "MOVED". It is empty for other replies.
func (r Reply) Code() string {
	if r.Type != '-' && r.Type != '!' { // neither a simple error nor a bulk error
		return ""
	}
	code, _, _ := strings.Cut(r.Text, " ")
	return code
}

// Int returns the reply as an integer, or 0 if it is not one.
func (r Reply) Int() int {
	n, _ := strconv.Atoi(r.Text)
	return n
}

// String returns the reply in one line: +OK, -ERR text, :1, "bulk", nil, [:1 "two"]. All three nulls are nil.
// The other types of RESP3 begin with their byte: %["key" :1], ~[:1], ,1.5, #t, =txt:text.
func (r Reply) String() string {
	switch {
	case r.IsNull:
		return "nil"
	case r.Type == '$':
		return strconv.Quote(r.Text)
	case r.Type == '*':
		return fmt.Sprint(r.Items)
	case r.Items != nil:
		return fmt.Sprintf("%c%v", r.Type, r.Items)
	}
	return string(r.Type) + r.Text
}

// readReply reads one reply, including all items of an aggregate.
func readReply(in *bufio.Reader) (Reply, error) {
	line, err := in.ReadString('\n')
	if err != nil {
		return Reply{}, insideReply(err)
	}
	if len(line) < 3 || line[len(line)-2] != '\r' { // the shortest line is a type byte and CRLF
		return Reply{}, malformed(line)
	}

	r := Reply{Type: line[0]}
	text := line[1 : len(line)-2]
	switch {
	case line == "_\r\n" || line == "$-1\r\n" || line == "*-1\r\n":
		r.IsNull = true
		return r, nil
	case strings.Contains("+-:,#(", line[:1]): // these types consist of one line
		r.Text = text
		return r, nil
	}

	n, err := strconv.Atoi(text)
	if err != nil || n < 0 || n > maxLength {
		return Reply{}, malformed(line)
	}
	switch r.Type {
	case '$', '=', '!': // bulk string, verbatim string, bulk error
		r.Text, err = readBulk(in, n)
	case '*', '~', '>': // array, set, push
		r.Items, err = readItems(in, n)
	case '%': // a map of n keys and n values
		r.Items, err = readItems(in, 2*n)
	default:
		err = malformed(line)
	}
	return r, err
}

// readBulk reads a string of n bytes and the CRLF after it.
func readBulk(in *bufio.Reader, n int) (string, error) {
	b := make([]byte, n+2)
	if _, err := io.ReadFull(in, b); err != nil {
		return "", insideReply(err)
	}
	if string(b[n:]) != "\r\n" {
		return "", malformed(string(b))
	}
	return string(b[:n]), nil
}

func readItems(in *bufio.Reader, n int) ([]Reply, error) {
	items := []Reply{} // String recognizes an aggregate by items that are not nil
	for range n {
		item, err := readReply(in)
		if err != nil {
			return nil, err
		}
		items = append(items, item)
	}
	return items, nil
}

// ErrMalformed means that the server has sent something that is not RESP.
var ErrMalformed = errors.New("malformed reply")

func malformed(text string) error { return fmt.Errorf("%w: %.100q", ErrMalformed, text) }

// insideReply converts the error of a read in the middle of a reply, where the input must not end.
func insideReply(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
