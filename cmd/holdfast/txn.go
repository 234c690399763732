package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/textfile"
)

// maxTransactionBytes limits how much input is read. It exceeds what a node accepts, so that the node rejects an
// oversized transaction and states its own limit.
const maxTransactionBytes = 24<<20 + 1

type txnCommand struct {
	dataFlags
	IdempotencyKey *string `env:"-" placeholder:"NAME" computed:"a random name" help:"Name that makes retries safe: repeating the transaction with the same name within 10 minutes applies it only once."`
	File           string  `arg:"" optional:"" help:"File with the transaction as JSON: checks, then and else. Omit it or use - to read standard input."`
}

// Help returns the details for --help.
func (*txnCommand) Help() string {
	return `A transaction can involve up to 4,096 keys in any partitions. If a check fails, the exit code is 3. Example:

  {"checks":[{"key":"ada","value":"100"}],
   "then":[{"op":"increment","key":"ada","delta":-70},
           {"op":"increment","key":"bob","delta":70}]}`
}

// Run executes a transaction and prints its result. Both use the JSON format of the HTTP API.
func (c *txnCommand) Run(ctx context.Context, t *terminal, kv *client.Client) error {
	in, err := t.openInput(c.File)
	if err != nil {
		return err
	}
	defer in.Close()
	transaction, err := readInterruptibly(ctx, func() ([]byte, error) {
		return io.ReadAll(io.LimitReader(textfile.NewReader(in), maxTransactionBytes))
	})
	if err != nil {
		return exitErrorf(exitNotApplied, "read the transaction: %w; nothing was changed", err)
	}

	options := c.explainOptions()
	if c.IdempotencyKey != nil {
		options = append(options, client.IdempotencyKey(*c.IdempotencyKey))
	}
	response, info, err := kv.TxnJSON(ctx, transaction, options...)
	if err != nil {
		return dataError(err)
	}

	if c.Verbose {
		fmt.Fprintln(t.err, explainTransaction(info))
	}
	if _, err := io.WriteString(t.out, safeJSON(string(response))); err != nil {
		return err
	}

	var result struct {
		Succeeded bool `json:"succeeded"`
	}
	if err := json.Unmarshal(response, &result); err != nil {
		return fmt.Errorf("response of the node: %w", err)
	}
	if !result.Succeeded {
		return silentExit(exitPrecondition)
	}
	return nil
}

// explainTransaction is explainRoute for a transaction. If the transaction spans partitions, the receiving node drives
// its two-phase commit, and the partition that decides whether it commits is called its home.
func explainTransaction(r client.ResponseInfo) string {
	route, _ := r.ParseRoute()
	took := milliseconds(r.Duration)
	switch {
	case route.Primaries != "":
		return fmt.Sprintf("received and driven by %s; ran on %s; %s is the home; %s",
			r.Node, route.Primaries, r.Partition, took)
	case len(route.StoredBy) > 0:
		return explainWrite(r)
	case route.ServedBy != "":
		return fmt.Sprintf("received by %s; ran on %s (%s); %s", r.Node, route.ServedBy, r.Partition, took)
	}
	return fmt.Sprintf("received by %s; %s", r.Node, took) // the caller is not permitted to see the route
}
