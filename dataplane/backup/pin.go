package backup

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/transport/wait"
)

// Two kinds of empty files protect a backup from deletion. A pin stays until an operator removes it. A reader's file
// belongs to a restore or a verification, and expires unless that process keeps renewing it.

// readerGrace is how long pruning spares a backup after its reader was last seen, so that a restore that failed
// in the evening can continue in the morning.
const readerGrace = 24 * time.Hour

// ErrProtected means that a backup is pinned, or is being read.
var ErrProtected = errors.New("the backup is protected")

func pinPath(name string) string { return backupsDir + name + pinSuffix }

// protectedBy returns the name of the backup that a pin or a reader's file protects. It returns "" for other files.
func protectedBy(file string) string {
	if name, isPin := strings.CutSuffix(path.Base(file), pinSuffix); isPin {
		return name
	}
	if reader, isReader := strings.CutSuffix(path.Base(file), readerSuffix); isReader {
		return strings.TrimSuffix(reader, path.Ext(reader)) // the extension is the reader's random suffix
	}
	return ""
}

// checkUnprotected returns ErrProtected if a backup has a pin, or a reader that was seen within grace.
func checkUnprotected(files map[string]File, name string, grace time.Duration) error {
	if _, isPinned := files[pinPath(name)]; isPinned {
		return fmt.Errorf("%w: run holdfast backup unpin URL %s first", ErrProtected, name)
	}
	if hasReader(files, name, grace) {
		return fmt.Errorf("%w: a restore or a verification reads %s, or has failed in the last %v",
			ErrProtected, name, grace)
	}
	return nil
}

// hasReader reports whether a reader of a backup was seen within grace.
func hasReader(files map[string]File, name string, grace time.Duration) bool {
	for file, f := range files {
		if strings.HasSuffix(file, readerSuffix) && protectedBy(file) == name && time.Since(f.Modified) < grace {
			return true
		}
	}
	return false
}

func (r Repository) checkExists(ctx context.Context, name string) error {
	files, err := r.Bucket.List(ctx, backupsDir)
	if err != nil {
		return err
	}
	if _, exists := files[manifestPath(name)]; !exists {
		return fmt.Errorf("%q: %w; holdfast backup list shows the names", name, ErrNotFound)
	}
	return nil
}

// protect stores a pin or a reader's file. If the manifest still exists afterwards, any concurrent deleteManifest is
// certain to see that file.
func (r Repository) protect(ctx context.Context, name, file string) error {
	if err := r.checkExists(ctx, name); err != nil {
		return err
	}
	if err := r.Bucket.Put(ctx, file, nil); err != nil {
		return err
	}

	err := r.checkExists(ctx, name)
	if errors.Is(err, ErrNotFound) {
		// The backup was deleted meanwhile. Try to remove the file here, because deletions leave a pin without a
		// manifest alone, in case its backup is still being copied in.
		_ = r.Bucket.Delete(ctx, file)
	}
	return err
}

// deleteManifest deletes a manifest. A bucket has no transactions, so deleteManifest then looks for a protection
// that was added in the meantime, and puts the manifest back if it finds one.
func (r Repository) deleteManifest(ctx context.Context, files map[string]File, name string) error {
	file := manifestPath(name)
	data, errRead := r.Bucket.Get(ctx, file, 0, min(files[file].Size, maxManifestBytes))
	if err := r.Bucket.Delete(ctx, file); err != nil {
		return err
	}
	if errRead != nil {
		return nil // an unreadable manifest can be deleted too, but cannot be put back
	}

	files, err := r.Bucket.List(ctx, backupsDir)
	if err != nil {
		return err
	}
	errProtected := checkUnprotected(files, name, pendingTimeout)
	if errProtected != nil {
		if err := r.Bucket.Put(ctx, file, data); err != nil {
			return err
		}
	}
	return errProtected
}

// Pin keeps a backup until Unpin: Prune skips it, and Delete rejects it.
func (r Repository) Pin(ctx context.Context, name string) error {
	return r.protect(ctx, name, pinPath(name))
}

// Unpin removes the pin of a backup, if it has one.
func (r Repository) Unpin(ctx context.Context, name string) error {
	if err := r.checkExists(ctx, name); err != nil {
		return err
	}
	return r.Bucket.Delete(ctx, pinPath(name))
}

// BeginReading protects a backup from deletion until the caller calls end. If the caller will return to the
// backup, Prune spares it for another readerGrace, as it does after a crash.
func (r Repository) BeginReading(ctx context.Context, name string) (end func(willReturn bool), err error) {
	file := backupsDir + name + "." + randomSuffix() + readerSuffix
	if err := r.protect(ctx, name, file); err != nil {
		return nil, err
	}

	running, stop := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for wait.Sleep(running, pendingInterval) {
			_ = r.Bucket.Put(running, file, nil) // the file outlasts many failed renewals
		}
	})

	return func(willReturn bool) {
		stop()
		renewing.Wait()
		if !willReturn {
			cleaning, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
			defer cancel()
			_ = r.Bucket.Delete(cleaning, file) // otherwise the file expires
		}
	}, nil
}
