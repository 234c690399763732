package main

import (
	"context"
)

type newLineageCommand struct{ adminFlags }

// Run gives every partition a new lineage.
func (c *newLineageCommand) Run(ctx context.Context, t *terminal) error {
	return c.change(ctx, t, "/v1/new-lineage", nil, "Every partition has a new lineage. Earlier ETags match nothing, and watches begin again.")
}
