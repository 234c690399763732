package resolver

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/transport/wait"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// dnsServer responds after a delay with an address, or with an error if it has none.
type dnsServer struct {
	delay time.Duration
	addr  string
}

var errNoSuchHost = &net.DNSError{Err: "no such host", IsNotFound: true}

func (s dnsServer) lookUp(ctx context.Context, _, _ string) ([]netip.Addr, error) {
	if !wait.Sleep(ctx, s.delay) {
		return nil, ctx.Err()
	}
	if s.addr == "" {
		return nil, errNoSuchHost
	}
	return []netip.Addr{netip.MustParseAddr(s.addr)}, nil
}

func TestLastAddressIsRemembered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &resolver{names: map[string]*hostEntry{}}
		for _, step := range []struct {
			what   string
			server dnsServer
			want   string
			err    error
			took   time.Duration
		}{
			{"an unknown name", dnsServer{}, "", errNoSuchHost, 0},
			{"silence about an unknown name", dnsServer{delay: time.Hour}, "", context.DeadlineExceeded, 3 * time.Second},
			{"a slow first response", dnsServer{2 * time.Second, "10.0.0.1"}, "10.0.0.1", nil, 2 * time.Second},
			{"silence", dnsServer{delay: time.Hour}, "10.0.0.1", nil, fallbackDelay},
			{"an error", dnsServer{}, "10.0.0.1", nil, 0},
			{"a new address", dnsServer{addr: "10.0.0.2"}, "10.0.0.2", nil, 0},
			{"a new address that comes late", dnsServer{5 * time.Second, "10.0.0.3"}, "10.0.0.2", nil, fallbackDelay},
			{"silence after the late response", dnsServer{delay: time.Hour}, "10.0.0.3", nil, fallbackDelay},
		} {
			r.lookUp = step.server.lookUp
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			start := time.Now()
			addrs, err := r.resolve(ctx, "c1.example")
			cancel()
			isWanted := slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a.String() == step.want })
			if isWanted != (step.err == nil) {
				t.Errorf("%s: got the addresses %v, want %q", step.what, addrs, step.want)
			}
			if !errors.Is(err, step.err) {
				t.Errorf("%s: got the error %v, want %v", step.what, err, step.err)
			}
			if took := time.Since(start); took != step.took {
				t.Errorf("%s: the lookup took %v, want %v", step.what, took, step.took)
			}

			synctest.Sleep(lookupTimeout)
		}
	})
}

func TestEachAddressIsTried(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	r := &resolver{names: map[string]*hostEntry{}, lookUp: func(context.Context, string, string) ([]netip.Addr, error) {
		return []netip.Addr{netip.IPv6Loopback(), netip.MustParseAddr("::ffff:127.0.0.1")}, nil
	}}

	conn, err := r.dial(t.Context(), "tcp", net.JoinHostPort("n1.example", port))
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
}
