package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"iter"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// Item is a key in a list.
type Item struct {
	Key string
	// IsPrefix means that Key is the common prefix of several keys: see Delimiter. The fields below
	// are then not set.
	IsPrefix        bool
	ETag            string
	Size            int           // the length of the value in bytes
	Value           []byte        // set only with WithValues
	ContentType     string        // as sent by the writer; the default is "application/octet-stream"
	ContentEncoding string        // "" if the writer sent none
	HasTTL          bool          // the value expires after ExpiresIn
	ExpiresIn       time.Duration // in whole milliseconds; at 0 the value may expire at any moment
}

// aged returns the item with ExpiresIn reduced by the time since it arrived.
func (i Item) aged(arrivedAt time.Time) Item {
	if i.HasTTL {
		i.ExpiresIn = max(0, i.ExpiresIn-elapsed(arrivedAt).Truncate(time.Millisecond))
	}
	return i
}

// WithValues adds the values to a list or a watch.
func WithValues() Option { return newOption("WithValues", fieldValues, "true") }

// Delimiter groups the keys that contain text somewhere after the list's prefix, like files in a directory. The list
// then contains one item per group, whose Key is the group's common prefix.
func Delimiter(text string) Option { return newOption("Delimiter", fieldDelimiter, text) }

// After limits a list to the keys after a key, or after a common prefix.
func After(key string) Option { return newOption("After", fieldAfter, key) }

// Before limits a list to the keys before a key. Like After, it has no effect with "". It requires cluster version 6.
func Before(key string) Option { return newOption("Before", fieldBefore, key) }

// Reverse lists the keys in descending order. After and Before keep their meaning, so the list starts at Before and
// ends at After. It requires cluster version 6.
func Reverse() Option { return newOption("Reverse", fieldReverse, "true") }

// maxPageSize is the most items that a server returns at a time.
const maxPageSize = 10_000

// PageSize sets how many items the client asks for at a time: 1 to 10,000. The default is 10,000, so that most
// lists are one snapshot. It is 1,000 with PerKey or Stale, and for DeletePrefix. If you stop after a few keys, set
// it to that number, because the cluster otherwise reads and sends a whole page.
func PageSize(items int) Option { return newOption("PageSize", fieldLimit, strconv.Itoa(items)) }

// PerKey makes a List give up its snapshot. Each key is still current, but a page may show a part of a transaction.
// In return, the list never pauses a writer, and does not fail because of a lock. Use it to walk over unrelated keys.
func PerKey() Option { return newOption("PerKey", fieldConsistency, perKey) }

const perKey = "per_key"

// ReportSnapshot makes List store whether its whole result shows one point in time, which it does if the result fits
// into one page. The answer is always false with PerKey or Stale, after an error, and below cluster version 6. List
// stores it before the first item, so the loop can check it before it acts on any key.
func ReportSnapshot(isSnapshot *bool) Option {
	return Option{name: "ReportSnapshot", field: fieldSnapshot, isSnapshot: isSnapshot}
}

// List returns the keys with a prefix in byte order; the prefix "" selects all keys. It fetches them one page at a
// time. A page has up to 10,000 keys, but may end after 1 MiB, in which each key counts 100 bytes extra. From cluster
// version 6 on, each page is a snapshot, which shows every transaction completely or not at all. Several pages are
// not one snapshot: see ReportSnapshot.
//
// The list ends after an error. To resume it, pass the last key to After, or with Reverse to Before. List takes the
// options WithValues, Delimiter, After, Before, Reverse, PageSize, PerKey, Stale and ReportSnapshot.
func (c *Client) List(ctx context.Context, prefix string, options ...Option) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		op := newListOperation("list", http.MethodGet, prefix)
		op.setOptions("List", options)
		// Only a snapshot is worth the memory that a large page takes at the node.
		if !op.query.Has("limit") && !op.query.Has("consistency") {
			op.query.Set("limit", strconv.Itoa(maxPageSize))
		}
		if op.query.Get("before") == "" { // a node of 0.8.0 would reject it
			op.query.Del("before")
		}
		isReverse := op.query.Has("reverse")
		report, _ := findOption(options, fieldSnapshot)

		for isFirst := true; ; isFirst = false {
			page, err := c.readPage(ctx, op)
			if report.isSnapshot != nil {
				*report.isSnapshot = err == nil && isFirst && page.Snapshot && page.nextKey() == ""
			}
			if err != nil {
				yield(Item{}, err)
				return
			}

			arrivedAt := time.Now()
			for _, item := range page.merged(isReverse) {
				// TTLs keep running while the application processes the earlier items.
				if !yield(item.aged(arrivedAt), nil) {
					return
				}
			}

			switch next := page.nextKey(); {
			case next == "":
				return
			case isReverse:
				op.query.Set("before", next)
			default:
				op.query.Set("after", next)
			}
		}
	}
}

// codeBadParameter means that a server does not know a query parameter, or its value.
const codeBadParameter = "bad-parameter"

