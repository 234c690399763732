package wal

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// A segment consists of a header, at least one batch, and an end mark if another segment follows. Zeros fill the
// rest, and integers are little-endian. The header of a segment:
//
//	salt      8  Options.Salt, so that no payload and no file of another WAL can pass for a part of this WAL
//	size      8  size of the file when it was created; a shorter file is corrupt
//	checksum  4  of the preceding 16 bytes
//
// A batch:
//
//	salt      8
//	index     8
//	length    4  of the payload
//	checksum  4  of the payload
//	checksum  4  of the preceding 24 bytes
//	payload
//
// An end mark is the header of a batch with the length endMarkLength. Its index is that of the next
// segment's first batch.
const (
	segmentHeaderSize = 8 + 8 + 4
	// HeaderSize is the space that a batch must leave before its payload, in bytes.
	HeaderSize    = 8 + 8 + 4 + 4 + 4
	endMarkLength = math.MaxUint32
)

func segmentHeader(salt uint64, size int64) []byte {
	b := binary.LittleEndian.AppendUint64(nil, salt)
	b = binary.LittleEndian.AppendUint64(b, uint64(size))
	return disk.AppendChecksum(b, 0)
}

// batchHeader is the header of a batch, or an end mark.
type batchHeader struct {
	salt, index      uint64
	length, checksum uint32 // both describe the payload
}

func (h batchHeader) appendTo(b []byte) []byte {
	start := len(b)
	b = binary.LittleEndian.AppendUint64(b, h.salt)
	b = binary.LittleEndian.AppendUint64(b, h.index)
	b = binary.LittleEndian.AppendUint32(b, h.length)
	b = binary.LittleEndian.AppendUint32(b, h.checksum)
	return disk.AppendChecksum(b, start)
}

// putBatchHeader overwrites the first HeaderSize bytes of a batch.
func putBatchHeader(batch []byte, salt, index uint64) {
	payload := batch[HeaderSize:]
	header := batchHeader{salt: salt, index: index, length: uint32(len(payload)), checksum: disk.Checksum(payload)}
	header.appendTo(batch[:0]) // the append writes in place
}

// endMark returns the end mark of a segment whose successor begins with the batch of index next.
func endMark(salt, next uint64) []byte {
	return batchHeader{salt: salt, index: next, length: endMarkLength}.appendTo(nil)
}

// decodeBatchHeader decodes the header at the start of b.
func decodeBatchHeader(b []byte, salt uint64) (h batchHeader, isValid bool) {
	if len(b) < HeaderSize {
		return h, false
	}

	h = batchHeader{
		salt:     binary.LittleEndian.Uint64(b),
		index:    binary.LittleEndian.Uint64(b[8:]),
		length:   binary.LittleEndian.Uint32(b[16:]),
		checksum: binary.LittleEndian.Uint32(b[20:]),
	}
	hasValidChecksum := binary.LittleEndian.Uint32(b[24:]) == disk.Checksum(b[:24])
	return h, h.salt == salt && hasValidChecksum
}

// findLater searches b for a valid batch header or end mark whose index exceeds the given one.
func findLater(b []byte, salt, above uint64) (index uint64, found bool) {
	want := binary.LittleEndian.AppendUint64(nil, salt)
	for {
		at := bytes.Index(b, want)
		if at < 0 {
			return 0, false
		}
		if h, isValid := decodeBatchHeader(b[at:], salt); isValid && h.index > above {
			return h.index, true
		}
		b = b[at+1:]
	}
}

// readBytes is how many bytes a segmentReader reads at once.
const readBytes = 128 << 10

// errEndMark is returned by segmentReader.next when it reaches the end mark.
var errEndMark = errors.New("end mark")

// segmentReader verifies a segment batch by batch. Its errors wrap disk.ErrCorrupt if the segment's content is
// the cause.
type segmentReader struct {
	in       *bufio.Reader
	fileSize int64 // the actual size of the file

	salt        uint64 // the salt in the file's header
	createdSize int64  // the size in the file's header
	index       uint64 // the index of the next batch
	lastBatchAt int64  // the offset of the last valid batch
	end         int64  // the offset after that batch, where the next one begins
	header      [HeaderSize]byte
	payload     []byte
}

// newSegmentReader reads the header of a segment, given the file's size and the index of its first batch.
func newSegmentReader(file io.Reader, fileSize int64, first uint64) (*segmentReader, error) {
	r := &segmentReader{
		in:       bufio.NewReaderSize(file, int(min(fileSize, readBytes))),
		fileSize: fileSize,
		index:    first,
		end:      segmentHeaderSize,
	}

	header := r.header[:segmentHeaderSize]
	if err := r.read(header); err != nil {
		return nil, err
	}
	if _, err := disk.VerifyChecksum(header, "header"); err != nil {
		return nil, err
	}

	r.salt = binary.LittleEndian.Uint64(header)
	r.createdSize = int64(binary.LittleEndian.Uint64(header[8:]))
	if fileSize < r.createdSize {
		return nil, fmt.Errorf("%w: the file has %d bytes, but was created with %d",
			disk.ErrCorrupt, fileSize, r.createdSize)
	}
	return r, nil
}

// next returns the payload of the next batch, which is valid until the next call. The reader must not
// be used after an error.
func (r *segmentReader) next() ([]byte, error) {
	if err := r.read(r.header[:]); err != nil {
		return nil, err
	}

	h, isValid := decodeBatchHeader(r.header[:], r.salt)
	switch {
	case !isValid || h.index != r.index:
		return nil, r.invalid("has no valid header")
	case h.length == endMarkLength:
		return nil, errEndMark
	case int64(h.length) > r.fileSize-r.end-HeaderSize:
		return nil, r.invalid("exceeds the file")
	}

	r.payload = slices.Grow(r.payload[:0], int(h.length))[:h.length]
	if err := r.read(r.payload); err != nil {
		return nil, err
	}
	if disk.Checksum(r.payload) != h.checksum {
		return nil, r.invalid("has a wrong checksum")
	}

	r.index++
	r.lastBatchAt = r.end
	r.end += HeaderSize + int64(h.length)
	return r.payload, nil
}

// read fills b. A file that ends too early counts as corrupt.
func (r *segmentReader) read(b []byte) error {
	_, err := io.ReadFull(r.in, b)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return r.invalid("exceeds the file")
	}
	return err
}

// invalid returns an error that reports the next batch as corrupt.
func (r *segmentReader) invalid(why string) error {
	return fmt.Errorf("%w: batch %d at byte %d %s", disk.ErrCorrupt, r.index, r.end, why)
}
