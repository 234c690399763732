// Package resp reads the commands and writes the replies of the Redis serialization protocol, versions 2 and 3
// (https://redis.io/docs/latest/develop/reference/protocol-spec/), for package redis. It does not interpret commands.
package resp

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"sync"
)

const (
	// A Reader owns a small buffer, and borrows a large one while the client sends more than fits. A line must fit
	// into the large one.
	smallBufferBytes = 4 << 10
	largeBufferBytes = 32 << 10
	// firstArgumentStep is the most that is allocated for an argument before any of it has arrived.
	firstArgumentStep = 16 << 10
	// argumentGrowth is the factor by which an argument's buffer grows each time the client has filled it.
	argumentGrowth = 4
	// maxAnnounced is the longest argument that a client may announce, in bytes, as in Redis.
	maxAnnounced = 512 << 20
	// A client that is not authenticated may send this many arguments of this many bytes, as in Redis.
	untrustedArguments = 10
	untrustedBytes     = 16 << 10
	// maxSkippedName limits the name that is kept of a skipped command, in bytes. No memory is reserved for it.
	maxSkippedName = 32
	// ArgumentOverhead is added to the size of each argument: the server needs memory for each key.
	ArgumentOverhead = 256
)

// After these errors, the Reader has skipped the command and can read the next one. Read returns the command's name
// along with the error, provided that the name is short.
var (
	ErrTooLarge = errors.New("the command is too large")
	ErrNoMemory = errors.New("no memory for the command")
)

// ProtocolError means that the input is not a command. The Reader cannot continue.
type ProtocolError string

// Error implements error, with the words of Redis.
func (e ProtocolError) Error() string { return "Protocol error: " + string(e) }

// Limits limit one command.
type Limits struct {
	ArgumentBytes int  // limits an argument
	CommandBytes  int  // limits all arguments together, each with ArgumentOverhead
	IsUntrusted   bool // a command beyond untrustedArguments or untrustedBytes is a ProtocolError
}

// Memory accounts for what a Reader allocates beyond its small buffer. The Reader asks before it allocates.
type Memory interface {
	// ReserveCommand sets the size of the command that is being read. The size grows while the bytes arrive, so a
	// client cannot hold memory by announcing an argument.
	ReserveCommand(bytes int) bool
	// ReserveBuffer sets the size of the large buffer, which is 0 once the Reader has returned it. isRequired means
	// that a line does not fit into the small buffer. Otherwise, the large one only lets more commands arrive together.
	ReserveBuffer(bytes int, isRequired bool) bool
}

var largeBuffers = sync.Pool{New: func() any { return new([largeBufferBytes]byte) }}

// Reader reads commands. It is not safe for concurrent use.
type Reader struct {
	source     io.Reader
	memory     Memory
	small      []byte
	buffer     []byte    // either small or one of largeBuffers
	start, end int       // the range of the buffer that is not parsed yet
	needsLarge bool      // the small buffer was not enough for the latest commands
	isInside   bool      // a part of a command has been read
	borrowed   [2][]byte // the result of BorrowPair
}

// NewReader returns a Reader.
func NewReader(source io.Reader, memory Memory) *Reader {
	small := make([]byte, smallBufferBytes)
	return &Reader{source: source, memory: memory, small: small, buffer: small}
}

// IsInsideCommand reports whether a part of a command has arrived. It may be called from the source's Read method.
func (r *Reader) IsInsideCommand() bool { return r.isInside || r.start < r.end }

// Read returns the arguments of the next command, at least one. They belong to the caller. Read reads from the
// source only if no whole command is in the buffer. Errors of the source are returned as they are.
func (r *Reader) Read(l Limits) ([][]byte, error) {
	for {
		args, err := r.readCommand(l)
		if err != nil {
			return args, err // args may contain the name of a skipped command
		}
		if len(args) > 0 { // empty lines and empty arrays are ignored
			return args, nil
		}
	}
}

func (r *Reader) readCommand(l Limits) (args [][]byte, err error) {
	line, err := r.readLine()
	if err != nil {
		return nil, err
	}

	r.isInside = true
	if len(line) > 0 && line[0] == '*' {
		args, err = r.readArray(line[1:], l)
	} else {
		args, err = r.parseInline(line, l)
	}
	r.isInside = false
	return args, err
}

