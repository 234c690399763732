package snapshot

import (
	"fmt"
	"slices"

	"github.com/klauspost/compress/zstd"
)

// The first byte of a chunk on the wire is the encoding of the rest.
const (
	chunkPlain = 0
	chunkZstd  = 1
)

// maxChunk limits the size of a decompressed chunk, in bytes. The largest chunk contains the lock of the largest
// transaction.
const maxChunk = 64 << 20

// Compressor compresses and decompresses the chunks of snapshots. It is safe for concurrent use.
type Compressor struct {
	encoder *zstd.Encoder
	decoder *zstd.Decoder
}

// NewCompressor returns a compressor. Close stops its goroutines.
func NewCompressor() (*Compressor, error) {
	// The encoder uses the fastest level, because the network or a disk should be the limit, not the
	// CPU. With the default window, each sender would keep 8 MiB.
	encoder, err := zstd.NewWriter(nil,
		zstd.WithEncoderLevel(zstd.SpeedFastest),
		zstd.WithEncoderConcurrency(maxSenders),
		zstd.WithEncoderCRC(false),
		zstd.WithWindowSize(largeChunk),
		zstd.WithLowerEncoderMem(true),
	)
	if err != nil {
		return nil, fmt.Errorf("snapshot compression: %w", err)
	}

	decoder, err := zstd.NewReader(nil,
		zstd.WithDecoderConcurrency(maxIncoming),
		zstd.WithDecoderMaxMemory(maxChunk),
	)
	if err != nil {
		return nil, fmt.Errorf("snapshot compression: %w", err)
	}
	return &Compressor{encoder: encoder, decoder: decoder}, nil
}

// compress appends a chunk to b. It compresses the chunk if compression saves at least a tenth.
func (c *Compressor) compress(b, chunk []byte) []byte {
	start := len(b)
	b = slices.Grow(b, 1+c.encoder.MaxEncodedSize(len(chunk)))
	b = append(b, chunkZstd)
	b = c.encoder.EncodeAll(chunk, b)
	if compressedBytes := len(b) - start; compressedBytes <= len(chunk)-len(chunk)/10 {
		return b
	}

	b = append(b[:start], chunkPlain)
	return append(b, chunk...)
}

// largeChunk is the size above which a chunk is not copied needlessly, and its buffers are not kept.
const largeChunk = 512 << 10

// isLarge reports whether b, an output of compress, may contain a large chunk.
func isLarge(b []byte) bool {
	if len(b) > largeChunk {
		return true
	}
	if len(b) == 0 || b[0] != chunkZstd {
		return false
	}

	var h zstd.Header
	if err := h.Decode(b[1:]); err != nil {
		return false // decompress reports the error
	}
	return h.FrameContentSize > largeChunk
}

// decompress returns the chunk. The chunk may share memory with b.
func (c *Compressor) decompress(b []byte) ([]byte, error) {
	if len(b) == 0 {
		return nil, fmt.Errorf("snapshot chunk: %w: it is empty", errMalformed)
	}

	switch b[0] {
	case chunkPlain:
		return b[1:], nil
	case chunkZstd:
		chunk, err := c.decoder.DecodeAll(b[1:], nil)
		if err != nil {
			return nil, fmt.Errorf("snapshot chunk: %w: %w", errMalformed, err)
		}
		return chunk, nil
	}
	return nil, fmt.Errorf("snapshot chunk: %w: unknown encoding %d", errMalformed, b[0])
}

// Close stops the compressor's goroutines.
func (c *Compressor) Close() { c.decoder.Close() }
