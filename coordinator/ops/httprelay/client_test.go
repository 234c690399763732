package httprelay

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

func TestServersMayViewAndNoMore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		n1 := c.start(certs.Node, "n1")
		n1.handle("/view", httpaccess.CanView, func(w http.ResponseWriter, r *http.Request) {
			s := n1.authorizer.Session(r)
			fmt.Fprint(w, s.MayList("a") && !s.MayRead("a"))
		})
		n1.handle("/operate", httpaccess.CanOperate, func(http.ResponseWriter, *http.Request) {})

		var denial *StatusError
		for _, caller := range []*testServer{c.start(certs.Node, "n2"), c.start(certs.Coordinator, "c1")} {
			var seesOnlyNames bool
			if err := caller.client.GetJSON(t.Context(), n1.Server, "/view", &seesOnlyNames); err != nil || !seesOnlyNames {
				t.Errorf("%s: got %t, %v, want the names of keys without their values", caller.ID, seesOnlyNames, err)
			}
			if err := caller.client.GetJSON(t.Context(), n1.Server, "/operate", nil); !errors.As(err, &denial) || denial.Code != "permission-denied" {
				t.Errorf("%s: got %v, want permission-denied", caller.ID, err)
			}
		}

		follower := NewClient(c.certificates(certs.Follower, "f"), memnet.DialHTTP)
		defer follower.Close()
		if err := follower.GetJSON(t.Context(), n1.Server, "/view", nil); !errors.As(err, &denial) || denial.Status != 403 {
			t.Errorf("a follower: got %v, want 403", err)
		}
	})
}

func TestClientChecksIdentity(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		n1 := c.start(certs.Node, "n1")
		n2 := c.start(certs.Node, "n2")
		requests := 0
		n1.handle("/", httpaccess.Public, func(http.ResponseWriter, *http.Request) { requests++ })

		must(t, n2.client.GetJSON(t.Context(), n1.Server, "/", nil)) // the connection stays open
		for _, other := range []Server{{certs.Node, "n3", n1.Addr}, {certs.Coordinator, "n1", n1.Addr}} {
			if err := n2.client.GetJSON(t.Context(), other, "/", nil); err == nil || !strings.Contains(err.Error(), "belongs to holdfast://shop/node/n1") {
				t.Errorf("%s: got %v, want the owner of the certificate", other, err)
			}
		}

		if err := newTestCluster(t).start(certs.Node, "n2").client.GetJSON(t.Context(), n1.Server, "/", nil); err == nil {
			t.Error("a server of another CA was trusted")
		}

		c.change(access.RevokeCertificate{Revocation: access.Revocation{Subject: "node/n1"}})
		<-time.After(2 * time.Second) // the time is virtual
		if err := n2.client.GetJSON(t.Context(), n1.Server, "/", nil); err == nil || !strings.Contains(err.Error(), "revoked") {
			t.Errorf("got %v, want that the certificate is revoked", err)
		}

		if requests != 1 {
			t.Errorf("got %d requests, want 1", requests)
		}
	})
}

func TestClientWithoutTLS(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Holdfast-Node", "n1")
			if r.URL.Path == "/stuck" {
				memnet.Hang(w, r)
			}
		}))
		defer server.Close()
		client := NewClient(nil, memnet.DialHTTP)
		addr := server.Listener.Addr().String()
		defer client.Close()

		must(t, client.GetJSON(t.Context(), Server{certs.Node, "n1", addr}, "/", nil))
		if err := client.GetJSON(t.Context(), Server{certs.Node, "n2", addr}, "/", nil); !errors.Is(err, errOtherServer) {
			t.Errorf("got %v, want %v", err, errOtherServer)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := client.GetJSON(ctx, Server{certs.Node, "n1", addr}, "/stuck", nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the error of the context", err)
		}
	})
}
