package main

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/transport/memnet/memhttp"
)

func TestRecoverAndUnsafeRecover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var requests []string
		status := http.StatusOK
		var url string
		server := memhttp.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Holdfast-Coordinator", "c1")
			if r.URL.Path == "/v1/cluster" {
				fmt.Fprintf(w, clusterJSON, "c1", strings.TrimPrefix(url, "http://"), "follower")
				return
			}
			w.Header().Set("Holdfast-Operation-Id", r.Header.Get("Holdfast-Operation-Id"))
			b, _ := io.ReadAll(r.Body)
			requests = append(requests, r.Method+" "+r.URL.Path+" "+string(b))
			w.WriteHeader(status)
			if status != http.StatusOK {
				io.WriteString(w, `{"code":"refused","detail":"not eligible"}`)
				return
			}
			fmt.Fprintf(w, `{"partition":5,"node":"n2","done":%v,"epoch":8,"may_lose":"the last writes"}`, strings.Contains(string(b), "confirm"))
		}))
		defer server.Close()
		url = server.URL
		if code, out, errOut := execute(t, "", "recover", "--partition", "5", "--server", url); code != 0 || !strings.Contains(out, "n2 is the primary, in epoch 8") {
			t.Errorf("got exit code %d: %s%s", code, out, errOut)
		}
		if code, _, errOut := execute(t, "no\n", "unsafe-recover", "--partition", "partition-5", "--server", url); code != exitNotApplied || !strings.Contains(errOut, "Possible data loss: the last writes") {
			t.Errorf("got exit code %d: %s", code, errOut)
		}
		if code, out, _ := execute(t, "yes\n", "unsafe-recover", "--partition", "5", "--server", url); code != 0 || !strings.Contains(out, "n2") {
			t.Errorf("confirmed: got exit code %d: %s", code, out)
		}
		if code, _, _ := execute(t, "", "unsafe-recover", "--partition", "5", "--yes", "--json", "--server", url); code != 0 {
			t.Errorf("--yes --json: got exit code %d, want 0", code)
		}
		want := []string{`POST /v1/recover {"partition":5}`, `POST /v1/unsafe-recover {"partition":5}`,
			`POST /v1/unsafe-recover {"partition":5}`, `POST /v1/unsafe-recover {"partition":5,"node":"n2","epoch":8,"confirm":true}`,
			`POST /v1/unsafe-recover {"partition":5}`, `POST /v1/unsafe-recover {"partition":5,"node":"n2","epoch":8,"confirm":true}`}
		if strings.Join(requests, "\n") != strings.Join(want, "\n") {
			t.Errorf("got requests\n%s\nwant\n%s", strings.Join(requests, "\n"), strings.Join(want, "\n"))
		}
		status = http.StatusConflict
		if code, _, errOut := execute(t, "", "recover", "--partition", "5", "--server", url); code != exitPrecondition || !strings.Contains(errOut, "not eligible") {
			t.Errorf("refused: got exit code %d, want %d: %s", code, exitPrecondition, errOut)
		}
	})
}
