package backup

import (
	"context"
	"errors"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// keyFileTimeout limits one read of the key file.
const keyFileTimeout = time.Minute

// destination opens the repository of a schedule on a node. It is not safe for concurrent use.
type destination struct {
	// BufferBytes is the node's Options.BufferBytes. It must be set before Run.
	BufferBytes int

	open       func(url string) (Repository, error)
	url        string
	repository Repository // the repository at url; it is reused, so that its limit on hanging calls spans all attempts

	readKeys func(path string) (Keys, error)
	keyFile  string
	keyReads chan struct{} // this semaphore is held while a read of keyFile runs or hangs
}

// Opener returns the initialized repository at a URL, with the keys of a file. It is not safe for concurrent use.
type Opener func(ctx context.Context, url, keyFile string) (Repository, error)

// NewOpener returns an Opener with the same limits on memory and on hanging calls as a node's schedule.
func NewOpener(open func(url string) (Repository, error), bufferBytes int) Opener {
	d := &destination{BufferBytes: bufferBytes, open: open, readKeys: ReadKeys}
	return func(ctx context.Context, url, keyFile string) (Repository, error) {
		return d.openRepository(ctx, partition.BackupSchedule{URL: url, EncryptionKeyFile: keyFile})
	}
}

// openRepository returns the repository of a schedule, which must be initialized. It reads the keys each time, so that
// rotating them requires no restart.
func (d *destination) openRepository(ctx context.Context, schedule partition.BackupSchedule) (Repository, error) {
	if d.open == nil {
		return Repository{}, errors.New("the node's configuration has no OpenRepository")
	}

	if schedule.URL != d.url {
		r, err := d.open(schedule.URL)
		if err != nil {
			return r, err
		}
		r.manifestMemory = (&capture.Options{BufferBytes: d.BufferBytes}).Scale(maxManifestBytes)
		r.summaries = map[NamedFile]Summary{}
		d.url = schedule.URL
		d.repository = r
	}

	r := d.repository
	err := r.CheckInitialized(ctx)
	if err == nil {
		r.Keys, err = d.loadKeys(ctx, schedule.EncryptionKeyFile)
	}
	return r, err
}

// loadKeys reads a key file. A read that hangs is a failure, so that the assignment passes to another node.
func (d *destination) loadKeys(ctx context.Context, path string) (Keys, error) {
	// Each path gets a new semaphore, so that a hanging read of the previous file does not block this one.
	if d.keyReads == nil || path != d.keyFile {
		d.keyFile = path
		d.keyReads = make(chan struct{}, 1)
	}
	ctx, cancel := context.WithTimeout(ctx, keyFileTimeout)
	defer cancel()
	return AwaitFile(ctx, d.keyReads, "encryption key file "+path, func(context.Context) (Keys, error) {
		return d.readKeys(path)
	})
}
