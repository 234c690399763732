package client

import (
	"context"
	"crypto/rand"
	"encoding/json"
)

// TxnJSON runs a transaction in the JSON of POST /v1/txn, and returns the JSON of the response. It takes the
// same options as Txn.Do. To retry the transaction after ErrOutcomeUnknown, use IdempotencyKey.
//
// Experimental: this may change in any release.
func (c *Client) TxnJSON(ctx context.Context, transaction []byte, options ...Option) ([]byte, ResponseInfo, error) {
	op := newPostOperation("txn", txnRoute, transaction)
	op.header.Set(idempotencyHeader, rand.Text())
	op.setOptions("Txn", options)
	op.write = true // the JSON is sent unparsed, so assume that it writes
	resp, err := c.do(ctx, op)
	if err != nil {
		return nil, ResponseInfo{}, err
	}
	if err := resp.info.unknownOutcomeError(op, hasWritten(transaction, resp.body)); err != nil {
		return nil, resp.info, err
	}
	return resp.body, resp.info, nil
}

// hasWritten reports whether the branch that ran contains writes. If the JSON cannot be parsed, it returns false,
// which is the safe answer: the caller then still reports an earlier attempt's unknown outcome.
func hasWritten(transaction, result []byte) bool {
	type operations []struct {
		Name string `json:"op"`
	}
	var asked struct {
		Then operations `json:"then"`
		Else operations `json:"else"`
	}
	var got txnResponse
	if json.Unmarshal(transaction, &asked) != nil || json.Unmarshal(result, &got) != nil {
		return false
	}

	ran := asked.Then
	if !got.Succeeded {
		ran = asked.Else
	}
	return len(ran) > 0 && ran[0].Name != opGet // a branch either reads or writes
}
