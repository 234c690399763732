package backup

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"slices"

	"github.com/klauspost/compress/zstd"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// sizes are the sizes of what a writer makes, in bytes. Tests use smaller ones.
type sizes struct {
	object   int // an object is stored when it has reached this size
	block    int // a list's pieces become a block when they have reached this size
	buffered int // the limit for all pieces that are not in a block yet
	manifest int // the limit for the manifest's JSON
}

var defaultSizes = sizes{object: 64 << 20, block: 4 << 20, buffered: 32 << 20, manifest: maxManifestBytes}

// scheduledObjectBytes is the size of the objects that a node makes. The node holds two of them in memory.
const scheduledObjectBytes = 16 << 20

// compressionWindow replaces the default of zstd, with which the encoder keeps 8 MiB.
const compressionWindow = 1 << 20

func newCompressor() (*zstd.Encoder, error) {
	return zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(compressionWindow), zstd.WithLowerEncoderMem(true))
}

// maxBlockBytes limits a block, before and after its compression. It leaves room for a piece of the largest size that
// is added to a nearly full block.
const maxBlockBytes = 8<<20 + capture.MaxReplyBytes

var errUnmounted = errors.New("the files of the running backup are gone: " +
	"its file system was unmounted, or they were deleted")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// list names one of the two lists of pieces that a capture delivers for a partition: the chunks of its snapshot, or the
// log entries that follow the snapshot.
type list struct {
	partition partition.ID
	isEntries bool
}

func snapshotList(id partition.ID) list { return list{partition: id} }
func entryList(id partition.ID) list    { return list{partition: id, isEntries: true} }

// writer compresses the pieces of data that a capture delivers into blocks, and concatenates the blocks into objects,
// which are files in the bucket. It stores one object while it fills the next. It is not safe for concurrent use.
type writer struct {
	bucket  Bucket
	key     key
	id      string // the names of the new objects begin with the ID of the backup
	sizes   sizes
	encoder *zstd.Encoder

	objects       []Object // the objects of the earlier backup, and then the new ones
	blocks        map[list][]Block
	buffers       map[list][]byte // the pieces that are in no block yet, each with its length
	newBlocks     int             // the number of blocks that this backup has packed
	bufferedBytes int             // the size of all buffers
	objectData    []byte          // the blocks of the object that is being filled
	storing       chan error      // storing receives the result of the running Put; nil if none runs
}

// add buffers the next piece. A partition's first piece discards everything collected for that partition so far.
func (w *writer) add(ctx context.Context, p capture.Piece) error {
	if p.IsFirst {
		for _, l := range []list{snapshotList(p.Partition), entryList(p.Partition)} {
			w.bufferedBytes -= len(w.buffers[l])
			delete(w.buffers, l)
			delete(w.blocks, l)
		}
	}

	l := list{partition: p.Partition, isEntries: p.IsEntries}
	before := len(w.buffers[l])
	w.buffers[l] = codec.AppendString(w.buffers[l], p.Data)
	w.bufferedBytes += len(w.buffers[l]) - before

	switch {
	case len(w.buffers[l]) >= w.sizes.block:
		return w.pack(ctx, l)
	case w.bufferedBytes > w.sizes.buffered:
		// Pack only the larger buffers, because small blocks would make the manifest long.
		averageSize := w.bufferedBytes / len(w.buffers)
		return w.packBuffers(ctx, averageSize)
	}
	return nil
}

// packBuffers turns each buffer of at least minSize bytes into a block.
func (w *writer) packBuffers(ctx context.Context, minSize int) error {
	for l, buffer := range w.buffers {
		if len(buffer) >= minSize {
			if err := w.pack(ctx, l); err != nil {
				return err
			}
		}
	}
	return nil
}

// pack turns a buffer into a block.
func (w *writer) pack(ctx context.Context, l list) error {
	// A backup whose manifest cannot fit ends now, before the list of its blocks fills the memory.
	w.newBlocks++
	if limit := w.sizes.manifest / elementBytes; w.newBlocks > limit {
		return manifestSizeError(fmt.Errorf("%w: more than %d blocks", errManifestSize, limit))
	}

	// To bound memory, do not copy a large value while the previous object is still being stored.
	if len(w.buffers[l]) > 2*w.sizes.block {
		if err := w.wait(); err != nil {
			return err
		}
	}

	offset := len(w.objectData)
	if err := w.appendBlock(w.buffers[l]); err != nil {
		return err
	}
	block := w.objectData[offset:]
	w.blocks[l] = append(w.blocks[l], Block{
		Object:   len(w.objects),
		Offset:   int64(offset),
		Size:     int64(len(block)),
		Checksum: crc32.Checksum(block, castagnoli),
	})
	w.bufferedBytes -= len(w.buffers[l])
	delete(w.buffers, l)

	if len(w.objectData) < w.sizes.object {
		return nil
	}
	return w.store(ctx)
}

// appendBlock compresses and encrypts pieces at the end of the object, without another copy.
func (w *writer) appendBlock(pieces []byte) (err error) {
	offset := len(w.objectData)
	w.objectData = slices.Grow(w.objectData, w.encoder.MaxEncodedSize(len(pieces))+sealOverhead)
	w.objectData = w.encoder.EncodeAll(pieces, w.objectData)
	w.objectData, err = w.key.seal(w.objectData[:offset], w.nextObject().path(), w.objectData[offset:])
	return err
}

// nextObject describes the object that is being filled.
func (w *writer) nextObject() Object {
	return Object{Name: fmt.Sprintf("%s-%06d", w.id, len(w.objects)), Size: int64(len(w.objectData))}
}

// store waits until the previous object is stored, and then begins to store the current one.
func (w *writer) store(ctx context.Context) error {
	if err := w.wait(); err != nil {
		return err
	}
	if len(w.objectData) == 0 {
		return nil
	}

	// Check that the claim, a file that the backup stored at its start, is still there. After an unmount, a Put would
	// recreate the path below the empty mount point and fill the root disk.
	_, err := w.bucket.Get(ctx, claimPath(w.id), 0 /* offset */, 0 /* size */)
	if errors.Is(err, fs.ErrNotExist) {
		return errUnmounted
	}
	if err != nil {
		return err
	}

	o := w.nextObject()
	data := w.objectData
	done := make(chan error, 1)
	w.objects = append(w.objects, o)
	w.objectData = nil
	w.storing = done
	go func() { done <- w.bucket.Put(ctx, o.path(), data) }()
	return nil
}

// wait waits for the running Put, if any, and returns its error.
func (w *writer) wait() (err error) {
	if w.storing != nil {
		err = <-w.storing
		w.storing = nil
	}
	return err
}

// flush stores all pieces.
func (w *writer) flush(ctx context.Context) error {
	if err := w.packBuffers(ctx, 0 /* minSize */); err != nil {
		return err
	}
	if err := w.store(ctx); err != nil {
		return err
	}
	return w.wait()
}
