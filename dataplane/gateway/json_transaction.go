package gateway

import (
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/transaction"
	"github.com/holdfast-io/holdfast/partition"
)

// transactionRequest is the body of a request for a transaction.
type transactionRequest struct {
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
	"get": 0, "put": valueMembers | memberTTL | formatMembers, "delete": 0, "touch": memberTTL, "increment": memberDelta | memberTTL | formatMembers,
}

var transactionActions = map[string]transaction.Action{
	"get": transaction.Get, "put": transaction.Put, "delete": transaction.Delete, "touch": transaction.Touch, "increment": transaction.Increment,
}

// parseTransaction parses and checks the body of a request for a transaction.
func parseTransaction(body []byte) (t *transaction.Transaction, p *problem, detail string) {
	var j transactionRequest
	if detail := decodeJSON(body, &j); detail != "" {
		return nil, &badBody, detail
	}
	if max(len(j.Checks), len(j.Then), len(j.Else)) > transaction.MaxOperations {
		return nil, &tooManyOperations, ""
	}
	t = &transaction.Transaction{ReturnCurrent: j.ReturnCurrent, Checks: make([]transaction.Check, len(j.Checks))}
	invalid := func(name string, i int, detail string) (*transaction.Transaction, *problem, string) {
		return nil, &badOperation, fmt.Sprintf("%s[%d] is not valid: %s. Nothing was applied", name, i, detail)
	}
	for i := range j.Checks {
		if detail := j.Checks[i].fill(&t.Checks[i]); detail != "" {
			return invalid("checks", i, detail)
		}
	}
	for _, b := range []struct {
		name string
		from []jsonOperation
		to   *[]transaction.Op
	}{{"then", j.Then, &t.Then}, {"else", j.Else, &t.Else}} {
		branch, writes := make([]transaction.Op, len(b.from)), map[string]int{}
		for i := range branch {
			if detail := b.from[i].fillTransaction(&branch[i]); detail != "" {
				return invalid(b.name, i, detail)
			}
			if branch[i].Writes() != branch[0].Writes() {
				return nil, &getInWritingBranch, ""
			}
			if first, twice := writes[string(branch[i].Key)]; twice && branch[i].Writes() {
				return nil, &duplicateKey, fmt.Sprintf("%s[%d] and %s[%d] write the same key; write it once. Nothing was applied", b.name, first, b.name, i)
			}
			writes[string(branch[i].Key)] = i
		}
		*b.to = branch
	}
	if t.ReturnCurrent && transaction.Writes(t.Else) {
		return nil, &getInWritingBranch, "return_current returns a value, and else writes; remembered results must be small. Nothing was applied"
	}
	p, detail = checkKeys(t)
	return t, p, detail
}

// checkKeys checks that the transaction has keys, not too many, and all in one hash slot.
func checkKeys(t *transaction.Transaction) (p *problem, detail string) {
	var first []byte
	distinct := map[string]struct{}{}
	for key := range t.Keys {
		if first == nil {
			first = key
		}
		if partition.SlotOf(key) != partition.SlotOf(first) {
			return &differentPartitions, fmt.Sprintf("keys %s and %s are in different hash slots; give all keys of a transaction the same hash tag, as in {user-7}:name and {user-7}:mail. Nothing was applied",
				quoteInput(string(first)), quoteInput(string(key)))
		}
		distinct[string(key)] = struct{}{}
	}
	switch {
	case first == nil:
		return &badOperation, "the transaction has no keys; add checks or operations"
	case len(distinct) > transaction.MaxKeys:
		return &tooManyOperations, fmt.Sprintf("the transaction has %d keys; it may have %d. Nothing was applied", len(distinct), transaction.MaxKeys)
	}
	return nil, ""
}

func (j *jsonCheck) fill(c *transaction.Check) (detail string) {
	if c.Key, detail = j.jsonKey.bytes(); detail != "" {
		return detail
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
		return "use one of etag, absent, exists and value"
	case j.Absent != nil && !*j.Absent, j.Exists != nil && !*j.Exists:
		return "absent and exists can only be true"
	case c.Condition == transaction.HasValue:
		c.Value, detail = j.jsonValue.bytes()
	case c.Condition == transaction.HasETag:
		var err error
		if c.ETag, err = entry.ParseETag(*j.ETag); err != nil {
			return err.Error()
		}
	}
	return detail
}

// fillTransaction sets an operation of a transaction. detail says what is wrong with its JSON.
func (o *jsonOperation) fillTransaction(to *transaction.Op) (detail string) {
	if detail = o.checkMembers(transactionMembers); detail != "" {
		return detail
	}
	to.Action = transactionActions[o.Op]
	if to.Key, detail = o.jsonKey.bytes(); detail != "" {
		return detail
	}
	switch to.Action {
	case transaction.Put:
		if to.Value, detail = o.jsonValue.bytes(); detail != "" {
			return detail
		}
	case transaction.Increment:
		if o.Delta == nil {
			return "an increment needs a delta, such as 1"
		}
		to.Delta = *o.Delta
	default:
	}
	if to.TTL, detail = o.ttl(); detail != "" {
		return detail
	}
	to.HasTTL, to.HasFormat = o.TTL != nil, o.ContentType != nil || o.ContentEncoding != nil
	to.Format, detail = o.format()
	return detail
}
