package capture

import (
	"encoding/binary"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// Replay tracks the state of each partition while stored pieces of entries are read. It proves that they continue
// the points at which it began.
type Replay []Point

// Advance moves a partition past a piece. It returns the piece without the entries that the partition had already
// passed, or nil if no entry is left.
func (r Replay) Advance(id partition.ID, piece []byte) ([]byte, error) {
	if uint64(id) >= uint64(len(r)) || len(piece) <= hashBytes {
		return nil, fmt.Errorf("a piece of entries of %s has %d bytes, and there are %d partitions",
			id, len(piece), len(r))
	}
	at := &r[id]
	hashBefore := at.Hash
	hash := binary.LittleEndian.Uint64(piece)
	newBytes := 0

	for rest := piece[hashBytes:]; len(rest) > 0; {
		e, left, err := entry.DecodeEntry(rest)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", id, err)
		}
		follows := e.Sequence == at.Position.Sequence+1 && hash == at.Hash
		isPassed := e.Sequence <= at.Position.Sequence && newBytes == 0
		if !follows && !isPassed {
			return nil, fmt.Errorf("%s: entry %d does not follow entry %d", id, e.Sequence, at.Position.Sequence)
		}

		hash = partitionfile.NextHash(hash, &e)
		if follows {
			at.Position = e.Position
			at.Hash = hash
			newBytes += len(rest) - len(left)
		}
		rest = left
	}

	switch newBytes {
	case 0:
		return nil, nil
	case len(piece) - hashBytes:
		return piece, nil
	default:
		return append(beginEntries(hashBefore), piece[len(piece)-newBytes:]...), nil
	}
}

// Verify checks that every partition has reached its point.
func (r Replay) Verify(points []Point) error {
	if len(r) != len(points) {
		return fmt.Errorf("the recovery point has %d partitions, want %d", len(points), len(r))
	}
	for id, want := range points {
		if err := verifyPoint(r[id], want); err != nil {
			return fmt.Errorf("%s: %w", partition.ID(id), err)
		}
	}
	return nil
}
