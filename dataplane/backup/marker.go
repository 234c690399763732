package backup

import (
	"context"
	"errors"
	"io/fs"
)

// MarkerPath is an empty file that distinguishes a repository from an empty mount point. Only Init stores it.
const MarkerPath = backupsDir + ".repository"

// ErrNotInitialized means that a URL lacks the file that Init stores.
var ErrNotInitialized = errors.New("the URL has no initialized repository. " +
	"Is its file system mounted? Only if the URL is new, run holdfast backup init URL")

// Init marks the bucket as the intended place of backups. It changes no backup.
func (r Repository) Init(ctx context.Context) error { return r.Bucket.Put(ctx, MarkerPath, nil) }

// CheckInitialized returns ErrNotInitialized unless Init has marked the bucket. It writes nothing.
func (r Repository) CheckInitialized(ctx context.Context) error {
	files, err := r.Bucket.List(ctx, backupsDir)
	if err != nil {
		return err
	}
	if _, exists := files[MarkerPath]; !exists {
		return ErrNotInitialized
	}
	return nil
}

// checkMounted is like CheckInitialized for a directory. With S3, it sends no request and always succeeds.
func (r Repository) checkMounted(ctx context.Context) error {
	_, err := r.Bucket.Get(ctx, MarkerPath, 0 /* offset */, 0 /* size */)
	if errors.Is(err, fs.ErrNotExist) {
		return ErrNotInitialized
	}
	return err
}

// checkWritable stores a file and deletes it again. The file is not empty, because a full disk might accept that.
func (r Repository) checkWritable(ctx context.Context) error {
	const probePath, probeBytes = changesDir + ".probe", 64 << 10
	if err := r.Bucket.Put(ctx, probePath, make([]byte, probeBytes)); err != nil {
		return err
	}
	_ = r.Bucket.Delete(ctx, probePath) // the nodes may lack the permission, and the next probe replaces the file
	return nil
}

// Exists reports whether the bucket has the mark of Init, or at least one backup. Nodes require the mark itself,
// because nobody watches them, and an earlier release may have stored a backup below an empty mount point.
func (r Repository) Exists(ctx context.Context) (bool, error) {
	files, err := r.Bucket.List(ctx, backupsDir)
	_, isMarked := files[MarkerPath]
	return isMarked || len(backupNames(files)) > 0, err
}
