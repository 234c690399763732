// Package bucket provides the places where backups are kept: a directory, and a prefix in S3. Both implement
// backup.Bucket. Only the holdfast command imports the package, so other binaries and tests do without the
// S3 client.
//
// This package is not a supported API: it may change in any release.
package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/backup"
)

// Open returns the bucket at a URL: the path of a directory, or s3://BUCKET/PREFIX. It reads and writes nothing.
func Open(url string) (backup.Bucket, error) {
	switch scheme, _, hasScheme := strings.Cut(url, "://"); {
	case hasScheme && scheme == "s3":
		return openS3(url)
	case hasScheme || url == "" || strings.HasPrefix(url, "s3:"):
		return nil, fmt.Errorf("%q: want the path of a directory, or s3://BUCKET/PREFIX", url)
	}
	return detach(directory(url), url, attemptTimeout), nil
}

// directory is a bucket in a file system. Only the user may read its files.
type directory string

func (d directory) path(name string) string {
	return filepath.Join(string(d), filepath.FromSlash(name))
}

// Put implements backup.Bucket.
func (d directory) Put(ctx context.Context, name string, data []byte) error {
	path := d.path(name)
	if err := errors.Join(ctx.Err(), makeDirectory(filepath.Dir(path))); err != nil {
		return err
	}

	// The temporary name is unique, because several processes may write the same file.
	f, err := os.CreateTemp(filepath.Dir(path), "*-"+filepath.Base(path)+backup.PartialSuffix)
	if err != nil {
		return err
	}
	// Once ctx is done, the rename is skipped, because the caller may already have cleaned up after a failure.
	err = datadir.WriteAndRename(ctx, f, path, data)
	if err == nil {
		return nil
	}

	if removeErr := os.Remove(f.Name()); !errors.Is(removeErr, fs.ErrNotExist) {
		return errors.Join(err, removeErr)
	}
	return err
}

// makeDirectory is like os.MkdirAll, but syncs the new names.
func makeDirectory(path string) error {
	_, err := os.Stat(path)
	if err == nil {
		return nil
	}
	isRoot := path == filepath.Dir(path)
	if !errors.Is(err, fs.ErrNotExist) || isRoot {
		return err
	}

	if err := makeDirectory(filepath.Dir(path)); err != nil {
		return err
	}
	if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return datadir.SyncDir(filepath.Dir(path))
}

// Get implements backup.Bucket.
func (d directory) Get(ctx context.Context, name string, offset, size int64) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	f, err := os.Open(d.path(name))
	if err != nil {
		return nil, err
	}
	defer f.Close()

	data := make([]byte, size)
	if _, err = f.ReadAt(data, offset); errors.Is(err, io.EOF) {
		err = fmt.Errorf("read %s: %w", f.Name(), io.ErrUnexpectedEOF)
	}
	return data, err
}

// List implements backup.Bucket.
func (d directory) List(_ context.Context, dir string) (map[string]backup.File, error) {
	entries, err := os.ReadDir(d.path(dir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	files := map[string]backup.File{}
	for _, e := range entries {
		info, err := e.Info()
		if errors.Is(err, fs.ErrNotExist) {
			continue // the file was deleted meanwhile
		}
		if err != nil {
			return nil, err
		}
		files[dir+e.Name()] = backup.File{Size: info.Size(), Modified: info.ModTime()}
	}
	return files, nil
}

// Delete implements backup.Bucket. It syncs the directory, so that a crash cannot bring back a manifest whose objects
// are gone.
func (d directory) Delete(_ context.Context, name string) error {
	err := os.Remove(d.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return datadir.SyncDir(filepath.Dir(d.path(name)))
}
