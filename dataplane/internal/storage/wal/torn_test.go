package wal

import (
	"bytes"
	"slices"
	"testing"
)

// tornSalt begins with a zero byte on disk, which looks like a lost sector if a batch begins in a sector's last byte.
const tornSalt = 0x1122334455660100

// lastBatch returns batch 7, followed by the preallocated zeros.
func lastBatch(payload []byte) []byte {
	batch := append(make([]byte, HeaderSize), payload...)
	putBatchHeader(batch, tornSalt, 7)
	return append(batch, make([]byte, 2*sectorSize)...)
}

var batchOffsets = []int64{0, 100, sectorSize - HeaderSize, sectorSize - 10, sectorSize - 2}

func TestBatchWithLostSectorsIsTorn(t *testing.T) {
	t.Parallel()
	const payloadSize = 3 * sectorSize
	batch := lastBatch(bytes.Repeat([]byte("x"), payloadSize))

	for _, offset := range batchOffsets {
		const sectors = 4
		for lost := 1; lost < 1<<sectors; lost++ {
			file := append(make([]byte, offset), batch...)
			for sector := range sectors {
				if lost&(1<<sector) != 0 {
					clear(file[sector*sectorSize:][:sectorSize])
				}
			}

			// At the last offset, the first sector holds only one bit of the batch.
			isOneBitOfHeader := offset == sectorSize-2 && lost&3 == 1
			if isTornBatch(file[offset:], offset, tornSalt, 7) == isOneBitOfHeader {
				t.Errorf("offset %d, lost sectors %04b: want torn = %t", offset, lost, !isOneBitOfHeader)
			}
		}
	}

	for length := range HeaderSize + payloadSize {
		if !isTornBatch(batch[:length], 0, tornSalt, 7) {
			t.Errorf("a file that ends after %d bytes of the batch counts as damaged", length)
		}
	}
}

func TestFlippedBitIsNeverTorn(t *testing.T) {
	t.Parallel()
	zeros := append(make([]byte, 2*sectorSize), 1)
	for _, payload := range [][]byte{[]byte("a short value"), zeros} {
		for _, offset := range append(slices.Clone(batchOffsets), sectorSize-1) {
			for bit := 0; bit < 8*(HeaderSize+len(payload)); bit += 1 + bit/1000 {
				batch := lastBatch(payload)
				batch[bit/8] ^= 1 << (bit % 8)
				if isTornBatch(batch, offset, tornSalt, 7) {
					t.Fatalf("offset %d, %d bytes: flipped bit %d passes for a torn write", offset, len(payload), bit)
				}
			}
		}
	}
}

func TestOtherDamageIsNotTorn(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(batch []byte){
		"garbage in the header":  func(b []byte) { copy(b, "garbage") },
		"garbage in the payload": func(b []byte) { copy(b[100:], "garbage") },
		"half a sector of zeros": func(b []byte) { clear(b[sectorSize:][:sectorSize/2]) },
		"a later write": func(b []byte) {
			clear(b[sectorSize:][:sectorSize])
			copy(b[len(b)-sectorSize:], "the next batch")
		},
	} {
		batch := lastBatch(bytes.Repeat([]byte("x"), 3*sectorSize))
		damage(batch)
		if isTornBatch(batch, 0, tornSalt, 7) {
			t.Errorf("%s passes for a torn write", name)
		}
	}
}
