package client_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

// Each update appends "!" to the key "k". A rival may write the key between the read and the commit.
func TestUpdate(t *testing.T) {
	t.Parallel()
	errOwn := errors.New("the application's error")
	for _, test := range []struct {
		name                        string
		isAbsent                    bool
		conflicts                   int
		losesRequest, losesResponse bool // this happens to the first commit
		computeErr, wantErr         error
		want                        string
	}{
		{name: "no conflict", want: "old!"},
		{name: "absent key", isAbsent: true, want: "!"},
		{name: "changed key", conflicts: 3, want: "rival!"},
		{name: "created key", isAbsent: true, conflicts: 1, want: "rival!"},
		{name: "endless conflicts", conflicts: 1e6, want: "rival", wantErr: client.ErrPreconditionFailed},
		{name: "compute fails", computeErr: errOwn, want: "old", wantErr: errOwn},
		{name: "lost response", losesResponse: true, want: "old!"},
		{name: "a late request cannot find its ETag again", losesRequest: true, conflicts: 1, want: "rival!"},
		{
			name:         "a late request may find the key absent again",
			losesRequest: true, isAbsent: true, conflicts: 1, want: "rival", wantErr: client.ErrOutcomeUnknown,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				node := newFakeNode()
				var commits atomic.Int32
				url, _ := serve(t, func(w http.ResponseWriter, r *http.Request) {
					isFirst := r.Method == http.MethodPost && r.Header.Get("Idempotency-Key") != "" && commits.Add(1) == 1
					if isFirst && test.losesResponse {
						node.ServeHTTP(httptest.NewRecorder(), r)
					}
					if isFirst && (test.losesRequest || test.losesResponse) {
						panic(http.ErrAbortHandler)
					}
					node.ServeHTTP(w, r)
				})

				c := newClient(t, url)
				if !test.isAbsent {
					c.Put(t.Context(), "k", []byte("old"))
				}

				rounds := 0
				err := c.Update(t.Context(), []string{"k", "absent", "k"}, func(values map[string]*client.Value) ([]client.Op, error) {
					rounds++
					if rounds <= test.conflicts {
						c.Put(t.Context(), "k", []byte("rival"))
					}
					var old []byte
					if v := values["k"]; v != nil {
						old = v.Data
					}
					return []client.Op{client.PutOp("k", append(old, '!'))}, test.computeErr
				})

				if !errors.Is(err, test.wantErr) || errors.Is(err, context.DeadlineExceeded) != (test.wantErr == client.ErrPreconditionFailed) {
					t.Errorf("got %v, want %v", err, test.wantErr)
				}
				if v, err := c.Get(t.Context(), "k"); err != nil || string(v.Data) != test.want {
					t.Errorf("got %+v, %v, want %q", v, err, test.want)
				}
			})
		})
	}
}

func TestUpdateWithoutKeysOnlyWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		node := newFakeNode()
		var transactions atomic.Int32
		url, _ := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost {
				transactions.Add(1)
			}
			node.ServeHTTP(w, r)
		})
		err := newClient(t, url).Update(t.Context(), nil, func(map[string]*client.Value) ([]client.Op, error) {
			return []client.Op{client.PutOp("k", []byte("new"))}, nil
		})
		if err != nil || transactions.Load() != 1 {
			t.Errorf("got %v after %d transactions, want nil after 1", err, transactions.Load())
		}
	})
}
