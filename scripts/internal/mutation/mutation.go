// Package mutation plants small defects in the product for one build. The compiler reads edited
// copies of the files: the sources do not change. scripts/simulate leaves out rules of the protocol with it.
package mutation

import (
	"fmt"
	"os"

	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
)

// Mutation is a planted defect.
type Mutation struct {
	Name string
	// Edits are applied in order. Each text must occur exactly once in its file. Files are
	// relative to the module's root.
	Edits []overlay.Edit
}

// WithOverlay calls use with the flag that makes the go command read the edited files. The
// working directory must be the module's root. The edited files exist until use returns.
func (m *Mutation) WithOverlay(use func(flag string) error) error {
	dir, err := os.MkdirTemp("", "mutation-")
	if err != nil {
		return fmt.Errorf("mutation %q: %w", m.Name, err)
	}
	defer os.RemoveAll(dir)
	file, err := overlay.Write(dir, m.Edits)
	if err != nil {
		return fmt.Errorf("mutation %q: %w", m.Name, err)
	}
	return use("-overlay=" + file)
}