// readArray reads a command in the format that client libraries send.
func (r *Reader) readArray(length []byte, l Limits) ([][]byte, error) {
	count, ok := ParseInt(length)
	switch {
	case !ok || count > math.MaxInt32:
		return nil, ProtocolError("invalid multibulk length")
	case l.IsUntrusted && count > untrustedArguments:
		return nil, ProtocolError("unauthenticated multibulk length")
	}

	const maxPreallocated = 8 // no memory is reserved for the announced count
	args := make([][]byte, 0, max(0, min(count, maxPreallocated)))
	total := 0
	for i := range count {
		following := count - 1 - i
		size, err := r.readArgumentSize(l)
		if err != nil {
			return nil, err
		}
		total += ArgumentOverhead
		if size > l.ArgumentBytes || total+size > l.CommandBytes {
			return r.skipCommand(ErrTooLarge, onlyName(args), remainder{bytes: size, arguments: following}, l)
		}

		arg, err := r.readArgument(size, total)
		if err != nil {
			return nil, err
		}
		args = append(args, arg)
		total += size
		if !isWholeArgument(arg, size) {
			rest := remainder{bytes: size - len(arg), arguments: following}
			return r.skipCommand(ErrNoMemory, onlyName(args), rest, l)
		}
		if err = r.endArgument(0); err != nil { // only the end of the line is left
			return nil, err
		}
	}
	return args, nil
}

// remainder is the unread part of a command.
type remainder struct {
	bytes     int   // the rest of the current argument
	arguments int64 // the number of arguments after it
}

// skipCommand reads and drops the rest of a command. Unless that fails, it returns the name with the reason.
func (r *Reader) skipCommand(reason error, name [][]byte, rest remainder, l Limits) ([][]byte, error) {
	r.memory.ReserveCommand(0) // this releases the memory of the dropped arguments
	if err := r.endArgument(rest.bytes); err != nil {
		return nil, err
	}

	for range rest.arguments {
		size, err := r.readArgumentSize(l)
		if err != nil {
			return nil, err
		}
		if err = r.endArgument(size); err != nil {
			return nil, err
		}
	}
	return name, reason
}

// onlyName releases the arguments of a skipped command, except for a short name.
func onlyName(args [][]byte) [][]byte {
	if len(args) == 0 || len(args[0]) > maxSkippedName {
		return nil
	}
	return [][]byte{args[0]}
}

func (r *Reader) readArgumentSize(l Limits) (int, error) {
	line, err := r.readLine()
	if err != nil {
		return 0, err
	}
	if len(line) == 0 || line[0] != '$' {
		return 0, ProtocolError(fmt.Sprintf("expected '$', got '%.1s'", line))
	}

	switch size, ok := ParseInt(line[1:]); {
	case !ok || size < 0 || size > maxAnnounced:
		return 0, ProtocolError("invalid bulk length")
	case l.IsUntrusted && size > untrustedBytes:
		return 0, ProtocolError("unauthenticated bulk length")
	default:
		return int(size), nil
	}
}

// isWholeArgument reports whether readArgument has reserved and read all of an argument. Even an empty argument needs a
// reservation, and is nil without one.
func isWholeArgument(arg []byte, size int) bool { return arg != nil && len(arg) >= size }

// readArgument reads an argument, growing its buffer as the bytes arrive. held is the memory that the command already
// uses. If memory runs out, it returns the part that it has read, or nil. An empty argument is not nil.
func (r *Reader) readArgument(size, held int) (arg []byte, err error) {
	for !isWholeArgument(arg, size) {
		if len(arg) == cap(arg) {
			room := min(size, max(argumentGrowth*len(arg), firstArgumentStep))
			if !r.memory.ReserveCommand(held + room) {
				return arg, nil
			}
			arg = append(make([]byte, 0, room), arg...)
		}

		free := arg[len(arg):cap(arg)]
		n := 0
		switch {
		case r.start < r.end || len(free) == 0: // an empty argument must not wait for the source
			n = copy(free, r.buffer[r.start:r.end])
			r.start += n
		case len(free) >= len(r.buffer): // a long argument bypasses the buffer
			n, err = r.source.Read(free)
		default:
			err = r.fill()
		}
		arg = arg[:len(arg)+n]
		if err != nil && n == 0 {
			return nil, err
		}
	}
	return arg, nil
}

