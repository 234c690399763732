package datadir

import (
	"io/fs"
	"log/slog"
	"os"
	"slices"
)

// Restrict makes an existing data directory inaccessible to other users. It leaves a shared directory unchanged: one
// that is sticky, or that contains only files of other applications.
func Restrict(dir string, log *slog.Logger) {
	info, err := os.Stat(dir)
	if err != nil {
		return // the server reports the error when it opens the directory
	}
	isPrivate := info.Mode().Perm()&0o077 == 0
	isSticky := info.Mode()&fs.ModeSticky != 0
	if isPrivate || isSticky {
		return
	}

	entries, err := os.ReadDir(dir)
	if err != nil {
		return // without its entries, the directory cannot be distinguished from a shared one
	}
	entries = slices.DeleteFunc(entries, func(e fs.DirEntry) bool {
		return e.Name() == PermitFile || e.Name() == "lost+found" // every new ext4 file system contains lost+found
	})
	hasServerFile := slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		_, identifiesServer := owners[Kind(e.Name())]
		return identifiesServer
	})
	if len(entries) > 0 && !hasServerFile {
		return
	}

	if err := os.Chmod(dir, 0o700); err != nil { //nolint:gosec // a directory needs its execute bits
		log.Warn("cannot make the data directory private; continuing", "dir", dir, "err", err)
	}
}
