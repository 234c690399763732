package workload

import (
	"encoding/json"
	"fmt"
	"math"
	"net/url"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

// list lists a group, a set of keys, or some pages of all keys.
func (c *SeveralKeys) list(keys *KeySet) error {
	q := listQuery{prefix: keys.Prefix, hasValues: c.Random.IntN(4) > 0, pages: 1000}
	switch p := c.Random.IntN(10); {
	case p < 5:
		q.prefix = string(keys.group(c.Random.IntN(groupsPerSet)))
	case p == 5:
		// A long run has many keys.
		q.prefix = keys.Scope
		q.after = keys.Prefix
		q.limit = 20
		q.pages = 3
	case p < 8:
		q.limit = 1 + c.Random.IntN(20)
	case p == 8:
		q.isStream = true
	}
	return c.listPages(q)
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
	prefix, after string
	hasValues     bool
	isStream      bool // all keys come in one response
	limit         int  // items of a page; 0: the server's default
	pages         int  // the highest number of pages
}

// listPages lists keys, page by page or as a stream.
func (c *SeveralKeys) listPages(q listQuery) error {
	query := url.Values{"prefix": {q.prefix}}
	if q.hasValues {
		query.Set("values", "true")
	}
	if q.limit > 0 {
		query.Set("limit", strconv.Itoa(q.limit))
	}

	read := c.readPage
	if q.isStream {
		read = c.readStream
	}

	for range q.pages {
		if q.after != "" {
			query.Set("after", q.after)
		}
		o := history.Operation{
			Kind: history.List,
			Page: &history.Page{Prefix: q.prefix, After: q.after, IsStream: q.isStream},
		}
		next, err := read(&o, query, q.hasValues)
		if o.Outcome == history.Applied {
			if next != "" && next <= q.after {
				return contradiction(&o, fmt.Sprintf("next is %q, which is not behind %q", next, q.after))
			}
			o.Page.Last = next
		}

		c.Record(o)
		if err != nil || o.Outcome != history.Applied || next == "" {
			return err
		}
		q.after = next
	}
	return nil
}

type jsonItem struct {
	Key string `json:"key"`
	jsonResult
}

// addItem adds a key to a page. The keys must come in order, and in the range that was asked for.
func addItem(o *history.Operation, i *jsonItem, hasValues bool) error {
	last := o.Page.After
	if n := len(o.Page.Items); n > 0 {
		last = o.Page.Items[n-1].Key
	}
	if i.Key <= last || !strings.HasPrefix(i.Key, o.Page.Prefix) {
		return contradiction(o, fmt.Sprintf("it has %q behind %q", i.Key, last))
	}
	o.Page.Items = append(o.Page.Items, history.Item{
		Key:      i.Key,
		ETag:     i.ETag,
		Value:    Unpad(i.value()),
		HasValue: hasValues,
	})
	return nil
}

// readPage asks for a page, and returns where the next one begins.
func (c *SeveralKeys) readPage(o *history.Operation, query url.Values, hasValues bool) (next string, err error) {
	r := c.send(o, "/v1/kv", query, nil)
	var unexpected bool
	if o.Outcome, o.Detail, unexpected = r.outcome(false); unexpected {
		return "", contradiction(o, o.Detail)
	}
	if o.Outcome != history.Applied {
		return "", nil
	}

	var page struct {
		Items []jsonItem `json:"items"`
		Next  string     `json:"next"`
	}
	if err := json.Unmarshal(r.body, &page); err != nil {
		return "", contradiction(o, err.Error())
	}

	for i := range page.Items {
		if err := addItem(o, &page.Items[i], hasValues); err != nil {
			return "", err
		}
	}
	return page.Next, nil
}

// readStream asks for all keys, and returns where to continue after a broken stream.
func (c *SeveralKeys) readStream(o *history.Operation, query url.Values, hasValues bool) (next string, err error) {
	r := c.send(o, "/v1/kv", query, nil, "Accept", "application/x-ndjson")
	var unexpected bool
	if o.Outcome, o.Detail, unexpected = r.outcome(false); unexpected {
		return "", contradiction(o, o.Detail)
	}
	if o.Outcome != history.Applied {
		return "", nil
	}

	for d := json.NewDecoder(strings.NewReader(string(r.body))); d.More(); {
		var line struct {
			jsonItem
			End   bool        `json:"end"`
			Error *jsonResult `json:"error"`
			Next  string      `json:"next"`
		}
		err := d.Decode(&line)
		switch {
		case err != nil:
			return "", contradiction(o, err.Error())
		case line.End:
			return "", nil
		case line.Error != nil && line.Next == "":
			o.Outcome = history.NotApplied
			o.Detail = line.Error.Detail // the stream shows no key
			return "", nil
		case line.Error != nil:
			return line.Next, nil
		}
		if err := addItem(o, &line.jsonItem, hasValues); err != nil {
			return "", err
		}
	}
	return "", contradiction(o, "the stream has no last line")
}
