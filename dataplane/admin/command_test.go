package admin

import (
	"errors"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// A command fails over between coordinators under one operation ID, and its error belongs to exactly one class.
// In particular, an unknown outcome must never match a sentinel error, all of which promise that nothing was applied.
func TestOutcomeFollowsFromAllAttempts(t *testing.T) {
	t.Parallel()
	type response struct {
		status int // 0 if the coordinator is down
		body   string
	}
	var (
		down      = response{}
		applied   = response{200, `{"done":true}`}
		truncated = response{200, `{"done":`}
		denied    = response{403, `{"code":"forbidden"}`}
		rejected  = response{409, `{"code":"rejected"}`}
		noLeader  = response{503, `{"code":"unavailable"}`}
		proxy     = response{503, `<html>`}
		timedOut  = response{504, `{"code":"outcome-unknown"}`}
	)

	for name, test := range map[string]struct {
		coordinators []response
		want         error
		wantUnknown  bool
	}{
		"the last one applies it": {[]response{down, noLeader, timedOut, applied}, nil, false},
		"none can run it":         {[]response{down, noLeader}, ErrUnavailable, false},
		"denied":                  {[]response{denied, applied}, ErrPermissionDenied, false},
		"in doubt, then rejected": {[]response{timedOut, rejected}, ErrRejected, false},
		"in doubt, then denied":   {[]response{timedOut, denied}, nil, true},
		"in doubt, then down":     {[]response{timedOut, down}, nil, true},
		"503 from a proxy":        {[]response{proxy}, nil, true},
		"truncated result":        {[]response{truncated}, nil, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				transport := memnet.NewHTTPTransport()
				defer transport.CloseIdleConnections()
				config := Config{SkipDiscovery: true, Transport: transport}

				var operationID atomic.Value
				for _, response := range test.coordinators {
					if response == down {
						config.Servers = append(config.Servers, memnet.FreeHTTPAddr())
						continue
					}

					server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						id := r.Header.Get(adminjson.OperationHeader)
						if previous := operationID.Swap(id); id == "" || (previous != nil && previous != id) {
							t.Errorf("got operation ID %q after %q", id, previous)
						}
						w.Header().Set(adminjson.OperationHeader, id)
						w.WriteHeader(response.status)
						io.WriteString(w, response.body)
					}))
					defer server.Close()
					config.Servers = append(config.Servers, server.URL)
				}

				_, err := newClient(t, config).Drain(t.Context(), "n1")
				if !test.wantUnknown && !errors.Is(err, test.want) {
					t.Errorf("got %v, want %v", err, test.want)
				}
				for _, class := range []error{ErrRejected, ErrInvalid, ErrPermissionDenied, ErrUnavailable} {
					if class != test.want && errors.Is(err, class) {
						t.Errorf("%v also matches %q", err, class)
					}
				}

				unknown, isUnknown := errors.AsType[*OutcomeUnknownError](err)
				if isUnknown != test.wantUnknown || (isUnknown && unknown.OperationID != operationID.Load()) {
					t.Errorf("got %#v, want unknown=%v for operation %v", err, test.wantUnknown, operationID.Load())
				}
			})
		})
	}
}
