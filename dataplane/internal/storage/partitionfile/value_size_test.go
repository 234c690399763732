package partitionfile

import (
	"bytes"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// The value is damaged, so any read of it would fail.
func TestOmittedValueIsNotRead(t *testing.T) {
	t.Parallel()
	value := strings.Repeat("large", 2000)
	f := newTestFile(t, put(1, "k", value))
	writeByte(t, f.path, bytes.Index(readFile(t, f.path), []byte(value))+100, 0)

	var scan Iterator
	if err := scan.Begin(f.File, ForList); err != nil {
		t.Fatal(err)
	}
	defer scan.Close()
	if err := scan.Seek(nil); err != nil {
		t.Fatal(err)
	}
	if i, err := scan.Item(len(value) - 1); err != nil || i.Size != len(value) {
		t.Errorf("scan: got size %d and %v, want %d", i.Size, err, len(value))
	}
	if _, size, _, _, err := f.Get(ForRequest, []byte("k"), len(value)-1); err != nil || size != len(value) {
		t.Errorf("get: got size %d and %v, want %d", size, err, len(value))
	}
	if _, err := scan.Item(len(value)); !disk.IsCorrupt(err) {
		t.Errorf("scan with room for the value: got %v, want corruption", err)
	}
}
