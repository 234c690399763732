package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

func newClient(t *testing.T, config Config) *Client {
	t.Helper()
	c, err := New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// firstResponse returns the first response, even if it is an error. It skips servers that are not
// ready, fail or hang, and leaves time for the others.
func TestFirstResponseSkipsServersThatDoNotRespond(t *testing.T) {
	t.Parallel()
	type behavior = func(context.Context) error
	notReady := &ResponseError{Status: http.StatusServiceUnavailable}
	rejected := &ResponseError{Status: http.StatusConflict}
	broken := errors.New("connection refused")
	hangs := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
	returns := func(err error) func(context.Context) error {
		return func(ctx context.Context) error { return errors.Join(ctx.Err(), err) }
	}
	for name, c := range map[string]struct {
		servers     []behavior
		want        error // nil: responded
		asked       int
		unavailable bool
	}{
		"the first responds":        {[]behavior{returns(nil), returns(nil)}, nil, 1, false},
		"the first is not ready":    {[]behavior{returns(notReady), returns(nil)}, nil, 2, false},
		"the first fails":           {[]behavior{returns(broken), returns(nil)}, nil, 2, false},
		"the first hangs":           {[]behavior{hangs, returns(nil)}, nil, 2, false},
		"all but the last hang":     {[]behavior{hangs, hangs, returns(nil)}, nil, 3, false},
		"a rejection is a response": {[]behavior{returns(rejected), returns(nil)}, rejected, 1, false},
		"none responds":             {[]behavior{returns(broken), returns(notReady)}, broken, 2, true},
		"none responds, last hangs": {[]behavior{returns(notReady), hangs}, context.DeadlineExceeded, 2, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				config := Config{Timeout: 2 * time.Second}
				for i := range c.servers {
					config.Servers = append(config.Servers, fmt.Sprintf("server%d:1", i))
				}
				cluster := newClient(t, config)

				asked := 0
				err := cluster.firstResponse(t.Context(), cluster.Servers(), func(ctx context.Context, server *Server) error {
					if want := fmt.Sprintf("http://server%d:1", asked); server.URL() != want {
						t.Errorf("asked %s, want %s", server.URL(), want)
					}
					asked++
					return c.servers[asked-1](ctx)
				})
				if !errors.Is(err, c.want) || asked != c.asked || errors.Is(err, ErrUnavailable) != c.unavailable {
					t.Errorf("got %v after %d servers; want %v after %d", err, asked, c.want, c.asked)
				}
			})
		})
	}
}

func TestServerAddressMayHaveIPv6Zone(t *testing.T) {
	t.Parallel()
	const want = "http://[fe80::1%25eth0]:7070"
	for _, address := range []string{"[fe80::1%eth0]:7070", want} {
		if got := newClient(t, Config{Servers: []string{address}}).Servers()[0].URL(); got != want {
			t.Errorf("%s: got %s, want %s", address, got, want)
		}
	}
}
