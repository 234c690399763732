package protocol

import "fmt"

// maxChunkedSize limits a message that comes in chunks, in bytes. The largest map takes
// far less.
const maxChunkedSize = 1 << 30

// Chunk is a part of an encoded MapSnapshot or MapDelta that is too large for one message.
type Chunk struct {
	Offset uint64 // of Body in the encoded message
	Size   uint64 // of the encoded message
	Body   []byte
}

func (m Chunk) validate() error {
	body := uint64(len(m.Body))
	if body == 0 || m.Size > maxChunkedSize || m.Offset > m.Size || body > m.Size-m.Offset {
		return fmt.Errorf("chunk of %d bytes at offset %d of %d", body, m.Offset, m.Size)
	}
	return nil
}

// ChunkAssembler joins the chunks of a message. The zero value is ready for use.
type ChunkAssembler struct {
	received []byte
	size     uint64 // of the encoded message
}

// Add takes the next chunk. It returns the message after the last chunk, and nil before.
// A chunk at offset 0 begins a new message. A chunk that does not continue the last one
// is left from an earlier stream: Add drops it, and all chunks before it.
func (c *ChunkAssembler) Add(m Chunk) (Message, error) {
	if m.Offset == 0 {
		*c = ChunkAssembler{size: m.Size}
	}
	if m.Offset != uint64(len(c.received)) || m.Size != c.size {
		*c = ChunkAssembler{}
		return nil, nil
	}
	c.received = append(c.received, m.Body...)
	if uint64(len(c.received)) < m.Size {
		return nil, nil
	}
	encoded := c.received
	*c = ChunkAssembler{}
	whole, err := Decode(encoded)
	if err != nil {
		return nil, err
	}
	switch whole.(type) {
	case MapSnapshot, MapDelta:
		return whole, nil
	}
	return nil, fmt.Errorf("%w: %T in chunks: want a MapSnapshot or a MapDelta", ErrMalformed, whole)
}
