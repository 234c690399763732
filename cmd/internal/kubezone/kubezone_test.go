package kubezone

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/fstest"
)

func TestLookup(t *testing.T) {
	t.Parallel()
	labels := map[string]string{"/api/v1/nodes/m1": `{"topology.kubernetes.io/zone": "a"}`, "/api/v1/nodes/m2": `{}`}
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer right" {
			http.Error(w, `{"kind": "Status"}`, http.StatusForbidden)
			return
		}
		fmt.Fprintf(w, `{"metadata": {"labels": %s}}`, labels[r.URL.Path])
	}))
	defer server.Close()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})

	for _, c := range []struct {
		name, machine, token string
		ca                   []byte
		zone                 string
		fails                bool
	}{
		{name: "with a zone", machine: "m1", token: "right", ca: ca, zone: "a"},
		{name: "without a zone", machine: "m2", token: "right", ca: ca},
		{name: "without the permission", machine: "m1", token: "wrong", ca: ca, fails: true},
		{name: "untrusted server", machine: "m1", token: "right", fails: true},
	} {
		account := fstest.MapFS{"token": {Data: []byte(c.token)}, "ca.crt": {Data: c.ca}}
		zone, err := Lookup(t.Context(), server.Listener.Addr().String(), account, c.machine)
		if zone != c.zone || (err != nil) != c.fails {
			t.Errorf("%s: got %q, %v; want %q, and an error: %v", c.name, zone, err, c.zone, c.fails)
		}
	}
}
