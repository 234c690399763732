package workload

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

type jsonCheck struct {
	Key    string `json:"key"`
	Absent bool   `json:"absent,omitempty"`
	Exists bool   `json:"exists,omitempty"`
	Value  string `json:"value,omitempty"`
	ETag   string `json:"etag,omitempty"`
}

type jsonTransaction struct {
	Checks []jsonCheck     `json:"checks,omitempty"`
	Then   []jsonOperation `json:"then"`
	Else   []jsonOperation `json:"else,omitempty"`
}

func newJSONTransaction(t *history.Transaction) (out jsonTransaction) {
	for _, c := range t.Checks {
		check := jsonCheck{Key: c.Key, Absent: c.Absent, ETag: c.ETag}
		if c.ETag == "" {
			check.Value = c.Value
			check.Exists = c.Value == "" && !c.Absent
		}
		out.Checks = append(out.Checks, check)
	}
	for i := range t.Then {
		out.Then = append(out.Then, newJSONOperation(&t.Then[i]))
	}
	for i := range t.Else {
		out.Else = append(out.Else, newJSONOperation(&t.Else[i]))
	}
	return out
}

// transaction returns the operation of a transaction on the keys of a unit: see history.UnitOf.
func transaction(unit string, t *history.Transaction) history.Operation {
	return history.Operation{Kind: history.Transact, Key: unit, Transaction: t}
}

// drawTransaction returns a random transaction on a group of keys. The transaction keeps the group's invariants. If a
// key with a TTL is checked, Else writes nothing: see package history.
func (s *Session) drawTransaction(g group) *history.Transaction {
	operation := func(kind history.Kind, name string) history.Operation {
		return history.Operation{Kind: kind, Key: string(g) + name}
	}
	add := func(name string, delta int64) history.Operation {
		o := operation(history.Increment, name)
		o.Delta = delta
		return o
	}
	value := s.NewValue()
	put := func(name string) history.Operation {
		o := operation(history.Put, name)
		o.Value = value
		return o
	}
	leased := put(lease)
	leased.TTL = Between(s.Random, 50*time.Millisecond, 2*time.Second)
	both := []history.Operation{put(left), put(right)}
	t := &history.Transaction{Then: both}
	switch p := s.Random.IntN(100); {
	case p < 30:
		from := s.Random.IntN(accounts)
		amount := 1 + s.Random.Int64N(1e6) // different amounts tell unknown transfers apart
		t.Then = []history.Operation{add(account(from), -amount), add(account((from+1+s.Random.IntN(accounts-1))%accounts), amount)}
	case p < 40:
		t.Then = append(both, add(count, 1))
	case p < 55:
		if last, ok := s.seen[string(g)+left]; ok {
			t.Checks = []history.Condition{{Key: string(g) + left, Value: last.value}}
			if s.Random.IntN(2) == 0 {
				t.Checks[0].ETag = last.etag
			}
			t.Else = []history.Operation{operation(history.Get, left), operation(history.Get, right)}
		}
	case p < 62:
		t.Checks = []history.Condition{{Key: string(g) + right}}
		t.Then = []history.Operation{operation(history.Delete, left), operation(history.Delete, right), add(count, 1)}
		t.Else = both
	case p < 70:
		t.Checks = []history.Condition{{Key: string(g) + lease, Absent: true}}
		t.Then = []history.Operation{leased, add(count, 1)}
		t.Else = []history.Operation{operation(history.Get, lease), operation(history.Get, count)}
	case p < 75:
		touch := operation(history.Touch, lease)
		touch.TTL = leased.TTL
		t.Then = []history.Operation{touch, add(count, 1)}
	default:
		t.Then = nil
		for _, name := range []string{left, right, count, lease, account(0), account(1), account(2)} {
			t.Then = append(t.Then, operation(history.Get, name))
		}
	}
	return t
}

// transact runs a transaction. After an unknown outcome it often retries to learn what has happened, and after a
// known one it sometimes does, with the same Idempotency-Key.
func (c *SeveralKeys) transact(ctx context.Context, g group) error {
	o := transaction(g.tag(), c.drawTransaction(g))
	body := newJSONTransaction(o.Transaction)
	name := fmt.Sprintf("%d-%s-%d", c.Number, g, c.Values.Add(1))
	first, err := c.sendTransaction(&o, body, name)
	for tries := 0; err == nil && tries < 4 && c.Random.IntN(4) > 0 && o.Outcome == history.Unknown && ctx.Err() == nil; tries++ {
		second := o
		second.Detail = ""
		if _, err = c.sendTransaction(&second, body, name); err == nil && second.IsAcknowledged() {
			second.Call = o.Call // the first or the second attempt was applied
			o = second
			c.Retries.Add(1)
		}
	}
	if err == nil && o.IsAcknowledged() && first != nil && c.Random.IntN(6) == 0 {
		err = c.retryTransaction(&o, body, name, first)
	}
	for _, p := range o.Parts() {
		c.remember(&p)
	}
	c.Record(o)
	return err
}

// retryTransaction resends an acknowledged transaction. The response must be the same.
func (c *SeveralKeys) retryTransaction(o *history.Operation, body jsonTransaction, name string, first []byte) error {
	again := *o
	second, err := c.sendTransaction(&again, body, name)
	if err != nil || second == nil {
		return err
	}
	if !bytes.Equal(first, second) {
		return contradiction(o, fmt.Sprintf("the response was %s, and that of its retry %s", first, second))
	}
	c.Retries.Add(1)
	return nil
}

// sendTransaction sends a transaction once, and notes its outcome in o. It returns the body of a successful
// response.
func (c *SeveralKeys) sendTransaction(o *history.Operation, body jsonTransaction, name string) ([]byte, error) {
	t := *o.Transaction
	o.Transaction = &t
	r := c.send(o, "/v1/txn", url.Values{}, body, "Idempotency-Key", name)
	var unexpected bool
	if o.Outcome, o.Detail, unexpected = r.outcome(o.IsWrite()); unexpected {
		return nil, contradiction(o, o.Detail)
	}
	if o.Outcome != history.Applied {
		return nil, nil
	}
	var result struct {
		Succeeded   bool         `json:"succeeded"`
		FailedCheck *int         `json:"failed_check"`
		Results     []jsonResult `json:"results"`
	}
	if err := json.Unmarshal(r.body, &result); err != nil {
		return nil, contradiction(o, err.Error())
	}
	t.Failed = 0
	branch := &t.Then
	if !result.Succeeded {
		if result.FailedCheck == nil || *result.FailedCheck >= len(t.Checks) {
			return nil, contradiction(o, string(r.body))
		}
		t.Failed = *result.FailedCheck + 1
		branch = &t.Else
	}
	if len(result.Results) != len(*branch) {
		return nil, contradiction(o, string(r.body))
	}
	done := append([]history.Operation(nil), *branch...)
	for i := range done {
		setResult(&done[i], &result.Results[i])
	}
	*branch = done
	return r.body, nil
}
