package main

import (
	"testing"

	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
)

// The defects quote lines of the sources, which may change.
func TestDefectsFitSources(t *testing.T) {
	t.Chdir("../..")
	for _, c := range longFaults {
		if _, err := overlay.Write(t.TempDir(), []overlay.Edit{c.defect}); err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}
