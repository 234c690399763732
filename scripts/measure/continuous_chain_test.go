package main

import (
	"testing"

	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
)

// The edits quote lines of the sources, which may change.
func TestHurriedSourceFits(t *testing.T) {
	t.Chdir("../..")
	if _, err := overlay.Apply(hurriedSource); err != nil {
		t.Error(err)
	}
}
