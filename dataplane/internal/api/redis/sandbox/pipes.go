package sandbox

import (
	"bufio"
	"encoding/binary"
	"io"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

const (
	protocolVersion = 2
	maxMessageBytes = 64 << 20
)

// A message consists of a header and an encoded resp.Reply. The header contains one byte for the kind, followed by the
// reply's length and its resp.Reply.Weight as big-endian uint32s. The weight lets the node reserve memory first.
const (
	sizeOffset   = 1
	weightOffset = 5
	headerBytes  = 9
)

// These are the kinds of messages.
const (
	kindGreeting byte = iota // the worker sends protocolVersion when its limits are in effect
	kindRun                  // the node sends the CPU time, the text, the keys and the arguments
	kindCompile              // like kindRun, but the worker only compiles the script
	kindCommand              // the worker sends the arguments of redis.call
	kindReply                // the node replies to a command, or the worker to a script
)

// pipes connect the node and a worker, which send their messages alternately.
type pipes struct {
	in  *bufio.Reader
	out io.Writer
}

func newPipes(in io.Reader, out io.Writer) pipes { return pipes{in: bufio.NewReader(in), out: out} }

func (p pipes) send(kind byte, m resp.Reply) error {
	b := m.Encode(make([]byte, headerBytes, headerBytes+m.Size()))
	b[0] = kind
	binary.BigEndian.PutUint32(b[sizeOffset:], uint32(len(b)-headerBytes))
	binary.BigEndian.PutUint32(b[weightOffset:], uint32(m.Weight()))

	_, err := p.out.Write(b)
	return err
}

// header describes the next message.
type header struct {
	kind   byte
	size   int
	weight int // see resp.Reply.Weight
}

func (p pipes) readHeader() (header, error) {
	var b [headerBytes]byte
	if _, err := io.ReadFull(p.in, b[:]); err != nil {
		return header{}, err
	}

	size := binary.BigEndian.Uint32(b[sizeOffset:])
	if size > maxMessageBytes {
		return header{}, resp.ErrMalformed
	}
	weight := binary.BigEndian.Uint32(b[weightOffset:])
	return header{kind: b[0], size: int(size), weight: int(weight)}, nil
}

func (p pipes) readBody(h header) (resp.Reply, error) {
	b := make([]byte, h.size)
	if _, err := io.ReadFull(p.in, b); err != nil {
		return resp.Null, err
	}
	return resp.Decode(b)
}

func (p pipes) receive() (kind byte, m resp.Reply, err error) {
	h, err := p.readHeader()
	if err != nil {
		return 0, resp.Null, err
	}
	m, err = p.readBody(h)
	return h.kind, m, err
}
