package client_test

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

func contains(b []byte, text string) bool { return bytes.Contains(b, []byte(text)) }

// lossyTransport loses responses.
type lossyTransport struct {
	*http.Transport
	lose atomic.Int32 // this many responses
}

// RoundTrip implements http.RoundTripper.
func (l *lossyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := l.Transport.RoundTrip(r)
	if err == nil && l.lose.Add(-1) >= 0 {
		response.Body.Close()
		return nil, errors.New("the response is lost")
	}
	return response, err
}

// The caller's transport may hide whether it has sent a request. Then the outcome of a write is unknown.
func TestCustomTransport(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hidden := roundTripper(func(*http.Request) (*http.Response, error) { return nil, errors.New("no connection") })
		for transport, want := range map[http.RoundTripper]error{memnet.NewHTTPTransport(): client.ErrNotApplied, &hidden: client.ErrOutcomeUnknown} {
			c, err := client.New(client.Config{Servers: []string{memnet.FreeHTTPAddr()}, Transport: transport, Timeout: 500 * time.Millisecond})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(c.Close)
			if _, err := c.Delete(t.Context(), "k"); !errors.Is(err, want) {
				t.Errorf("%T: got %v, want %v", transport, err, want)
			}
		}
	})
}

type roundTripper func(*http.Request) (*http.Response, error)

// RoundTrip implements http.RoundTripper.
func (f *roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return (*f)(r) }

func TestHeaderOfEveryRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		headers := make(chan http.Header, 1)
		url, _ := serve(t, func(w http.ResponseWriter, r *http.Request) {
			headers <- r.Header
			succeed(w, r)
		})

		for _, header := range []http.Header{nil, {"user-agent": {"shop/1.2"}, "Authorization": {"Bearer t"}}} {
			c, err := client.New(client.Config{Servers: []string{url}, Header: header})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(c.Close)

			if _, err := c.Put(t.Context(), "k", nil, client.ContentType("text/plain")); err != nil {
				t.Fatal(err)
			}
			want := "holdfast-client,"
			if header != nil {
				want = "shop/1.2,Bearer t"
			}
			if got := <-headers; got.Get("User-Agent")+","+got.Get("Authorization") != want || got.Get("Content-Type") != "text/plain" {
				t.Errorf("got %v, want %s", got, want)
			}
		}

		_, err := client.New(client.Config{
			Servers:               []string{url},
			Header:                http.Header{"idempotency-key": {"x"}, "X": {"a\nb"}},
			Transport:             http.DefaultTransport,
			MaxIdleConnsPerServer: 1,
		})
		for _, want := range []string{"Idempotency-Key", "control character", "transport"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error that contains %q", err, want)
			}
		}
	})
}

// A transport may still read a body after the server has rejected it. The caller may change the value then.
func TestValueIsNotReadAfterPut(t *testing.T) {
	t.Parallel()
	read := make(chan error, 1)
	ended := make(chan struct{})
	late := roundTripper(func(r *http.Request) (*http.Response, error) {
		go func() {
			<-ended
			_, err := io.ReadAll(r.Body)
			read <- err
		}()
		header := http.Header{"Holdfast-Node": {"n1"}, "Content-Type": {"application/problem+json"}}
		return &http.Response{StatusCode: 413, Header: header, Body: io.NopCloser(strings.NewReader(`{"code":"value-too-large"}`)), Request: r}, nil
	})

	c, err := client.New(client.Config{Servers: []string{"n1:1"}, Transport: &late})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	if _, err := c.Put(t.Context(), "k", []byte("value")); !errors.Is(err, client.ErrNotApplied) {
		t.Errorf("got %v, want %v", err, client.ErrNotApplied)
	}

	close(ended)
	if err := <-read; err == nil {
		t.Error("the value was read after Put had returned")
	}
}
