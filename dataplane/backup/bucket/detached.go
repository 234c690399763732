package bucket

import (
	"context"
	"io"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/backup"
)

// maxCalls limits the calls of a bucket that run or hang. Each occupies a thread.
const maxCalls = 16

// detached makes the calls of a bucket in goroutines of their own, and abandons those that hang.
type detached struct {
	bucket  backup.Bucket
	url     string
	timeout time.Duration
	calls   chan struct{} // a semaphore that each call holds until it returns
}

func detach(b backup.Bucket, url string, timeout time.Duration) detached {
	return detached{bucket: b, url: url, timeout: timeout, calls: make(chan struct{}, maxCalls)}
}

// await returns the result of a call, unless ctx is done or the timeout passes. If access is denied, the error names
// the owner of the file, because a command that another user has run is the usual cause.
func await[T any](ctx context.Context, d detached, name string, call func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	result, err := backup.AwaitFile(ctx, d.calls, name+" in "+d.url, call)
	return result, datadir.Explain(err)
}

// Put implements backup.Bucket.
func (d detached) Put(ctx context.Context, name string, data []byte) error {
	_, err := await(ctx, d, name, func(ctx context.Context) (any, error) { return nil, d.bucket.Put(ctx, name, data) })
	return err
}

// Upload implements backup.Bucket.
func (d detached) Upload(ctx context.Context, name string, data io.ReaderAt, size int64) error {
	_, err := await(ctx, d, name, func(ctx context.Context) (any, error) {
		return nil, d.bucket.Upload(ctx, name, data, size)
	})
	return err
}

// Get implements backup.Bucket.
func (d detached) Get(ctx context.Context, name string, offset, size int64) ([]byte, error) {
	return await(ctx, d, name, func(ctx context.Context) ([]byte, error) {
		return d.bucket.Get(ctx, name, offset, size)
	})
}

// List implements backup.Bucket.
func (d detached) List(ctx context.Context, dir string) (map[string]backup.File, error) {
	return await(ctx, d, dir, func(ctx context.Context) (map[string]backup.File, error) {
		return d.bucket.List(ctx, dir)
	})
}

// ListAfter implements backup.Bucket.
func (d detached) ListAfter(ctx context.Context, prefix, after string, limit int) ([]backup.NamedFile, error) {
	return await(ctx, d, prefix, func(ctx context.Context) ([]backup.NamedFile, error) {
		return d.bucket.ListAfter(ctx, prefix, after, limit)
	})
}

// Delete implements backup.Bucket.
func (d detached) Delete(ctx context.Context, name string) error {
	_, err := await(ctx, d, name, func(ctx context.Context) (any, error) { return nil, d.bucket.Delete(ctx, name) })
	return err
}
