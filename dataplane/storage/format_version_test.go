package storage

import (
	"errors"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
)

// TestUnsupportedFormatErrorsNameVersions checks that each error for another version's data names
// both versions.
func TestUnsupportedFormatErrorsNameVersions(t *testing.T) {
	t.Parallel()
	withVersion99 := func(encoded []byte) []byte {
		body := append([]byte(nil), encoded[:len(encoded)-4]...)
		body[0] = 99
		return disk.AppendChecksum(body, 0)
	}
	_, meta := decodeFileMeta(withVersion99((&fileMeta{}).encode()))
	chunk := decodeChunk(withVersion99(disk.AppendChecksum(beginChunk(1, 0), 0)), 1, func(*chunkItem) error { return nil })
	_, store := decodeStoreState([]byte(`{"format_version": 99}`))
	for what, err := range map[string]error{"partition file": meta, "snapshot": chunk, "store.json": store} {
		if !errors.Is(err, ErrUnsupportedFormat) || !strings.Contains(err.Error(), "version 99, this program knows ") {
			t.Errorf("%s: %v, want ErrUnsupportedFormat with both versions", what, err)
		}
	}
}