// endArgument skips the rest of an argument, and reads the end of its line.
func (r *Reader) endArgument(rest int) error {
	for {
		n := min(rest, r.end-r.start)
		r.start += n
		rest -= n
		if r.end-r.start >= len("\r\n") { // bytes are left only once all of the argument is skipped
			break
		}
		if err := r.fill(); err != nil {
			return err
		}
	}

	r.start += len("\r\n")
	if r.buffer[r.start-2] != '\r' || r.buffer[r.start-1] != '\n' {
		return ProtocolError("an argument is longer than its length says")
	}
	return nil
}

// readLine returns the next line without its end. The result is valid until the next read.
func (r *Reader) readLine() ([]byte, error) {
	for searched := 0; ; {
		unread := r.buffer[r.start:r.end]
		if n := bytes.IndexByte(unread[searched:], '\n'); n >= 0 {
			r.start += searched + n + 1
			return bytes.TrimSuffix(unread[:searched+n], []byte{'\r'}), nil
		}

		searched = len(unread)
		if searched == largeBufferBytes {
			return nil, ProtocolError("too big inline request")
		}
		if err := r.fill(); err != nil {
			return nil, err
		}
	}
}

// fill reads more bytes from the source. It switches to a large buffer if the latest commands filled the small one.
func (r *Reader) fill() error {
	r.borrowed = [2][]byte{} // the borrowed arguments must not keep an earlier buffer alive
	neededLarge := r.needsLarge
	if !r.IsInsideCommand() {
		r.needsLarge = false
		r.Discard()
		// Wait for the first byte alone, so that an idle client holds no large buffer but its next long pipeline is
		// still read in one piece.
		if neededLarge {
			if err := r.readUpTo(1); err != nil {
				return err
			}
			if r.buffer[0] == '\n' { // the byte is a whole line, so waiting for more could block forever
				return nil
			}
		}
	}

	unread := r.buffer[r.start:r.end]
	if neededLarge && len(r.buffer) == smallBufferBytes {
		if err := r.enlargeBuffer(); err != nil {
			return err
		}
	}

	r.start = 0
	r.end = copy(r.buffer, unread)
	return r.readUpTo(len(r.buffer))
}

// enlargeBuffer switches to a large buffer if there is memory for one. The caller must copy the unread bytes over.
func (r *Reader) enlargeBuffer() error {
	isRequired := r.end-r.start == smallBufferBytes // one incomplete line fills the small buffer
	if r.memory.ReserveBuffer(largeBufferBytes, isRequired) {
		r.buffer = largeBuffers.Get().(*[largeBufferBytes]byte)[:]
		return nil
	}
	if isRequired {
		return ProtocolError("no memory for a big inline request")
	}
	return nil
}

// Discard drops the unread bytes, and returns the large buffer to its pool.
func (r *Reader) Discard() {
	r.start = 0
	r.end = 0
	if len(r.buffer) == largeBufferBytes {
		largeBuffers.Put((*[largeBufferBytes]byte)(r.buffer))
		r.buffer = r.small
		const isRequired = false
		r.memory.ReserveBuffer(0, isRequired)
	}
}

// readUpTo reads from the source once, filling the buffer no further than limit.
func (r *Reader) readUpTo(limit int) error {
	n, err := r.source.Read(r.buffer[r.end:limit])
	r.end += n
	r.needsLarge = r.needsLarge || r.end >= smallBufferBytes
	if n > 0 {
		return nil // the next read returns the error again
	}
	return err
}

// ParseInt parses a decimal number of 64 bits as Redis does: without a plus sign, spaces or leading zeros.
func ParseInt(b []byte) (n int64, ok bool) {
	const maxLength = len("-9223372036854775808")
	digits := bytes.TrimPrefix(b, []byte{'-'})
	if len(digits) == 0 || len(b) > maxLength {
		return 0, false
	}
	if digits[0] == '+' || (digits[0] == '0' && len(b) > 1) {
		return 0, false
	}

	n, err := strconv.ParseInt(string(b), 10, 64)
	return n, err == nil
}
