package partitionfile

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles"
)

// mincore works in the system's pages, which may be larger or smaller than the file's.
func TestMissingPagesOfForeignFile(t *testing.T) {
	t.Parallel()
	const first, count = 16, 8
	for _, size := range []int{systemPageSize / 4, systemPageSize * 4} {
		f := newForeignFile(t, faultfiles.DiskDir(t), size, puts(1, 200, size/8)...)
		p := preloader{file: f.File}
		f.evict()
		if size > systemPageSize {
			f.cache.touch(first * size / systemPageSize) // the rest of the file's page is still missing
		}
		if missing := p.findMissing(first, count); len(missing) != count {
			t.Errorf("pages of %d bytes: %v are missing, want all %d", size, missing, count)
		}
	}
}

// An intact file must not look corrupt because its pages are too small for O_DIRECT.
func TestScrubOfPagesBelowDirectAlignment(t *testing.T) {
	t.Parallel()
	f := newForeignFile(t, faultfiles.DiskDir(t), faultfiles.Sector/2, puts(1, 20, 10)...)
	if err := scrubOnce(f.File, 1, 1); err != nil {
		t.Error(err)
	}
}