// readPage returns the next page of a list.
//
// Nodes up to 0.8.0 reject per_key, and restores, standbys and commands must work with them during an upgrade. The
// default means the same while such a node is in the cluster, so the rest of the list does without the parameter.
func (c *Client) readPage(ctx context.Context, op *operation) (*listPage, error) {
	page, _, err := doJSON[listPage](ctx, c, op)
	if e, ok := errors.AsType[*Error](err); ok && e.Code == codeBadParameter && op.query.Get("consistency") == perKey {
		op.query.Del("consistency")
		page, _, err = doJSON[listPage](ctx, c, op)
	}
	return page, err
}

// DeletePrefix deletes all keys with a non-empty prefix, and returns how many there were. The deletion is not
// atomic, so keys that are created in the meantime may survive. After an error, some keys may already be deleted,
// and the call can be retried. The count is too low if a response was lost. It takes the options After and PageSize.
func (c *Client) DeletePrefix(ctx context.Context, prefix string, options ...Option) (deleted int, err error) {
	op := newListOperation("delete", http.MethodDelete, prefix)
	op.setOptions("DeletePrefix", options)
	if prefix == "" {
		return 0, op.invalidError("the prefix is empty; that would delete all keys")
	}

	for {
		page, _, err := doJSON[listPage](ctx, c, op)
		if err != nil && deleted > 0 {
			return deleted, asPartial(err)
		}
		if err != nil {
			return 0, err
		}
		deleted += page.Deleted

		next := page.nextKey()
		if next == "" {
			return deleted, nil
		}
		op.query.Set("after", next)
	}
}

// newListOperation returns a request for the keys with a prefix. A deletion is not retried after an attempt with an
// unknown outcome, because that attempt could arrive after the retry has succeeded, and delete newer keys.
func newListOperation(name, method, prefix string) *operation {
	op := newOperation(name, method, listRoute)
	op.write = method == http.MethodDelete
	op.lacksIdempotency = method == http.MethodDelete
	op.query.Set("prefix", prefix)
	return op
}

// listItem is the JSON of a key in a list or a watch.
type listItem struct {
	mapjson.Key
	ETag            string           `json:"etag"`
	Size            int              `json:"size"`
	ContentType     string           `json:"content_type"`
	ContentEncoding string           `json:"content_encoding"`
	ExpiresIn       *mapjson.Seconds `json:"expires_in"`
	Value           *string          `json:"value"`
	ValueBase64     []byte           `json:"value_base64"`
}

func (j *listItem) item() Item {
	item := Item{
		Key:             j.Text,
		ETag:            j.ETag,
		Size:            j.Size,
		Value:           j.ValueBase64,
		ContentType:     j.ContentType,
		ContentEncoding: j.ContentEncoding,
	}

	if j.Base64 != nil {
		item.Key = string(j.Base64)
	}
	if j.ETag != "" { // other events of a watch, such as a deletion, describe no value
		item.ContentType = cmp.Or(j.ContentType, defaultContentType)
	}
	if j.Value != nil {
		item.Value = []byte(*j.Value)
	}
	if j.ExpiresIn != nil {
		item.HasTTL = true
		item.ExpiresIn = time.Duration(*j.ExpiresIn)
	}
	return item
}

// listPage is the JSON of a page.
type listPage struct {
	Items                []listItem `json:"items"`
	CommonPrefixes       []string   `json:"common_prefixes"`
	CommonPrefixesBase64 [][]byte   `json:"common_prefixes_base64"`
	Next                 string     `json:"next"`
	NextBase64           []byte     `json:"next_base64"`
	Snapshot             bool       `json:"snapshot"`
	Deleted              int        `json:"deleted"` // set in place of Items for DeletePrefix
}

// reserveItems makes room for the items of a body, because growing the slice would take a fifth of a list's time.
// The number is only an estimate.
func (p *listPage) reserveItems(body []byte) {
	p.Items = make([]listItem, 0, bytes.Count(body, []byte(`{"key`)))
}

// nextKey returns the exclusive bound at which the next page begins, or "" if this is the last page.
func (p *listPage) nextKey() string {
	return string(mapjson.Key{Text: p.Next, Base64: p.NextBase64}.Bytes())
}

// merged returns the items and common prefixes of the page in the order of the list.
func (p *listPage) merged(isReverse bool) []Item {
	out := make([]Item, 0, len(p.Items)+len(p.CommonPrefixes)+len(p.CommonPrefixesBase64))
	for _, prefix := range p.CommonPrefixes {
		out = append(out, Item{Key: prefix, IsPrefix: true})
	}
	for _, prefix := range p.CommonPrefixesBase64 {
		out = append(out, Item{Key: string(prefix), IsPrefix: true})
	}
	for i := range p.Items {
		out = append(out, p.Items[i].item())
	}

	hasPrefixes := len(out) > len(p.Items)
	if hasPrefixes { // the items alone are in order already
		slices.SortFunc(out, func(a, b Item) int { return strings.Compare(a.Key, b.Key) })
		if isReverse {
			slices.Reverse(out)
		}
	}
	return out
}
