package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Explain adds the cause to an error about a file that the process may not use. The system's error names the file,
// although the obstacle is often a directory above it. Other errors stay as they are.
func Explain(err error) error {
	failed, ok := errors.AsType[*fs.PathError](err)
	switch {
	case ok && errors.Is(failed, syscall.EROFS):
		return fmt.Errorf("%w; use a path on a writable volume, or with systemd add its directory to ReadWritePaths", err)
	case ok && errors.Is(failed, syscall.EACCES):
		if path, info := lastVisible(failed.Path); info != nil {
			return fmt.Errorf("%w; this process runs as user %d, and %s belongs to user %d and has mode %04o", err, os.Geteuid(), path, UserOf(info), info.Mode().Perm())
		}
	}
	return err
}

// maxLinks limits the symbolic links that lastVisible follows, because they may form a loop.
const maxLinks = 40

// lastVisible returns the last file or directory on the way to path that the process can see, or a nil FileInfo.
func lastVisible(path string) (string, fs.FileInfo) {
	path, err := filepath.Abs(path)
	for links := 0; err == nil && links < maxLinks; {
		info, statErr := os.Stat(path)
		parent := filepath.Dir(path)
		if statErr == nil || parent == path {
			return path, info
		}
		target, linkErr := os.Readlink(path)
		if linkErr == nil {
			links++
		}
		path = filepath.Join(parent, target) // without a link, target is empty
		if filepath.IsAbs(target) {
			path = target
		}
	}
	return "", nil
}
