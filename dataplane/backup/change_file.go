package backup

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// A change file consists of blocks of log entries, a trailer and a footer. The trailer describes the point at which
// the file ends. It comes last because the blocks are written before that point is known. See DESIGN.md.

const (
	// footerBytes is the size of the footer, which contains the trailer's size and its CRC-32C.
	footerBytes = 4 + crc32.Size
	// tailBytes is how much of a file's end OpenChanges reads at once. Most files thus cost a single request.
	tailBytes = 1 << 20
	// saltBytes is the size of the random value that gives each file its own encryption keys.
	saltBytes = 16
)

// Changes is an open change file. It is safe for concurrent use.
type Changes struct {
	ChangeFile
	ClusterVersion  partition.ClusterVersion
	Points          []capture.Point // the state of each partition at the end of the file
	Decisions       entry.Decisions // the commit records at Points
	RBACPolicy      *access.Policy  // nil if the policy is unchanged; a file may also repeat an unchanged one
	Interval        time.Duration   // the time between two files that the schedule asked for
	Fence           string          // the partition.Switch for which this is a last point, or ""
	IsTimeConfirmed bool            // see Manifest

	blocks []Block
	salt   [saltBytes]byte
	key    key
	bucket Bucket
	tail   []byte // the last bytes of the file
}

// blockLabel determines the key of a block. The salt stands in for the file's name, which is not known yet when the
// block is sealed.
func (c *Changes) blockLabel(b Block) string {
	return fmt.Sprintf("%s%x at %d", changesDir, c.salt, b.Offset)
}

// trailerLabel determines the key of the trailer, and so ties the blocks to the file's name.
func (c *Changes) trailerLabel() string {
	return fmt.Sprintf("%s %x %d", c.Path(), c.salt, c.ClusterVersion)
}

// walkEnvelope encodes or decodes the unencrypted part of the trailer, which follows the cluster version.
func (c *Changes) walkEnvelope(w *codec.Walker, isEncrypted *bool, sealed *[]byte) {
	codec.Bool(w, isEncrypted, "is encrypted")
	codec.Array(w, c.salt[:], "salt")
	codec.Bytes(w, sealed, "description")
}

// walkDescription encodes or decodes the part of the trailer that is compressed and encrypted.
func (c *Changes) walkDescription(w *codec.Walker, policy *[]byte) {
	path := c.Path()
	codec.String(w, &path, "name")
	w.Check(path == c.Path(), "name")
	codec.Duration(w, &c.Interval, "interval")
	codec.String(w, &c.Fence, "fence")
	codec.Bytes(w, policy, "RBAC policy")
	if c.ClusterVersion >= ConfirmedTimeVersion {
		codec.Bool(w, &c.IsTimeConfirmed, "is time confirmed")
	}

	c.walkPoints(w)
	for id := range partition.ID(len(c.Points)) {
		records := c.Decisions[id]
		for d := range codec.List(w, &records, "commit records") {
			d.Walk(w)
		}
		if w.IsDecoding && len(records) > 0 {
			c.Decisions[id] = records
		}
	}

	var offset int64
	for b := range codec.List(w, &c.blocks, "blocks") {
		codec.Int(w, &b.Size, "block size")
		w.Check(b.Size > 0 && b.Size <= maxBlockBytes, "block size")
		codec.Fixed32(w, &b.Checksum, "block checksum")
		b.Offset = offset
		offset += b.Size
	}
}

// walkPoints stores the points field by field, because similar values compress better when they are adjacent.
func (c *Changes) walkPoints(w *codec.Walker) {
	for p := range codec.List(w, &c.Points, "partitions") {
		codec.Fixed64(w, &p.Hash, "hash")
		w.Check(len(c.Points) <= partition.Slots, "partitions")
	}
	for i := range c.Points {
		codec.Fixed32(w, &c.Points[i].Lineage, "lineage")
		codec.Uint(w, &c.Points[i].Position.Epoch, "epoch")
	}
	for i := range c.Points {
		codec.Uint(w, &c.Points[i].Position.Sequence, "sequence")
	}
	for i := range c.Points {
		codec.Uint(w, &c.Points[i].Now, "logged time")
	}
	w.Check(positionOf(c.Points) == c.Position, "position")
}

// OpenChanges reads the trailer of a change file.
func (r Repository) OpenChanges(ctx context.Context, f ChangeFile) (*Changes, error) {
	c := &Changes{ChangeFile: f, bucket: r.Bucket}
	trailer, err := c.readTrailer(ctx)
	if err != nil {
		return nil, err
	}

	err = c.decodeTrailer(trailer, r.Keys)
	if errors.Is(err, ErrKey) || isUnknownVersion(err) {
		return nil, fmt.Errorf("%s: %w", f.Path(), err)
	}
	if err != nil {
		return nil, c.damaged(err)
	}
	return c, nil
}

func (c *Changes) damaged(cause error) error {
	return fmt.Errorf("%w: %s: %w", ErrCorrupt, c.Path(), cause)
}

