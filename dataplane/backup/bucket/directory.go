// Package bucket provides the places where backups are kept: a directory, and a prefix in S3. Both implement
// backup.Bucket. Only the holdfast command imports the package, so other binaries and tests do without the
// S3 client.
//
// This package is not a supported API: it may change in any release.
package bucket

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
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
	return d.Upload(ctx, name, bytes.NewReader(data), int64(len(data)))
}

// Upload implements backup.Bucket.
func (d directory) Upload(ctx context.Context, name string, data io.ReaderAt, size int64) error {
	path := d.path(name)
	if err := errors.Join(ctx.Err(), makeDirectory(filepath.Dir(path))); err != nil {
		return err
	}

	// The temporary name is unique, because several processes may write the same file.
	f, err := os.CreateTemp(filepath.Dir(path), "*-"+filepath.Base(path)+backup.PartialSuffix)
	if err != nil {
		return err
	}
	if _, err := io.CopyN(f, io.NewSectionReader(data, 0, size), size); err != nil {
		return errors.Join(err, f.Close(), os.Remove(f.Name()))
	}

	// Once ctx is done, the rename is skipped, because the caller may already have cleaned up after a failure.
	err = datadir.WriteAndRename(ctx, f, path, nil /* content */)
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

// ListAfter implements backup.Bucket.
func (d directory) ListAfter(ctx context.Context, prefix, after string, limit int) ([]backup.NamedFile, error) {
	var files []backup.NamedFile
	root := path.Dir(prefix)
	err := fs.WalkDir(os.DirFS(string(d)), root, func(name string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return ignoreMissing(err)
		case len(files) == limit:
			return fs.SkipAll
		case e.IsDir() && name != root && !strings.HasPrefix(name, prefix):
			return fs.SkipDir
		case e.IsDir() && name+"/" < after && !strings.HasPrefix(after, name+"/"):
			return fs.SkipDir
		case e.IsDir() || name <= after || !strings.HasPrefix(name, prefix):
			return ctx.Err()
		}

		info, err := e.Info()
		if err != nil {
			return ignoreMissing(err)
		}
		file := backup.File{Size: info.Size(), Modified: info.ModTime()}
		files = append(files, backup.NamedFile{Name: name, File: file})
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", d.path(root), err)
	}
	return files, nil
}

// ignoreMissing drops the error about a file that does not exist, or no longer.
func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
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
	if err := datadir.SyncDir(filepath.Dir(d.path(name))); err != nil {
		return ignoreMissing(err)
	}

	// As in S3, a nested directory disappears with its last file. Removing one that is not empty fails.
	for dir := path.Dir(name); strings.Contains(dir, "/"); dir = path.Dir(dir) {
		if os.Remove(d.path(dir)) != nil {
			break
		}
	}
	return nil
}
