package main

import (
	"context"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator"
)

type newLineageCommand struct{ adminFlags }

// Run gives every partition a new lineage.
func (c *newLineageCommand) Run(ctx context.Context, t *terminal) error {
	var done coordinator.AdminResult
	if err := c.apply(ctx, "/v1/new-lineage", nil, &done); err != nil {
		return err
	}
	if c.JSON {
		return printJSON(t.out, done)
	}
	_, err := fmt.Fprintln(t.out, "Every partition has a new lineage. Earlier ETags match nothing, and watches begin again.")
	return err
}
