package main

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/openapi/openapitest"
)

func TestEveryRouteHasAnAttack(t *testing.T) {
	t.Parallel()
	attacks, err := httpAttacks(&target{})
	if err != nil {
		t.Fatal(err)
	}

	for path, item := range openapitest.Load(t).Paths.Map() {
		for method := range item.Operations() {
			isForRoute := func(a *attack) bool { return strings.HasPrefix(a.name+" ", method+" "+path+" ") }
			if !slices.ContainsFunc(attacks, isForRoute) {
				t.Errorf("%s %s has no attack", method, path)
			}
		}
	}
}

// slowServer is an httpConn that pauses after each byte of a body, and again before its response.
type slowServer struct{ perByte, response time.Duration }

func (s slowServer) RoundTrip(r *http.Request) (*http.Response, error) {
	for {
		pause := s.perByte
		_, err := io.ReadFull(r.Body, make([]byte, 1))
		if err != nil {
			pause = s.response
		}

		select {
		case <-r.Context().Done():
			return nil, r.Context().Err()
		case <-time.After(pause):
		}
		if err != nil {
			return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
		}
	}
}

func (slowServer) Close() error { return nil }

func TestHungResponseFailsBesideUploads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		put := httpRequest{method: http.MethodPut, path: "/v1/kv/k", body: "0123456789"}
		clients := []client{
			&httpClient{httpConn: slowServer{perByte: responseTime / 2}, request: put},
			&httpClient{httpConn: slowServer{response: 2 * responseTime}, request: put},
		}
		outcomes := &tally{counts: map[string]int{}, sources: map[string][]string{}}
		(&attack{name: "put"}).sendAll(t.Context(), clients, false, outcomes)
		if got, want := outcomes.String(), "200: 1, unfinished: 1"; got != want || outcomes.check() == nil {
			t.Errorf("got %q and the error %v, want %q and an error", got, outcomes.check(), want)
		}
	})
}
