package backup

import (
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/klauspost/compress/zstd"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/partition"
)

// changeBlockBytes is the size at which the pieces of a change file become a block.
const changeBlockBytes = 1 << 20

// ChangeEncoder encodes one change file after another. It is not safe for concurrent use.
type ChangeEncoder struct {
	compressor *zstd.Encoder
	out        io.Writer
	file       Changes      // the key, the salt, the blocks and the size of the current file
	pieces     codec.Walker // the pieces that are in no block yet
}

// NewChangeEncoder returns an encoder. Each file requires a call of Begin.
func NewChangeEncoder() (*ChangeEncoder, error) {
	compressor, err := newCompressor()
	return &ChangeEncoder{compressor: compressor}, err
}

// Begin starts a file, which is written to out and encrypted with the first of the keys, if there is one.
func (e *ChangeEncoder) Begin(out io.Writer, keys Keys) {
	e.out = out
	e.pieces.Out = nil
	e.file = Changes{key: keys.current()}
	rand.Read(e.file.salt[:])
}

// Add appends a piece of entries.
func (e *ChangeEncoder) Add(p Piece) error {
	walkPiece(&e.pieces, &p)
	if len(e.pieces.Out) < changeBlockBytes {
		return nil
	}
	return e.writeBlock()
}

func (e *ChangeEncoder) writeBlock() error {
	if len(e.pieces.Out) == 0 {
		return nil
	}
	b := Block{Offset: e.file.Size}
	sealed, err := e.seal(e.file.blockLabel(b), e.pieces.Out)
	if err != nil {
		return err
	}

	b.Size = int64(len(sealed))
	b.Checksum = crc32.Checksum(sealed, castagnoli)
	e.file.blocks = append(e.file.blocks, b)
	e.file.Size += b.Size
	e.pieces.Out = e.pieces.Out[:0]
	_, err = e.out.Write(sealed)
	return err
}

// seal compresses and encrypts data.
func (e *ChangeEncoder) seal(label string, data []byte) ([]byte, error) {
	maxSize := e.compressor.MaxEncodedSize(len(data)) + sealOverhead
	if maxSize > maxBlockBytes {
		return nil, fmt.Errorf("a block of a change file has %d bytes, want at most %d", maxSize, maxBlockBytes)
	}
	frame := e.compressor.EncodeAll(data, make([]byte, 0, maxSize))
	return e.file.key.seal(frame[:0], label, frame)
}

// Finish ends the file at the point that c describes, and returns its name. It computes c.Position and c.Size itself.
func (e *ChangeEncoder) Finish(c Changes) (ChangeFile, error) {
	if err := e.writeBlock(); err != nil {
		return ChangeFile{}, err
	}
	c.Position = positionOf(c.Points)
	c.blocks = e.file.blocks
	c.salt = e.file.salt

	trailer, err := e.encodeTrailer(&c)
	if err != nil {
		return ChangeFile{}, err
	}
	end := binary.BigEndian.AppendUint32(trailer, uint32(len(trailer)))
	end = binary.BigEndian.AppendUint32(end, crc32.Checksum(trailer, castagnoli))

	c.Size = e.file.Size + int64(len(end))
	_, err = e.out.Write(end)
	return c.ChangeFile, err
}

func (e *ChangeEncoder) encodeTrailer(c *Changes) (_ []byte, err error) {
	var policy []byte
	if c.RBACPolicy != nil {
		if policy, err = c.RBACPolicy.Encode(); err != nil {
			return nil, err
		}
	}

	var description codec.Walker
	c.walkDescription(&description, &policy)
	sealed, err := e.seal(c.trailerLabel(), description.Out)
	if err != nil {
		return nil, err
	}

	trailer := codec.Walker{Out: partition.AppendClusterVersion(nil, c.ClusterVersion)}
	isEncrypted := !e.file.key.isPlaintext()
	c.walkEnvelope(&trailer, &isEncrypted, &sealed)
	return trailer.Out, nil
}
