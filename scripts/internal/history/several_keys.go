package history

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Page is what a list says about the keys in a range: which of them have a value.
type Page struct {
	Prefix    string `json:"prefix"`
	Delimiter string `json:"delimiter,omitempty"`

	// These fields bound the names in the range, unless they are empty. A name is a key, or else its common prefix.
	// After and Before are exclusive, and are what the client has asked for. First and Last are inclusive, and are where
	// the server has ended a page in reverse or in forward order.
	After  string `json:"after,omitempty"`
	Before string `json:"before,omitempty"`
	First  string `json:"first,omitempty"`
	Last   string `json:"last,omitempty"`

	// In a snapshot, all keys are from one moment. A stream is several pages that are no snapshot, so each key may be
	// from a different moment. In any other page, the keys of each partition are from one moment.
	IsSnapshot bool `json:"is_snapshot,omitempty"`
	IsStream   bool `json:"is_stream,omitempty"`

	Items          []Item   `json:"items,omitempty"`
	CommonPrefixes []string `json:"common_prefixes,omitempty"`

	// IsRestored means that the page was read from another cluster, into which a point in time had been restored. The
	// operation's Call and Return enclose that point. Age is the longest time for which TTLs may have run there.
	IsRestored bool          `json:"is_restored,omitempty"`
	Age        time.Duration `json:"age,omitempty"`
}

// Item is a key in a list.
type Item struct {
	Key      string        `json:"key"`
	ETag     string        `json:"etag"`
	Value    string        `json:"value,omitempty"`
	HasValue bool          `json:"has_value,omitempty"` // the list was asked for values
	TTL      time.Duration `json:"ttl,omitempty"`       // in a restored page, the time until the value expires
}

// Name returns the name under which a key with the page's prefix is listed, and whether that is a common prefix.
func (p *Page) Name(key string) (name string, isCommonPrefix bool) {
	before, _, found := strings.Cut(strings.TrimPrefix(key, p.Prefix), p.Delimiter)
	if p.Delimiter == "" || !found {
		return key, false
	}
	return p.Prefix + before + p.Delimiter, true
}

// IsInRange reports whether a name is within the page's prefix and bounds.
func (p *Page) IsInRange(name string) bool {
	isAboveStart := name > p.After && name >= p.First
	isBelowEnd := (p.Before == "" || name < p.Before) && (p.Last == "" || name <= p.Last)
	return strings.HasPrefix(name, p.Prefix) && isAboveStart && isBelowEnd
}

// Covers reports whether the page reveals if the key has a value. A listed common prefix reveals that of none of its keys.
func (p *Page) Covers(key string) bool {
	name, isCommonPrefix := p.Name(key)
	return strings.HasPrefix(key, p.Prefix) && p.IsInRange(name) && !(isCommonPrefix && slices.Contains(p.CommonPrefixes, name))
}

// String returns the range and the contents of the page.
func (p *Page) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "list %q after %q to %q", p.Prefix, p.After, p.Last)
	if p.First != "" || p.Before != "" {
		fmt.Fprintf(&b, " from %q before %q", p.First, p.Before)
	}
	if p.Delimiter != "" {
		fmt.Fprintf(&b, " with delimiter %q", p.Delimiter)
	}

	b.WriteString(" ->")
	for i := range p.Items {
		fmt.Fprintf(&b, " %s=%s", p.Items[i].Key, p.Items[i].Value)
	}
	for _, prefix := range p.CommonPrefixes {
		fmt.Fprintf(&b, " %s...", prefix)
	}
	return b.String()
}

// Transaction is what a client asked for, and what was done. If all checks hold, Then is run, otherwise
// Else. The operations that were run have their results; of each, only the fields about the key are set.
type Transaction struct {
	Checks []Condition `json:"checks,omitempty"`
	Then   []Operation `json:"then,omitempty"`
	Else   []Operation `json:"else,omitempty"`
	Failed int         `json:"failed,omitempty"` // the first check that did not hold, counted from 1; 0: all held

	// Existing is how many of the keys in Counted had a value before the transaction, which is all that EXISTS and
	// DEL reveal. These keys must never have a TTL.
	Counted  []string `json:"counted,omitempty"`
	Existing int      `json:"existing,omitempty"`
}

