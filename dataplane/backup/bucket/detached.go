package bucket

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
)

const (
	// maxCalls limits the calls of a directory that run or hang. Each has a thread.
	maxCalls = 16
	// abandonAfter is how long a call may still take after its context is done.
	abandonAfter = 500 * time.Millisecond
)

// detached makes the calls of a bucket in goroutines of their own, and abandons those that hang. Nothing can
// interrupt a system call on a dead NFS mount.
type detached struct {
	bucket backup.Bucket
	url    string
	calls  chan struct{} // calls has an element for each call that has not returned
}

func detach(b backup.Bucket, url string) detached {
	return detached{bucket: b, url: url, calls: make(chan struct{}, maxCalls)}
}

// await returns the result of a call, unless ctx is done or attemptTimeout passes.
func await[T any](ctx context.Context, d detached, name string, call func(context.Context) (T, error)) (none T, _ error) {
	if err := ctx.Err(); err != nil {
		return none, err
	}
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	var result T
	done := make(chan error, 1)
	select {
	case d.calls <- struct{}{}:
		go func() {
			var err error
			result, err = call(ctx)
			<-d.calls
			done <- err
		}()
	case <-ctx.Done():
	}
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
	}
	select {
	case err := <-done:
		return result, err
	case <-time.After(abandonAfter):
		return none, fmt.Errorf("%s in %s: the file system does not respond: %w", name, d.url, ctx.Err())
	}
}

// Put implements backup.Bucket.
func (d detached) Put(ctx context.Context, name string, data []byte) error {
	_, err := await(ctx, d, name, func(ctx context.Context) (any, error) { return nil, d.bucket.Put(ctx, name, data) })
	return err
}

// Get implements backup.Bucket.
func (d detached) Get(ctx context.Context, name string, offset, size int64) ([]byte, error) {
	return await(ctx, d, name, func(ctx context.Context) ([]byte, error) { return d.bucket.Get(ctx, name, offset, size) })
}

// List implements backup.Bucket.
func (d detached) List(ctx context.Context, dir string) (map[string]backup.File, error) {
	return await(ctx, d, dir, func(ctx context.Context) (map[string]backup.File, error) { return d.bucket.List(ctx, dir) })
}

// Delete implements backup.Bucket.
func (d detached) Delete(ctx context.Context, name string) error {
	_, err := await(ctx, d, name, func(ctx context.Context) (any, error) { return nil, d.bucket.Delete(ctx, name) })
	return err
}
