package datadir

import (
	"io/fs"
	"log/slog"
	"os"
	"slices"
)

// Restrict makes an existing data directory inaccessible to other users. A directory with files of other applications
// stays as it is.
func Restrict(dir string, log *slog.Logger) {
	info, err := os.Stat(dir)
	if err != nil || info.Mode().Perm()&0o077 == 0 || info.Mode()&fs.ModeSticky != 0 {
		return // the mode is right, or the server reports the error when it opens the directory
	}
	entries, err := os.ReadDir(dir)
	entries = slices.DeleteFunc(entries, func(e fs.DirEntry) bool {
		return e.Name() == PermitFile || e.Name() == "lost+found" // every new ext4 has lost+found
	})
	isOurs := slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return owners[Kind(e.Name())] != "" })
	if err != nil || (len(entries) > 0 && !isOurs) {
		return
	}
	if err := os.Chmod(dir, 0o700); err != nil { //nolint:gosec // a directory needs its execute bits
		log.Warn("cannot close the data directory to other users; continuing", "dir", dir, "err", err)
	}
}
