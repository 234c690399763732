package client

import (
	"context"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// Item is a key in a list.
type Item struct {
	Key string
	// IsPrefix means that Key is the common prefix of several keys: see Delimiter. The fields below
	// are then not set.
	IsPrefix        bool
	ETag            string
	Size            int           // the value has this many bytes
	Value           []byte        // only WithValues sets Value
	ContentType     string        // ContentType is "" if the writer sent none
	ContentEncoding string        // ContentEncoding is "" if the writer sent none
	HasTTL          bool          // the value expires after ExpiresIn
	ExpiresIn       time.Duration // ExpiresIn has whole milliseconds; at 0 the value may expire at any moment
}

// WithValues adds the values to a list.
func WithValues() Option {
	return func(op *operation) { op.query.Set("values", "true") }
}

// Delimiter groups the keys of a list that contain the text after the list's prefix. The list has one
// item for each group, with the keys' common prefix. Without Delimiter, a list has all keys.
func Delimiter(text string) Option {
	return func(op *operation) { op.query.Set("delimiter", text) }
}

// After begins a list behind a key, or behind a common prefix.
func After(key string) Option {
	return func(op *operation) { op.query.Set("after", key) }
}

// PageSize sets how many items the client asks for at a time: 1 to 10,000. The default is 1,000.
func PageSize(items int) Option {
	return func(op *operation) { op.query.Set("limit", strconv.Itoa(items)) }
}

// List returns the keys with a prefix in the order of their bytes; "" means all keys. It asks for one
// page after another. The keys of a page that are in the same partition are as they were at one moment;
// other keys may change between. After an error the list ends. To continue the list, use After with the last
// key.
func (c *Client) List(ctx context.Context, prefix string, options ...Option) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		op := newListOperation("list", http.MethodGet, prefix, options)
		for {
			page, _, err := doJSON[listPage](ctx, c, op)
			if err != nil {
				yield(Item{}, err)
				return
			}
			arrivedAt := time.Now()
			for _, i := range page.merged() {
				if i.HasTTL { // the program may be slow
					i.ExpiresIn = max(0, i.ExpiresIn-elapsed(arrivedAt).Truncate(time.Millisecond))
				}
				if !yield(i, nil) {
					return
				}
			}
			next := keyOf(page.Next, page.NextBase64)
			if next == "" {
				return
			}
			op.query.Set("after", next)
		}
	}
}

// DeletePrefix deletes all keys with a prefix, and returns how many had a value. The keys are not deleted
// at one moment, and keys that are created meanwhile may stay. After an error, some keys are deleted; the
// call can be repeated. The prefix must not be empty. The count is too low if a response was lost.
func (c *Client) DeletePrefix(ctx context.Context, prefix string, options ...Option) (deleted int, err error) {
	if prefix == "" {
		return 0, &Error{Operation: "delete", Kind: ErrNotApplied, Detail: "the prefix is empty; that would delete all keys", refusal: ErrInvalid}
	}
	op := newListOperation("delete", http.MethodDelete, prefix, options)
	for {
		page, _, err := doJSON[struct {
			Deleted    int    `json:"deleted"`
			Next       string `json:"next"`
			NextBase64 []byte `json:"next_base64"`
		}](ctx, c, op)
		if err != nil {
			return deleted, err
		}
		deleted += page.Deleted
		next := keyOf(page.Next, page.NextBase64)
		if next == "" {
			return deleted, nil
		}
		op.query.Set("after", next)
	}
}

// newListOperation returns a request for many keys. A deletion is not sent again after an attempt with an
// unknown outcome: the earlier one could delete keys that were written since.
func newListOperation(name, method, prefix string, options []Option) *operation {
	op := &operation{name: name, method: method, path: listRoute, header: http.Header{}, query: url.Values{}, write: method == http.MethodDelete, once: method == http.MethodDelete}
	op.query.Set("prefix", prefix)
	for _, option := range options {
		option(op)
	}
	return op
}
