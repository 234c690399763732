package workload

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strconv"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

// list lists a group, a set of keys, a bundle, or some pages of all keys.
func (c *SeveralKeys) list(keys *KeySet) error {
	q := c.drawList(keys)
	q.pages = 1000
	switch p := c.Random.IntN(10); {
	case p == 0:
		// A long run has many keys.
		q = listQuery{prefix: keys.Scope, after: keys.Prefix, hasValues: q.hasValues, limit: 20, pages: 3}
	case p < 3:
		q.limit = 1 + c.Random.IntN(20)
	case p < 5:
		q.isStream = true
	}
	q.wantsSnapshots = keys.HasSnapshots && !q.isPerKey
	return c.listPages(q)
}

// drawList returns a query for a group, a set of keys or a bundle. It uses only what the cluster's version offers.
func (s *Session) drawList(keys *KeySet) listQuery {
	q := listQuery{hasValues: s.Random.IntN(4) > 0}
	var delimiters, bounds []string
	switch p := s.Random.IntN(10); {
	case p < 4 && keys.bundle != "":
		q.prefix = string(keys.bundle)
		delimiters = []string{"b"}
		bounds = []string{q.prefix + "a", q.prefix + "c", keys.bundle.counter()}
	case p < 7:
		q.prefix = string(keys.group(s.Random.IntN(groupsPerSet)))
		delimiters = []string{"-", "e", "ea"} // they summarize the accounts, left and lease, or only lease
		bounds = []string{q.prefix + account(1), q.prefix + lease, q.prefix + right}
	default:
		q.prefix = keys.Prefix
		delimiters = []string{"}", "1"}
		bounds = keys.Keys
	}

	switch p := s.Random.IntN(8); {
	case p < 2:
		q.delimiter = delimiters[s.Random.IntN(len(delimiters))]
	case p == 2:
		q.after = bounds[s.Random.IntN(len(bounds))]
	case p == 3 && keys.HasSnapshots:
		q.before = bounds[s.Random.IntN(len(bounds))]
	}
	if keys.HasSnapshots {
		q.isReverse = s.Random.IntN(3) == 0
		q.isPerKey = q.prefix != string(keys.bundle) && s.Random.IntN(6) == 0
	}
	return q
}

// listThrough lists the keys after a key through one node. The cluster must be fully replicated: a list that fails is
// an error. Afterwards the client may not be used.
func (c *SeveralKeys) listThrough(name, address, after string) error {
	defer closeIdleConnections()
	c.usesFullTimeout = true
	record := c.Record
	failed := (*history.Operation)(nil)
	c.Node = func() (string, string) { return name, address }
	c.Record = func(o history.Operation) {
		record(o)
		if o.Outcome != history.Applied {
			failed = &o
		}
	}

	err := c.listPages(listQuery{after: after, hasValues: true, pages: math.MaxInt})
	if err == nil && failed != nil {
		err = fmt.Errorf("list all keys through %s, after all faults have ended: %s", name, failed.Detail)
	}
	return err
}

// listQuery says what to list.
type listQuery struct {
	prefix, delimiter string
	after, before     string
	hasValues         bool
	isReverse         bool
	isPerKey          bool
	isStream          bool // all keys come in one response
	wantsSnapshots    bool // each page must be a snapshot
	limit             int  // items of a page; 0: the server's default
	pages             int  // the highest number of pages
}

// values returns the parameters of the query's next page.
func (q *listQuery) values() url.Values {
	query := url.Values{"prefix": {q.prefix}}
	set := func(isWanted bool, name, value string) {
		if isWanted {
			query.Set(name, value)
		}
	}
	set(q.delimiter != "", "delimiter", q.delimiter)
	set(q.after != "", "after", q.after)
	set(q.before != "", "before", q.before)
	set(q.hasValues, "values", "true")
	set(q.isReverse, "reverse", "true")
	set(q.isPerKey, "consistency", "per_key")
	set(q.limit > 0, "limit", strconv.Itoa(q.limit))
	return query
}

// operation returns the operation of the query's next page, without a result.
func (q *listQuery) operation() history.Operation {
	return history.Operation{
		Kind: history.List,
		Page: &history.Page{Prefix: q.prefix, Delimiter: q.delimiter, After: q.after, Before: q.before},
	}
}

// checkName checks that a key or a common prefix is in the range that was asked for, and follows the previous one.
func (q *listQuery) checkName(o *history.Operation, name string, isCommonPrefix bool, previous string) error {
	if want, wantsPrefix := o.Page.Name(name); want != name || wantsPrefix != isCommonPrefix || !o.Page.IsInRange(name) {
		return contradiction(o, fmt.Sprintf("it has %q (a common prefix: %t), which was not asked for", name, isCommonPrefix))
	}
	if previous != "" && (name == previous || (name < previous) != q.isReverse) {
		return contradiction(o, fmt.Sprintf("it has %q behind %q", name, previous))
	}
	return nil
}