// Condition is a check of a transaction. A check without a value and an ETag is about the key's
// existence.
type Condition struct {
	Key    string `json:"key"`
	Absent bool   `json:"absent,omitempty"` // the key must have no value
	Value  string `json:"value,omitempty"`  // the value that the key must have
	ETag   string `json:"etag,omitempty"`   // the ETag that the key must have: that of Value, as the client knows it
	// IsWatched strengthens Absent: the key must have had no value at any time since the client's last get with IsWatch.
	IsWatched bool `json:"is_watched,omitempty"`
}

// Branch returns the operations that were run.
func (t *Transaction) Branch() []Operation {
	if t.Failed > 0 {
		return t.Else
	}
	return t.Then
}

func anyWrite(operations []Operation) bool {
	for i := range operations {
		if operations[i].IsWrite() {
			return true
		}
	}
	return false
}

// Keys returns the keys that the operation names. For a list these are the keys and common prefixes that it found.
func (o *Operation) Keys() (keys []string) {
	switch {
	case o.Page != nil:
		keys = slices.Clone(o.Page.CommonPrefixes) // so that a prefix which no client has used has a unit too
		for i := range o.Page.Items {
			keys = append(keys, o.Page.Items[i].Key)
		}
	case o.Transaction != nil:
		keys = slices.Clone(o.Transaction.Counted)
		for i := range o.Transaction.Checks {
			keys = append(keys, o.Transaction.Checks[i].Key)
		}
		for _, branch := range [][]Operation{o.Transaction.Then, o.Transaction.Else} {
			for i := range branch {
				keys = append(keys, branch[i].Key)
			}
		}
	default:
		keys = []string{o.Key}
	}
	return keys
}

// Parts returns the operation as operations on one key each: those that a transaction has run, or a get
// for each key that a list found. All writes of a transaction have the same ETag, also the deletes.
func (o *Operation) Parts() (parts []Operation) {
	switch {
	case o.Page != nil:
		for _, i := range o.Page.Items {
			parts = append(parts, o.read(i.Key, &i))
		}
	case o.Transaction != nil && o.Outcome != Applied:
		return nil // the client does not know which branch was run
	case o.Transaction != nil:
		etag := ""
		for _, p := range o.Transaction.Branch() {
			p.Client = o.Client
			p.Node = o.Node
			p.Call = o.Call
			p.Return = o.Return
			p.Outcome = o.Outcome
			if p.IsWrite() && p.ETag != "" {
				etag = p.ETag
			}
			parts = append(parts, p)
		}
		for i := range parts {
			if parts[i].Kind == Delete && parts[i].Found {
				parts[i].ETag = etag
			}
		}
	default:
		parts = []Operation{*o}
	}
	return parts
}

// read returns the get that a list stands for. item is nil if the list does not have the key.
func (o *Operation) read(key string, item *Item) Operation {
	get := Operation{Client: o.Client, Node: o.Node, Kind: Get, Key: key, Call: o.Call, Return: o.Return, Outcome: o.Outcome}
	if item != nil {
		get.Found = true
		get.Read = item.Value
		get.ETag = item.ETag
		get.TTL = item.TTL
		get.Blind = !item.HasValue
	}
	return get
}

// String returns the transaction with its results.
func (t *Transaction) String() string {
	var b strings.Builder
	if len(t.Counted) > 0 {
		fmt.Fprintf(&b, "%d of %s exist, ", t.Existing, t.Counted)
	}
	for i, c := range t.Checks {
		switch {
		case c.IsWatched:
			fmt.Fprintf(&b, "if no %s since its WATCH, ", c.Key)
		case c.Absent:
			fmt.Fprintf(&b, "if no %s, ", c.Key)
		case c.Value != "" || c.ETag != "":
			fmt.Fprintf(&b, "if %s = %s %s, ", c.Key, c.Value, c.ETag)
		default:
			fmt.Fprintf(&b, "if %s, ", c.Key)
		}
		if t.Failed == i+1 {
			b.WriteString("(it did not hold) ")
		}
	}
	branches := [2]string{}
	for i, branch := range [2][]Operation{t.Then, t.Else} {
		for j := range branch {
			branches[i] += fmt.Sprintf(" %s: %s;", branch[j].Key, branch[j].request())
		}
	}
	fmt.Fprintf(&b, "then%s", branches[0])
	if branches[1] != "" {
		fmt.Fprintf(&b, " else%s", branches[1])
	}
	return b.String()
}
