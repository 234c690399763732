package importer

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

// A snapshot could pause the writers of the whole database, although one key is all that the caller wants.
func TestFirstKeyTakesNoSnapshot(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("consistency") != "per_key" {
			t.Errorf("got the request %s, want consistency=per_key", r.URL)
		}
		w.Header().Set("Holdfast-Node", "n1")
		io.WriteString(w, `{"items":[{"key":"expired","expires_in":0},{"key":"live"}]}`)
	}))
	defer server.Close()

	c, err := client.New(client.Config{Servers: []string{server.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	if got, err := FirstKey(t.Context(), c, 0); got != "live" || err != nil {
		t.Errorf("got %q and %v, want the key live", got, err)
	}
}
