package client_test

import (
	"errors"
	"io"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

// servePages responds to each query with its page. Like a node, it rejects a query that it does not know.
func servePages(t *testing.T, pages map[string]string) *client.Client {
	t.Helper()
	url, _ := serve(t, func(w http.ResponseWriter, r *http.Request) {
		page, isKnown := pages[r.URL.RawQuery]
		if !isKnown {
			t.Logf("rejected %s", r.URL.RawQuery)
			problem(http.StatusBadRequest, "bad-parameter")(w, r)
			return
		}
		io.WriteString(w, page)
	})
	return newClient(t, url)
}

func TestListPages(t *testing.T) {
	t.Parallel()
	type options = []client.Option
	for name, test := range map[string]struct {
		options    options
		pages      map[string]string
		want       []string
		isSnapshot bool
		err        error
	}{
		"one page is a snapshot": {
			pages: map[string]string{"limit=10000&prefix=": `{"items":[{"key":"a"},{"key":"b"}],"snapshot":true}`},
			want:  []string{"a", "b"}, isSnapshot: true,
		},
		"so is an empty one": {
			pages:      map[string]string{"limit=10000&prefix=": `{"items":[],"snapshot":true}`},
			isSnapshot: true,
		},
		"unless the node does not say so": {
			pages: map[string]string{"limit=10000&prefix=": `{"items":[{"key":"a"}]}`},
			want:  []string{"a"},
		},
		"two snapshots are not one": {
			options: options{client.PageSize(1)},
			pages: map[string]string{
				"limit=1&prefix=":         `{"items":[{"key":"a"}],"next":"a","snapshot":true}`,
				"after=a&limit=1&prefix=": `{"items":[{"key":"b"}],"snapshot":true}`,
			},
			want: []string{"a", "b"},
		},
		"an error": {err: client.ErrInvalid},
		"an empty bound is not sent": {
			options: options{client.Before("")},
			pages:   map[string]string{"limit=10000&prefix=": `{"items":[{"key":"a"}]}`},
			want:    []string{"a"},
		},
		"going forward moves the lower bound": {
			options: options{client.After("a"), client.Before("z")},
			pages: map[string]string{
				"after=a&before=z&limit=10000&prefix=": `{"items":[{"key":"b"}],"next":"b"}`,
				"after=b&before=z&limit=10000&prefix=": `{"items":[{"key":"c"}]}`,
			},
			want: []string{"b", "c"},
		},
		"going back moves the upper bound": {
			options: options{client.After("a"), client.Reverse()},
			pages: map[string]string{
				"after=a&limit=10000&prefix=&reverse=true": `{"items":[{"key":"\u00ff"},{"key_base64":"gA=="}],
					"common_prefixes":["é/"],"common_prefixes_base64":["/y8="],"next_base64":"gA=="}`,
				"after=a&before=%80&limit=10000&prefix=&reverse=true": `{"items":[{"key":"c"},{"key":"b"}]}`,
			},
			want: []string{"\xff/", "ÿ", "é/", "\x80", "c", "b"},
		},
		"each key on its own": {
			options: options{client.PerKey()},
			pages: map[string]string{
				"consistency=per_key&prefix=":         `{"items":[{"key":"a"}],"next":"a"}`,
				"after=a&consistency=per_key&prefix=": `{"items":[{"key":"b"}]}`,
			},
			want: []string{"a", "b"},
		},
		"a later page comes from a node of 0.8.0": {
			options: options{client.PerKey()},
			pages: map[string]string{
				"consistency=per_key&prefix=": `{"items":[{"key":"a"}],"next":"a"}`,
				"after=a&prefix=":             `{"items":[{"key":"b"}]}`,
			},
			want: []string{"a", "b"},
		},
		"no other option is dropped for such a node": {
			options: options{client.PerKey(), client.Reverse()},
			pages:   map[string]string{"prefix=": `{"items":[{"key":"a"}]}`},
			err:     client.ErrInvalid,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := servePages(t, test.pages)
				isSnapshot := !test.isSnapshot

				var got []string
				var err error
				for item, itemErr := range c.List(t.Context(), "", append(test.options, client.ReportSnapshot(&isSnapshot))...) {
					if err = itemErr; err == nil {
						got = append(got, item.Key)
					}
					if isSnapshot != test.isSnapshot {
						t.Errorf("at %q: got a snapshot: %t, want %t", item.Key, isSnapshot, test.isSnapshot)
					}
				}

				if !slices.Equal(got, test.want) || !errors.Is(err, test.err) {
					t.Errorf("got %q and %v, want %q and %v", got, err, test.want, test.err)
				}
				if isSnapshot != test.isSnapshot {
					t.Errorf("at the end: got a snapshot: %t, want %t", isSnapshot, test.isSnapshot)
				}
			})
		})
	}
}
