package workload

import (
	"encoding/json"
	"fmt"
	"net/url"
	"slices"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

// batch runs operations on several keys, each independently.
func (c *SeveralKeys) batch(keys *KeySet) error {
	names := slices.Clone(keys.Keys)
	for i := range groupsPerSet {
		names = append(names, string(keys.group(i))+lease)
	}
	c.Random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	var operations []history.Operation
	var body struct {
		Operations []jsonOperation `json:"operations"`
	}
	for _, key := range names[:1+c.Random.IntN(min(12, len(names)))] {
		o := c.Choose(key)
		o.IsBatch = true
		if o.WritesValue() && c.Random.IntN(20) == 0 {
			o.Size = c.Random.IntN(100 << 10)
		}
		operations = append(operations, o)
		body.Operations = append(body.Operations, newJSONOperation(&o))
	}
	var request history.Operation
	r := c.send(&request, "/v1/batch", url.Values{}, body)
	var results struct {
		Results []jsonResult `json:"results"`
	}
	if r.status == 200 {
		if err := json.Unmarshal(r.body, &results); err != nil || len(results.Results) != len(operations) {
			return contradiction(&request, fmt.Sprintf("a batch of %d operations has %d results, %v", len(operations), len(results.Results), err))
		}
	}
	for i := range operations {
		o := &operations[i]
		o.Client = request.Client
		o.Node = request.Node
		o.Call = request.Call
		o.Return = request.Return
		unexpected := false
		if r.status == 200 {
			unexpected = setBatchResult(o, &results.Results[i])
		} else {
			o.Outcome, o.Detail, unexpected = r.outcome(o.IsWrite())
		}
		c.remember(o)
		c.Record(*o)
		if unexpected {
			return contradiction(o, o.Detail)
		}
	}
	return nil
}

// setBatchResult notes the result of an operation of a batch. unexpected means that the documentation
// does not allow the result.
func setBatchResult(o *history.Operation, r *jsonResult) (unexpected bool) {
	isConditional := o.Kind == history.Create || o.Kind == history.Swap
	switch {
	case r.Status == 200:
		setResult(o, r)
		o.Outcome = history.Applied
		if o.Kind == history.Touch {
			o.Found = true
		}
	case r.Status == 404 && (o.Kind == history.Get || o.Kind == history.Touch):
		o.Outcome = history.Applied
	case r.Status == 412 && isConditional:
		o.Outcome = history.ConditionFailed
	case r.Status == 413 && o.Kind == history.Get:
		o.Outcome = history.NotApplied
		o.Detail = r.Code // the response would be too large
	default:
		o.Outcome, o.Detail, unexpected = outcomeOf(r.Status, r.Code, r.Detail, o.IsWrite())
	}
	return unexpected
}
