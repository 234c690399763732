package restore

import (
	"bufio"
	"cmp"
	"container/heap"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"maps"
	"os"
	"slices"
)

const (
	// recordOverhead is the memory that a record takes in a map, besides its key and its value.
	recordOverhead = 96
	// spillBufferBytes is the size of the writes to the temporary file.
	spillBufferBytes = 256 << 10
	// fieldHeaderBytes is the size of the length and the checksum that precede a key or a value in that file.
	fieldHeaderBytes = 4 + crc32.Size
)

var errSpillDamaged = errors.New("the temporary file of the restore is damaged")

// sorter keeps the last value of each key in several tables, and returns each table in key order. It is an external
// merge sort: whenever its memory is full, it writes the tables to a temporary file as sorted runs.
//
// The file has no name, so a crash leaves nothing behind. Its key exists only in memory, so the contents of an
// encrypted backup never reach the disk as plain text.
//
// After the last put, any number of goroutines may read.
type sorter struct {
	dir      string // the directory of the temporary file; "" means that of the system
	maxBytes int

	tables []table
	bytes  int // the memory that all tables take

	file      *os.File // nil before the first spill
	fileBytes int64
	cipher    cipher.Block
}

type table struct {
	recent map[string][]byte
	runs   []run // the oldest first
}

// run is a part of the temporary file that contains records in key order.
type run struct{ offset, size int64 }

type record struct {
	key   string
	value []byte
}

// put sets the value of a key. The sorter retains the value.
func (s *sorter) put(index int, key string, value []byte) error {
	t := &s.tables[index]
	if t.recent == nil {
		t.recent = map[string][]byte{}
	}
	old, isKnown := t.recent[key]
	if !isKnown {
		s.bytes += recordOverhead + len(key)
	}
	t.recent[key] = value
	s.bytes += cap(value) - cap(old)

	if s.bytes <= s.maxBytes {
		return nil
	}
	if err := s.spill(); err != nil {
		return fmt.Errorf("sort the changes in %s: %w", cmp.Or(s.dir, "TMPDIR"), err)
	}
	return nil
}

// spill moves the records from memory to the file.
func (s *sorter) spill() error {
	if s.file == nil {
		if err := s.createFile(); err != nil {
			return err
		}
	}

	w := bufio.NewWriterSize(s.file, spillBufferBytes)
	var encoded []byte
	for i := range s.tables {
		t := &s.tables[i]
		if len(t.recent) == 0 {
			continue
		}

		r := run{offset: s.fileBytes}
		stream := s.keyStream(r)
		for _, key := range slices.Sorted(maps.Keys(t.recent)) {
			encoded = appendField(encoded[:0], []byte(key))
			encoded = appendField(encoded, t.recent[key])
			stream.XORKeyStream(encoded, encoded)
			_, _ = w.Write(encoded) // Flush returns the error
			r.size += int64(len(encoded))
		}

		s.fileBytes += r.size
		t.runs = append(t.runs, r)
		t.recent = nil
	}
	s.bytes = 0
	return w.Flush()
}

func (s *sorter) createFile() (err error) {
	var key [32]byte
	_, _ = rand.Read(key[:]) // it never fails
	if s.cipher, err = aes.NewCipher(key[:]); err != nil {
		return err
	}

	if s.file, err = os.CreateTemp(s.dir, "holdfast-restore-*.tmp"); err != nil {
		return err
	}
	_ = os.Remove(s.file.Name()) // Windows cannot remove an open file, so close tries again
	return nil
}

func (s *sorter) close() {
	if s.file != nil {
		_ = s.file.Close() // nothing in the file is needed any more
		_ = os.Remove(s.file.Name())
	}
}

// keyStream returns the cipher of a run, whose offset serves as the nonce.
func (s *sorter) keyStream(r run) cipher.Stream {
	var counter [aes.BlockSize]byte
	binary.BigEndian.PutUint64(counter[:], uint64(r.offset))
	return cipher.NewCTR(s.cipher, counter[:]) //nolint:gosec // the counter is not constant: it begins with the offset
}