// addItem adds a key to a page.
func (q *listQuery) addItem(o *history.Operation, key, etag, value string) error {
	previous := ""
	if n := len(o.Page.Items); n > 0 {
		previous = o.Page.Items[n-1].Key
	}
	err := q.checkName(o, key, false, previous)
	o.Page.Items = append(o.Page.Items, history.Item{Key: key, ETag: etag, Value: Unpad(value), HasValue: q.hasValues})
	return err
}

// addCommonPrefix adds a common prefix to a page.
func (q *listQuery) addCommonPrefix(o *history.Operation, prefix string) error {
	previous := ""
	if n := len(o.Page.CommonPrefixes); n > 0 {
		previous = o.Page.CommonPrefixes[n-1]
	}
	err := q.checkName(o, prefix, true, previous)
	o.Page.CommonPrefixes = append(o.Page.CommonPrefixes, prefix)
	return err
}

// endPage ends a page at the name next, and makes the query continue there.
func (q *listQuery) endPage(o *history.Operation, next string) error {
	if !o.Page.IsInRange(next) {
		return contradiction(o, fmt.Sprintf("next is %q, which is not in the range", next))
	}

	if q.isReverse {
		o.Page.First = next
		q.before = next
	} else {
		o.Page.Last = next
		q.after = next
	}
	if slices.ContainsFunc(o.Keys(), func(name string) bool { return !o.Page.IsInRange(name) }) {
		return contradiction(o, fmt.Sprintf("next is %q, but the page goes on", next))
	}
	return nil
}

// listPages lists keys, page by page or as a stream.
func (c *SeveralKeys) listPages(q listQuery) error {
	read := c.readPage
	if q.isStream {
		read = c.readStream
	}

	for range q.pages {
		o := q.operation()
		next, err := read(&o, &q)
		if err == nil && next != "" {
			err = q.endPage(&o, next)
		}
		if err != nil {
			return err
		}

		c.Record(o)
		if next == "" {
			return nil
		}
	}
	return nil
}

type jsonItem struct {
	Key string `json:"key"`
	jsonResult
}

// readPage asks for a page, and returns where the next one begins.
func (c *SeveralKeys) readPage(o *history.Operation, q *listQuery) (next string, err error) {
	r := c.send(o, "/v1/kv", q.values(), nil)
	var unexpected bool
	if o.Outcome, o.Detail, unexpected = r.outcome(false); unexpected {
		return "", contradiction(o, o.Detail)
	}
	if o.Outcome != history.Applied {
		return "", nil
	}

	var page struct {
		Items          []jsonItem `json:"items"`
		CommonPrefixes []string   `json:"common_prefixes"`
		Next           string     `json:"next"`
		Snapshot       bool       `json:"snapshot"`
	}
	if err := json.Unmarshal(r.body, &page); err != nil {
		return "", contradiction(o, err.Error())
	}
	if q.wantsSnapshots && !page.Snapshot {
		return "", contradiction(o, "the page is no snapshot")
	}
	o.Page.IsSnapshot = page.Snapshot

	for i := range page.Items {
		item := &page.Items[i]
		if err := q.addItem(o, item.Key, item.ETag, item.value()); err != nil {
			return "", err
		}
	}
	for _, prefix := range page.CommonPrefixes {
		if err := q.addCommonPrefix(o, prefix); err != nil {
			return "", err
		}
	}
	return page.Next, nil
}

// readStream asks for all keys, and returns where to continue after a broken stream.
func (c *SeveralKeys) readStream(o *history.Operation, q *listQuery) (next string, err error) {
	r := c.send(o, "/v1/kv", q.values(), nil, "Accept", "application/x-ndjson")
	var unexpected bool
	if o.Outcome, o.Detail, unexpected = r.outcome(false); unexpected {
		return "", contradiction(o, o.Detail)
	}
	if o.Outcome != history.Applied {
		return "", nil
	}

	o.Page.IsStream = true
	for d := json.NewDecoder(bytes.NewReader(r.body)); d.More(); {
		var line struct {
			jsonItem
			CommonPrefix string      `json:"common_prefix"`
			End          bool        `json:"end"`
			Snapshot     bool        `json:"snapshot"`
			Error        *jsonResult `json:"error"`
			Next         string      `json:"next"`
		}
		err := d.Decode(&line)
		switch {
		case err != nil:
			return "", contradiction(o, err.Error())
		case line.End:
			o.Page.IsSnapshot = line.Snapshot
			o.Page.IsStream = !line.Snapshot
			return "", nil
		case line.Error != nil && line.Next == "":
			o.Outcome = history.NotApplied
			o.Detail = line.Error.Detail // the stream shows no key
			return "", nil
		case line.Error != nil:
			return line.Next, nil
		case line.CommonPrefix != "":
			err = q.addCommonPrefix(o, line.CommonPrefix)
		default:
			err = q.addItem(o, line.Key, line.ETag, line.value())
		}
		if err != nil {
			return "", err
		}
	}
	return "", contradiction(o, "the stream has no last line")
}
