package sandbox

import (
	"bufio"
	"encoding/binary"
	"io"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

const (
	protocolVersion = 1
	// A message has a header with its kind and its length, and then an encoded resp.Reply.
	headerBytes     = 5
	maxMessageBytes = 64 << 20
)

// These are the kinds of messages.
const (
	kindGreeting byte = iota // the worker sends protocolVersion when its limits are in effect
	kindRun                  // the node sends the CPU time, the text, the keys and the arguments
	kindCompile              // the node sends the same
	kindCommand              // the worker sends the arguments of redis.call
	kindReply                // the node replies to a command, or the worker to a script
)

// pipes connect the node and a worker, which take turns.
type pipes struct {
	in  *bufio.Reader
	out io.Writer
}

func newPipes(in io.Reader, out io.Writer) pipes { return pipes{in: bufio.NewReader(in), out: out} }

func (p pipes) send(kind byte, m resp.Reply) error {
	b := m.Encode(make([]byte, headerBytes, headerBytes+m.Size()))
	b[0] = kind
	binary.BigEndian.PutUint32(b[1:], uint32(len(b)-headerBytes))
	_, err := p.out.Write(b)
	return err
}

func (p pipes) receive() (kind byte, m resp.Reply, err error) {
	var header [headerBytes]byte
	if _, err = io.ReadFull(p.in, header[:]); err != nil {
		return 0, m, err
	}
	size := binary.BigEndian.Uint32(header[1:])
	if size > maxMessageBytes {
		return 0, m, resp.ErrMalformed
	}
	b := make([]byte, size)
	if _, err = io.ReadFull(p.in, b); err == nil {
		m, err = resp.Decode(b)
	}
	return header[0], m, err
}
