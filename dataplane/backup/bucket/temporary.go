package bucket

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
)

// Temporary is a bucket that lasts only as long as the process. It appends its files to one file without a name, so
// the kernel frees the space however the process ends, and no copy of the keys is ever left behind.
type Temporary struct {
	dir  string
	data *os.File

	mu    sync.Mutex // mu guards the fields below
	end   int64      // the offset for the next file
	files map[string]temporaryFile
}

type temporaryFile struct {
	backup.File
	offset int64
}

// NewTemporary returns an empty bucket on the file system of dir. The caller closes it.
func NewTemporary(dir string) (*Temporary, error) {
	data, err := os.CreateTemp(dir, "holdfast-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(data.Name()); err != nil {
		return nil, errors.Join(err, data.Close())
	}
	return &Temporary{dir: dir, data: data, files: map[string]temporaryFile{}}, nil
}

// Close frees the bucket's space.
func (t *Temporary) Close() error { return t.data.Close() }

// FreeSpace returns how many more bytes the bucket can take.
func (t *Temporary) FreeSpace() (int64, error) { return storage.FreeSpace(t.dir) }

// Put implements backup.Bucket.
func (t *Temporary) Put(ctx context.Context, name string, data []byte) error {
	return t.Upload(ctx, name, bytes.NewReader(data), int64(len(data)))
}

// Upload implements backup.Bucket.
func (t *Temporary) Upload(ctx context.Context, name string, data io.ReaderAt, size int64) error {
	if err := ctx.Err(); err != nil {
		return err
	}

	t.mu.Lock()
	offset := t.end
	t.end += size
	t.mu.Unlock()

	if _, err := io.CopyN(io.NewOffsetWriter(t.data, offset), io.NewSectionReader(data, 0, size), size); err != nil {
		return err
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.files[name] = temporaryFile{File: backup.File{Size: size, Modified: time.Now()}, offset: offset}
	return nil
}

// Get implements backup.Bucket.
func (t *Temporary) Get(ctx context.Context, name string, offset, size int64) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	t.mu.Lock()
	f, exists := t.files[name]
	t.mu.Unlock()
	if !exists {
		return nil, fmt.Errorf("read %s: %w", name, fs.ErrNotExist)
	}
	if offset+size > f.Size {
		return nil, fmt.Errorf("read %s: %w", name, io.ErrUnexpectedEOF)
	}

	data := make([]byte, size)
	_, err := t.data.ReadAt(data, f.offset+offset)
	return data, err
}

// List implements backup.Bucket.
func (t *Temporary) List(_ context.Context, dir string) (map[string]backup.File, error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	files := map[string]backup.File{}
	for name, f := range t.files {
		if rest, ok := strings.CutPrefix(name, dir); ok {
			entry, _, _ := strings.Cut(rest, "/")
			files[dir+entry] = f.File
		}
	}
	return files, nil
}

// ListAfter implements backup.Bucket.
func (t *Temporary) ListAfter(_ context.Context, dir, after string, limit int) (files []backup.NamedFile, _ error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, name := range slices.Sorted(maps.Keys(t.files)) {
		if strings.HasPrefix(name, dir) && name > after && len(files) < limit {
			files = append(files, backup.NamedFile{Name: name, File: t.files[name].File})
		}
	}
	return files, nil
}

// Delete implements backup.Bucket. Only Close frees the file's space.
func (t *Temporary) Delete(_ context.Context, name string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.files, name)
	return nil
}