// read returns a part of the file, from memory if the part lies within the tail.
func (c *Changes) read(ctx context.Context, offset, size int64) ([]byte, error) {
	if offset < 0 || size > maxBlockBytes || offset+size > c.Size {
		return nil, c.damaged(io.ErrUnexpectedEOF)
	}
	if tailOffset := c.Size - int64(len(c.tail)); offset >= tailOffset {
		return c.tail[offset-tailOffset:][:size], nil
	}

	data, err := c.bucket.Get(ctx, c.Path(), offset, size)
	if isDamage(err) {
		return nil, c.damaged(err)
	}
	return data, err
}

// readVerified is like read, but also compares the checksum.
func (c *Changes) readVerified(ctx context.Context, b Block) ([]byte, error) {
	data, err := c.read(ctx, b.Offset, b.Size)
	if err == nil && crc32.Checksum(data, castagnoli) != b.Checksum {
		return nil, c.damaged(fmt.Errorf("wrong checksum at byte %d", b.Offset))
	}
	return data, err
}

func (c *Changes) readTrailer(ctx context.Context) (_ []byte, err error) {
	tailSize := min(c.Size, tailBytes)
	if c.tail, err = c.read(ctx, c.Size-tailSize, tailSize); err != nil {
		return nil, err
	}
	footer, err := c.read(ctx, c.Size-footerBytes, footerBytes)
	if err != nil {
		return nil, err
	}

	size := int64(binary.BigEndian.Uint32(footer))
	checksum := binary.BigEndian.Uint32(footer[footerBytes-crc32.Size:])
	return c.readVerified(ctx, Block{Offset: c.Size - footerBytes - size, Size: size, Checksum: checksum})
}

func (c *Changes) decodeTrailer(trailer []byte, keys Keys) error {
	version, envelope, err := partition.ReadClusterVersion(trailer)
	if err != nil {
		return err
	}
	c.ClusterVersion = version

	var w codec.Walker
	var isEncrypted bool
	var frame []byte
	w.Decode("trailer", errMalformed, envelope)
	c.walkEnvelope(&w, &isEncrypted, &frame)
	if err := w.End(); err != nil {
		return err
	}

	if isEncrypted {
		if c.key, frame, err = keys.open(c.trailerLabel(), frame); err != nil {
			return err
		}
	} else if len(keys) > 0 {
		return fmt.Errorf("%w: the file is not encrypted, so it may be forged", ErrKey)
	}

	description, err := decompress(frame)
	if err != nil {
		return err
	}
	return c.decodeDescription(description)
}

func (c *Changes) decodeDescription(description []byte) error {
	var w codec.Walker
	var policy []byte
	c.Decisions = entry.Decisions{}
	w.Decode("trailer", errMalformed, description)
	c.walkDescription(&w, &policy)
	if err := w.End(); err != nil || len(policy) == 0 {
		return err
	}

	if err := checkSize(policy, maxBlockBytes); err != nil {
		return err
	}
	return json.Unmarshal(policy, &c.RBACPolicy)
}

// Pieces returns the log entries between the points from and c.Points, in order for each partition. from may lie
// anywhere within the file, as the points of a base backup do. Pieces proves with the rolling hashes that the entries
// lead from there to c.Points, so an error may follow the last piece. It keeps one block in memory at a time.
func (c *Changes) Pieces(ctx context.Context, from []capture.Point) iter.Seq2[Piece, error] {
	return func(yield func(Piece, error) bool) {
		replay := capture.Replay(slices.Clone(from))
		for _, b := range c.blocks {
			pieces, err := c.readPieces(ctx, b, replay)
			if err != nil {
				yield(Piece{}, err)
				return
			}
			for _, p := range pieces {
				if !yield(p, nil) {
					return
				}
			}
		}

		if err := replay.Verify(c.Points); err != nil {
			yield(Piece{}, c.damaged(err))
		}
	}
}

// Verify reads the whole file, and returns the error that Pieces would end with.
func (c *Changes) Verify(ctx context.Context, from []capture.Point) error {
	for _, err := range c.Pieces(ctx, from) {
		if err != nil {
			return err
		}
	}
	return nil
}

// readPieces returns the entries of a block that are new to a replay, and advances the replay.
func (c *Changes) readPieces(ctx context.Context, b Block, replay capture.Replay) ([]Piece, error) {
	sealed, err := c.readVerified(ctx, b)
	if err != nil {
		return nil, err
	}
	frame, err := c.key.open(c.blockLabel(b), 0 /* offset */, sealed)
	if err != nil {
		return nil, c.damaged(err)
	}
	block, err := decompress(frame)
	if err != nil {
		return nil, c.damaged(err)
	}
	pieces, err := replayBlock(block, replay)
	if err != nil {
		return nil, c.damaged(err)
	}
	return pieces, nil
}

func replayBlock(block []byte, replay capture.Replay) (pieces []Piece, err error) {
	var w codec.Walker
	w.Decode("block", errMalformed, block)
	for len(w.Rest()) > 0 {
		p := Piece{IsEntries: true}
		walkPiece(&w, &p)
		if err := w.Err(); err != nil {
			return nil, err
		}

		if p.Data, err = replay.Advance(p.Partition, p.Data); err != nil {
			return nil, err
		}
		if p.Data != nil {
			pieces = append(pieces, p)
		}
	}
	return pieces, nil
}

func walkPiece(w *codec.Walker, p *Piece) {
	codec.Uint(w, &p.Partition, "partition")
	codec.Bytes(w, &p.Data, "entries")
}
