package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

// maxTransactionBytes is more than a node accepts. The node then says what its limit is.
const maxTransactionBytes = 16<<20 + 1

type txnCommand struct {
	serverFlags
	IdempotencyKey *string `env:"-" placeholder:"NAME" computed:"a random name" help:"Name of this transaction. It is applied only once if it is repeated with the same name within 10 minutes."`
	File           string  `arg:"" optional:"" help:"File with the transaction as JSON: checks, then and else. Without it, or if it is -, the command reads standard input."`
}

// Run runs a transaction and prints its result, both in the JSON of the HTTP interface.
func (c *txnCommand) Run(ctx context.Context, t *terminal, server *client.Client) error {
	in, err := t.openInput(c.File)
	if err != nil {
		return err
	}
	defer in.Close()
	transaction, err := readInterruptibly(ctx, func() ([]byte, error) { return io.ReadAll(io.LimitReader(in, maxTransactionBytes)) })
	if err != nil {
		return exitError{fmt.Errorf("read the transaction: %w; nothing was changed", err), exitNotApplied}
	}
	var options []client.Option
	if c.IdempotencyKey != nil {
		options = append(options, client.IdempotencyKey(*c.IdempotencyKey))
	}
	response, err := server.TxnJSON(ctx, transaction, options...)
	if err != nil {
		return dataError(err)
	}
	if _, err := t.out.Write(response); err != nil {
		return err
	}
	var result struct {
		Succeeded bool `json:"succeeded"`
	}
	if err := json.Unmarshal(response, &result); err != nil {
		return fmt.Errorf("response of the node: %w", err)
	}
	if !result.Succeeded {
		return exitCode(exitPrecondition)
	}
	return nil
}
