package mutation

import (
	"testing"

	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
)

func TestCheckRejectsInvalidMutation(t *testing.T) {
	t.Parallel()
	m := Mutation{Name: "undefined method", Edits: []overlay.Edit{{File: "scripts/internal/mutation/mutation.go", Old: "os.RemoveAll(dir)", New: "os.RemoveEverything(dir)"}}}
	if err := Check("../../..", []Mutation{m}); err == nil {
		t.Error("an edit that does not compile: got no error, want one")
	}
}
