package redissource

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/gomodule/redigo/redis"
)

const (
	// maxLineBytes limits a status, an error or a length in a reply.
	maxLineBytes = 64 << 10
	// maxReplyDepth limits the nesting of arrays. CLUSTER SLOTS has four levels.
	maxReplyDepth = 16
	// stringStepBytes is how much memory is allocated for a string before its bytes have arrived.
	stringStepBytes = 1 << 20
)

// The first byte of a RESP2 reply marks its type.
const (
	statusMarker  = '+'
	errorMarker   = '-'
	integerMarker = ':'
	stringMarker  = '$'
	arrayMarker   = '*'
)

// errMalformed means that a reply violates the protocol, or cannot be the reply to its command.
var errMalformed = errors.New("the server has sent a malformed reply")

func malformed(format string, args ...any) error {
	return fmt.Errorf("%w: %s", errMalformed, fmt.Sprintf(format, args...))
}

// readReply reads one reply of RESP2 into the types of redigo. It replaces redigo's parser, which allocates whatever
// length a server announces, and recurses without a limit. Here, the memory grows only with the bytes that arrive.
func readReply(in *bufio.Reader, depth int) (any, error) {
	line, err := in.ReadSlice('\n')
	if err != nil && !errors.Is(err, bufio.ErrBufferFull) { // an overlong line is reported as malformed below
		return nil, err
	}
	line, isComplete := bytes.CutSuffix(line, []byte("\r\n"))
	if !isComplete || len(line) == 0 {
		return nil, malformed("the line %.40q is empty, or lacks its end", line)
	}

	marker := line[0]
	switch marker {
	case statusMarker:
		return string(line[1:]), nil
	case errorMarker:
		return redis.Error(printable(string(line[1:]))), nil
	}

	n, err := strconv.ParseInt(string(line[1:]), 10, 64)
	isKnownMarker := marker == integerMarker || marker == stringMarker || marker == arrayMarker
	switch {
	case err != nil || !isKnownMarker:
		return nil, malformed("%.40q is not part of the Redis protocol", line)
	case marker == integerMarker: // an integer may be negative, whereas n is a length in the cases below
		return n, nil
	case n == -1: // this length stands for null
		return nil, nil
	case n < 0 || n > math.MaxInt32:
		return nil, malformed("the length %d is out of range", n)
	case marker == stringMarker:
		return readString(in, int(n))
	default:
		return readArray(in, int(n), depth+1)
	}
}

// readString reads the bytes of a bulk string. It allocates in steps, because it does not trust the announced length.
func readString(in *bufio.Reader, length int) ([]byte, error) {
	const end = "\r\n"
	var text []byte
	for left := length + len(end); left > 0; {
		step := min(left, stringStepBytes)
		text = slices.Grow(text, step)[:len(text)+step]
		if _, err := io.ReadFull(in, text[len(text)-step:]); err != nil {
			return nil, err
		}
		left -= step
	}

	if string(text[length:]) != end {
		return nil, malformed("a string does not end after its %d bytes", length)
	}
	return text[:length], nil
}

func readArray(in *bufio.Reader, length, depth int) ([]any, error) {
	if depth > maxReplyDepth {
		return nil, malformed("arrays are nested more than %d deep", maxReplyDepth)
	}
	var elements []any
	for range length {
		element, err := readReply(in, depth)
		if err != nil {
			return nil, err
		}
		elements = append(elements, element)
	}
	return elements, nil
}

// stringsOf converts an array of strings. Unlike redigo, it does not mistake a null for an empty string.
func stringsOf(reply any) ([][]byte, error) {
	elements, ok := reply.([]any)
	if !ok {
		return nil, malformed("want an array")
	}
	texts := make([][]byte, len(elements))
	for i, element := range elements {
		if texts[i], ok = element.([]byte); !ok {
			return nil, malformed("element %d is not a string", i)
		}
	}
	return texts, nil
}

// printable replaces the control characters in a server's text, because "holdfast import" may print it to a terminal.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return unicode.ReplacementChar
		}
		return r
	}, text)
}
