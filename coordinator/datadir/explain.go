package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Explain adds the likely cause to an error about a file that the process cannot access. The system's error names
// only the file, although the obstacle is often a directory above it. Other errors are returned unchanged.
func Explain(err error) error {
	failed, ok := errors.AsType[*fs.PathError](err)
	if !ok {
		return err
	}

	switch {
	case errors.Is(failed, syscall.EROFS):
		return fmt.Errorf("%w; use a path on a writable volume, or with systemd add its directory to ReadWritePaths",
			err)
	case errors.Is(failed, syscall.EACCES):
		if path, info := lastVisible(failed.Path); info != nil {
			return fmt.Errorf("%w; this process runs as user %d, and %s belongs to user %d and has mode %04o",
				err, os.Geteuid(), path, UserOf(info), info.Mode().Perm())
		}
	}
	return err
}

// maxLinks limits the symbolic links that lastVisible follows, because they may form a loop.
const maxLinks = 40

// lastVisible returns the last file or directory on the way to path that the process can see, or a nil FileInfo.
func lastVisible(path string) (string, fs.FileInfo) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", nil
	}

	for links := 0; links < maxLinks; {
		info, err := os.Stat(path)
		parent := filepath.Dir(path)
		if err == nil || parent == path {
			return path, info
		}

		// Follow the path if it is a symbolic link, and otherwise try its parent.
		target, err := os.Readlink(path)
		if err != nil {
			path = parent
			continue
		}
		if !filepath.IsAbs(target) {
			target = filepath.Join(parent, target)
		}
		path = target
		links++
	}
	return "", nil
}
