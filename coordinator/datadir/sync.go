package datadir

// unsafeSkipSyncs is empty in every real build. Only the linker can set it, which scripts/check/test.sh does for the
// unit tests: they cannot observe whether data reaches the disk, and would wait for a laptop's drive for many minutes.
// scripts/demo does the same on a slow drive.
var unsafeSkipSyncs string

// SkipsSyncs reports whether this is a temporary binary that was linked to skip syncs.
func SkipsSyncs() bool { return unsafeSkipSyncs != "" }

// Sync makes a file or a database durable, unless SkipsSyncs is true.
func Sync(file interface{ Sync() error }) error {
	if SkipsSyncs() {
		return nil
	}
	return file.Sync()
}
