package capture

import (
	"testing"
	"testing/synctest"
	"time"
)

// slowSnapshot is the snapshot of a cold file on a busy disk.
type slowSnapshot struct{ Snapshot }

func (slowSnapshot) Next() ([]byte, error) {
	<-time.After(3 * time.Second)
	return make([]byte, 64<<10), nil
}

func TestPieceOfSlowSnapshotArrivesInTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := session{snapshot: slowSnapshot{}}
		began := time.Now()
		piece, _, err := s.read(0, maxPieceBytes)
		if took := time.Since(began); err != nil || len(piece) == 0 || took >= kindPiece.timeout() {
			t.Errorf("got %d bytes after %v, %v; want a piece within %v", len(piece), took, err, kindPiece.timeout())
		}
	})
}
