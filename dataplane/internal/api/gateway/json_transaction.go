package gateway

import (
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/partition"
)

// transactionBody is the body of a request for a transaction.
type transactionBody struct {
	Checks        []jsonCheck     `json:"checks,omitempty"`
	Then          []jsonOperation `json:"then,omitempty"`
	Else          []jsonOperation `json:"else,omitempty"`
	ReturnCurrent bool            `json:"return_current,omitempty"`
}

// jsonCheck is a check of a transaction. It has one of etag, absent, exists and value.
type jsonCheck struct {
	jsonKey
	ETag   *string `json:"etag,omitempty"`
	Absent *bool   `json:"absent,omitempty"`
	Exists *bool   `json:"exists,omitempty"`
	jsonValue
}

// transactionMembers has the members that the operations of a transaction may have.
var transactionMembers = map[string]members{
	"get": 0, "put": valueMembers | ttlMembers | formatMembers, "delete": 0, "touch": memberTTL, "increment": memberDelta | memberTTL | formatMembers,
}

var transactionActions = map[string]transaction.Action{
	"get": transaction.Get, "put": transaction.Put, "delete": transaction.Delete, "touch": transaction.Touch, "increment": transaction.Increment,
}

// parseTransaction parses and checks the body of a request for a transaction.
func parseTransaction(body []byte) (t *transaction.Transaction, p *problem) {
	var j transactionBody
	if p := decodeJSON(body, &j); p != nil {
		return nil, p
	}
	if max(len(j.Checks), len(j.Then), len(j.Else)) > transaction.MaxKeys {
		return nil, tooManyOperations
	}
	t = &transaction.Transaction{ReturnCurrent: j.ReturnCurrent, Checks: make([]transaction.Check, len(j.Checks))}
	invalid := func(name string, i int, err error) (*transaction.Transaction, *problem) {
		return nil, badOperation.with(fmt.Sprintf("%s[%d] is not valid: %v. Nothing was applied", name, i, err))
	}
	for i := range j.Checks {
		if err := j.Checks[i].fill(&t.Checks[i]); err != nil {
			return invalid("checks", i, err)
		}
	}
	for _, b := range []struct {
		name string
		from []jsonOperation
		to   *[]transaction.Op
	}{{"then", j.Then, &t.Then}, {"else", j.Else, &t.Else}} {
		branch := make([]transaction.Op, len(b.from))
		writes := map[string]int{}
		for i := range branch {
			if err := b.from[i].fillTransaction(&branch[i]); err != nil {
				return invalid(b.name, i, err)
			}
			if branch[i].Writes() != branch[0].Writes() {
				return nil, getInWritingBranch
			}
			if first, twice := writes[string(branch[i].Key)]; twice && branch[i].Writes() {
				return nil, duplicateKey.with(fmt.Sprintf("%s[%d] and %s[%d] write the same key; write it once. Nothing was applied", b.name, first, b.name, i))
			}
			writes[string(branch[i].Key)] = i
		}
		*b.to = branch
	}
	if t.ReturnCurrent && transaction.Writes(t.Else) {
		return nil, getInWritingBranch.with("return_current returns a value, and else writes; remembered results must be small. Nothing was applied")
	}
	if t.ItemCount() == 0 {
		return nil, badOperation.with("the transaction has no keys; add checks or operations")
	}
	return t, nil
}

// checkKeys checks that the transaction has not too many keys for a cluster version.
func checkKeys(t *transaction.Transaction, v partition.ClusterVersion) *problem {
	limit := transaction.MaxKeysAt(v)
	if t.ItemCount() <= limit {
		return nil
	}
	distinct := map[string]struct{}{}
	for key := range t.Keys {
		distinct[string(key)] = struct{}{}
	}
	if count := max(len(distinct), len(t.Checks), len(t.Then), len(t.Else)); count > limit {
		return tooManyOperations.with(fmt.Sprintf("the transaction has %d keys; it may have %s. Nothing was applied", count, request.DescribeMaxKeys(limit)))
	}
	return nil
}

func (j *jsonCheck) fill(c *transaction.Check) (err error) {
	if c.Key, err = j.jsonKey.bytes(); err != nil {
		return err
	}
	conditions := 0
	for _, condition := range []struct {
		given bool
		is    transaction.Condition
	}{
		{j.ETag != nil, transaction.HasETag}, {j.Absent != nil, transaction.Absent}, {j.Exists != nil, transaction.Exists},
		{j.Value != nil || j.ValueBase64 != nil, transaction.HasValue},
	} {
		if condition.given {
			conditions++
			c.Condition = condition.is
		}
	}
	switch {
	case conditions != 1:
		return errors.New("use one of etag, absent, exists and value")
	case j.Absent != nil && !*j.Absent, j.Exists != nil && !*j.Exists:
		return errors.New("absent and exists can only be true")
	case c.Condition == transaction.HasValue:
		c.Value, err = j.jsonValue.bytes()
	case c.Condition == transaction.HasETag:
		c.ETag, err = entry.ParseETag(*j.ETag)
	}
	return err
}

// fillTransaction sets an operation of a transaction.
func (o *jsonOperation) fillTransaction(to *transaction.Op) (err error) {
	if err = o.checkMembers(transactionMembers); err != nil {
		return err
	}
	to.Action = transactionActions[o.Op]
	if to.Key, err = o.jsonKey.bytes(); err != nil {
		return err
	}
	switch to.Action {
	case transaction.Put:
		if to.Value, err = o.jsonValue.bytes(); err != nil {
			return err
		}
	case transaction.Increment:
		if o.Delta == nil {
			return errors.New("an increment needs a delta, such as 1")
		}
		to.Delta = *o.Delta
	default:
	}
	if to.TTL, err = o.ttl(); err != nil {
		return err
	}
	to.KeepTTL = o.KeepTTL != nil || (to.Action == transaction.Increment && o.TTL == nil)
	to.HasFormat = o.ContentType != nil || o.ContentEncoding != nil
	to.Format, err = o.format()
	return err
}
