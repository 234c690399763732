package transport

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/transport/certs"
)

func TestHandshake(t *testing.T) {
	t.Parallel()
	says := func(s string) func() []byte { return func() []byte { return []byte(s) } }
	expects := func(s string) func([]byte, *certs.Peer) (any, error) {
		return func(theirs []byte, _ *certs.Peer) (any, error) {
			if string(theirs) != s {
				return nil, errors.New("got " + string(theirs) + ", want " + s)
			}
			return "peer " + s, nil
		}
	}

	for _, c := range []struct {
		name           string
		server, client Options
		rejected       string // the error of the client
	}{
		{"accepted", Options{Handshake: says("n1"), Verify: expects("n2")}, Options{Handshake: says("n2"), Verify: expects("n1")}, ""},
		{"rejected by the server", Options{Handshake: says("n1"), Verify: expects("n3")}, Options{Handshake: says("n2"), Verify: expects("n1")},
			"rejected by the peer: got n2, want n3"},
		{"rejected by the client", Options{Handshake: says("n1"), Verify: expects("n2")}, Options{Handshake: says("n2"), Verify: expects("n4")},
			"rejected the peer: got n1, want n4"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			forEachNetwork(t, func(t *testing.T, p *connPair) {
				p.listen(c.server)
				failed := make(chan error, 100)
				client := c.client
				client.OnDialError = func(err error) {
					select {
					case failed <- err:
					default:
					}
				}
				p.dial(client)

				if c.rejected == "" {
					p.clientSide.waitUps(t, 1)
					p.serverSide.waitUps(t, 1)
					if got := p.link.Identity(); got != "peer n1" {
						t.Fatalf("identity of the server: got %v, want peer n1", got)
					}
					if got := p.serverSide.lastConn().Identity(); got != "peer n2" {
						t.Fatalf("identity of the client: got %v, want peer n2", got)
					}
					return
				}

				err := <-failed
				if !errors.Is(err, ErrRejected) || !strings.Contains(err.Error(), c.rejected) {
					t.Fatalf("got %v, want ErrRejected with %q", err, c.rejected)
				}

				<-failed // the link retries
				if !errors.Is(p.link.Err(), ErrRejected) {
					t.Fatalf("Err() = %v, want ErrRejected", p.link.Err())
				}
				if len(p.clientSide.eventList())+len(p.serverSide.eventList()) > 0 {
					t.Fatalf("got events %q and %q, want none", p.clientSide.eventList(), p.serverSide.eventList())
				}
			})
		})
	}
}

func TestHandshakeTooLarge(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		p.listen(Options{})
		failed := make(chan error, 100)
		p.dial(Options{Handshake: func() []byte { return make([]byte, maxHandshake+1) }, OnDialError: func(err error) { failed <- err }})
		if err := <-failed; !errors.Is(err, ErrTooLarge) {
			t.Fatalf("got %v, want ErrTooLarge", err)
		}
	})
}

func TestRejectionCarriesCode(t *testing.T) {
	t.Parallel()
	rejects := Options{Verify: func([]byte, *certs.Peer) (any, error) {
		return nil, fmt.Errorf("wrapped: %w", WithRejectCode(RejectStale, errors.New("any text")))
	}}

	for name, c := range map[string]struct {
		server, client Options
		byPeer         bool
	}{
		"by the server": {server: rejects, byPeer: true},
		"by the client": {client: rejects},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			forEachNetwork(t, func(t *testing.T, p *connPair) {
				p.listen(c.server)
				failed := make(chan error, 100)
				client := c.client
				client.OnDialError = func(err error) { failed <- err }
				p.dial(client)

				want := RejectedError{Code: RejectStale, Reason: "wrapped: any text", ByPeer: c.byPeer}
				if got, ok := errors.AsType[*RejectedError](<-failed); !ok || *got != want {
					t.Errorf("got %#v, want %#v", got, want)
				}
			})
		})
	}
}
