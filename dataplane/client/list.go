package client

import (
	"bytes"
	"cmp"
	"context"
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
func WithValues() Option { return Option{"WithValues", fieldValues, "true"} }

// Delimiter groups the keys that contain text somewhere after the list's prefix, like files in a directory. The list
// then contains one item per group, whose Key is the group's common prefix.
func Delimiter(text string) Option { return Option{"Delimiter", fieldDelimiter, text} }

// After starts a list after a key, or after a common prefix.
func After(key string) Option { return Option{"After", fieldAfter, key} }

// PageSize sets how many items the client asks for at a time: 1 to 10,000. The default is 1,000.
func PageSize(items int) Option { return Option{"PageSize", fieldLimit, strconv.Itoa(items)} }

// List returns the keys with a prefix in byte order; the prefix "" selects all keys. It fetches them one page
// at a time. Within a page, the keys of each partition form a consistent snapshot, but the list as a whole
// does not. The list ends after an error. To resume it, pass the last key to After. List takes the options
// WithValues, Delimiter, After, PageSize and Stale.
func (c *Client) List(ctx context.Context, prefix string, options ...Option) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		op := newListOperation("list", http.MethodGet, prefix)
		op.setOptions("List", options)
		for {
			page, _, err := doJSON[listPage](ctx, c, op)
			if err != nil {
				yield(Item{}, err)
				return
			}

			arrivedAt := time.Now()
			for _, item := range page.merged() {
				// TTLs keep running while the application processes the earlier items.
				if !yield(item.aged(arrivedAt), nil) {
					return
				}
			}

			next := page.nextKey()
			if next == "" {
				return
			}
			op.query.Set("after", next)
		}
	}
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
	Deleted              int        `json:"deleted"` // set in place of Items for DeletePrefix
}

// reserveItems makes room for the items of a body, because growing the slice would take a fifth of a list's time.
// The number is only an estimate.
func (p *listPage) reserveItems(body []byte) {
	p.Items = make([]listItem, 0, bytes.Count(body, []byte(`{"key`)))
}

// nextKey returns the key after which the next page begins, or "" if this is the last page.
func (p *listPage) nextKey() string {
	return string(mapjson.Key{Text: p.Next, Base64: p.NextBase64}.Bytes())
}

// merged returns the items and common prefixes of the page in the order of their keys.
func (p *listPage) merged() []Item {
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
	}
	return out
}