func appendField(b, field []byte) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(len(field)))
	b = binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(field))
	return append(b, field...)
}

// all returns the newest record of each key in a table, in key order.
func (s *sorter) all(index int) iter.Seq2[record, error] {
	return func(yield func(record, error) bool) {
		t := &s.tables[index]
		recent := slices.Sorted(maps.Keys(t.recent))
		spilled, err := s.openRuns(t.runs)

		for err == nil && len(recent)+len(spilled) > 0 {
			var next record
			isRecentFirst := len(spilled) == 0 || (len(recent) > 0 && recent[0] <= spilled[0].key)
			if isRecentFirst {
				next = record{key: recent[0], value: t.recent[recent[0]]}
				recent = recent[1:]
				_, err = spilled.take(next.key)
			} else {
				next.key = spilled[0].key
				next.value, err = spilled.take(next.key)
			}
			if err == nil && !yield(next, nil) {
				return
			}
		}
		if err != nil {
			yield(record{}, err)
		}
	}
}

func (s *sorter) openRuns(runs []run) (readers runReaders, _ error) {
	for _, r := range runs {
		plain := cipher.StreamReader{S: s.keyStream(r), R: io.NewSectionReader(s.file, r.offset, r.size)}
		reader := &runReader{input: bufio.NewReader(plain), offset: r.offset, bytesLeft: r.size}
		if err := reader.readKey(); err != nil {
			return nil, err
		}
		heap.Push(&readers, reader)
	}
	return readers, nil
}

// runReader waits between the key and the value of a record, so that a merge holds only one value at a time.
type runReader struct {
	input     *bufio.Reader
	offset    int64 // where the run begins, which is higher for a newer run
	bytesLeft int64
	key       string
}

func (r *runReader) readKey() error {
	key, err := r.readField()
	r.key = string(key)
	return err
}

func (r *runReader) readField() ([]byte, error) {
	var header [fieldHeaderBytes]byte
	if _, err := io.ReadFull(r.input, header[:]); err != nil {
		return nil, fmt.Errorf("%w: %w", errSpillDamaged, err)
	}
	size := int64(binary.BigEndian.Uint32(header[:]))
	r.bytesLeft -= fieldHeaderBytes + size
	if r.bytesLeft < 0 {
		return nil, errSpillDamaged
	}

	field := make([]byte, size)
	if _, err := io.ReadFull(r.input, field); err != nil {
		return nil, fmt.Errorf("%w: %w", errSpillDamaged, err)
	}
	if crc32.ChecksumIEEE(field) != binary.BigEndian.Uint32(header[fieldHeaderBytes-crc32.Size:]) {
		return nil, errSpillDamaged
	}
	return field, nil
}

// runReaders is a heap of the runs that have records left. It is ordered by key, and then from old to new.
type runReaders []*runReader

// take moves all runs past a key, and returns its newest value. No run may be at a lower key.
func (h *runReaders) take(key string) (value []byte, err error) {
	for len(*h) > 0 && (*h)[0].key == key {
		first := (*h)[0]
		if value, err = first.readField(); err != nil {
			return nil, err
		}
		if first.bytesLeft == 0 {
			heap.Pop(h)
			continue
		}
		if err := first.readKey(); err != nil {
			return nil, err
		}
		heap.Fix(h, 0)
	}
	return value, nil
}

// Len implements heap.Interface.
func (h *runReaders) Len() int { return len(*h) }

// Less implements heap.Interface.
func (h *runReaders) Less(i, j int) bool {
	a, b := (*h)[i], (*h)[j]
	return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.offset, b.offset)) < 0
}

// Swap implements heap.Interface.
func (h *runReaders) Swap(i, j int) { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }

// Push implements heap.Interface.
func (h *runReaders) Push(r any) { *h = append(*h, r.(*runReader)) }

// Pop implements heap.Interface.
func (h *runReaders) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
