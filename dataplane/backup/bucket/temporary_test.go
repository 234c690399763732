package bucket

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"testing"
)

func TestTemporaryBucketLeavesNoFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	b, err := NewTemporary(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()

	ctx := t.Context()
	err = errors.Join(b.Put(ctx, "objects/a", []byte("old")), b.Put(ctx, "objects/a", []byte("0123456789")),
		b.Put(ctx, "objects/gone", []byte("x")), b.Delete(ctx, "objects/gone"), b.Put(ctx, "backups/b", nil))
	if err != nil {
		t.Fatal(err)
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("the directory has %v, %v; want nothing that a killed process would leave", entries, err)
	}

	if part, err := b.Get(ctx, "objects/a", 2, 3); err != nil || string(part) != "234" {
		t.Errorf("got %q, %v; want 234", part, err)
	}
	if _, err := b.Get(ctx, "objects/a", 8, 3); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("read beyond the end: got %v", err)
	}
	if _, err := b.Get(ctx, "objects/gone", 0, 1); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("read of a deleted file: got %v", err)
	}

	if files, _ := b.List(ctx, "objects/"); len(files) != 1 || files["objects/a"].Size != 10 {
		t.Errorf("got the files %v, want objects/a with 10 bytes", files)
	}
	if files, _ := b.ListAfter(ctx, "", "backups/b", 5); len(files) != 1 || files[0].Name != "objects/a" {
		t.Errorf("got the files %v, want objects/a", files)
	}
}
