package console

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// request calls the handler as a server does, which has set its policy.
func request(method, url string, change ...func(*http.Request)) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	r := httptest.NewRequest(method, url, http.NoBody)
	for _, c := range change {
		c(r)
	}
	w.Header().Set("Content-Security-Policy", "sandbox")
	Handler(http.NotFound)(w, r)
	return w
}

func base(t *testing.T) string {
	t.Helper()
	found := regexp.MustCompile(`"(/console/[0-9a-f]{16})/app.js"`).FindStringSubmatch(request("GET", "/").Body.String())
	if found == nil {
		t.Fatal("the index does not name app.js")
	}
	return found[1]
}

func TestPaths(t *testing.T) {
	t.Parallel()
	files := base(t)

	for _, test := range []struct {
		method, path         string
		status               int
		caching, contentType string
	}{
		{"GET", "/", 200, "no-cache", "text/html"},
		{"HEAD", "/?theme=dark", 200, "no-cache", "text/html"},
		{"GET", files + "/app.js", 200, "public, max-age=31536000, immutable", "text/javascript"},
		{"GET", files + "/vendor/uPlot.min.css", 200, "public, max-age=31536000, immutable", "text/css"},
		{"GET", "/console/0123/app.js", 200, "no-store", "text/javascript"},
		{"PUT", "/", 405, "no-store", "application/problem+json"},
		{"GET", files + "/index.html", 404, "", ""}, {"GET", files + "/vendor", 404, "", ""}, {"GET", "/console/", 404, "", ""},
		{"GET", files + "/..%2F..%2Fv1/kv/app.js", 404, "", ""}, {"GET", "/v1/kv/console/0/app.js", 404, "", ""},
	} {
		w := request(test.method, test.path)
		h := w.Header()
		if w.Code != test.status {
			t.Errorf("%s %s: got status %d, want %d", test.method, test.path, w.Code, test.status)
		}
		if got := h.Get("Cache-Control"); got != test.caching {
			t.Errorf("%s %s: got Cache-Control %q, want %q", test.method, test.path, got, test.caching)
		}
		if got := h.Get("Content-Type"); !strings.HasPrefix(got, test.contentType) {
			t.Errorf("%s %s: got Content-Type %q, want %q", test.method, test.path, got, test.contentType)
		}
		if keepsSandbox := h.Get("Content-Security-Policy") == "sandbox"; keepsSandbox == (test.status == 200) {
			t.Errorf("%s: got %v, want the sandbox unless the response is a file of the page", test.path, h)
		}
	}
}

func TestPolicy(t *testing.T) {
	t.Parallel()
	const rest = "; img-src data:; connect-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'"
	unnamed := []string{"'self'", "*:*/console/"}

	for _, test := range []struct {
		scheme, host string
		sources      []string
	}{
		{"http", "127.0.0.1:7070", []string{"http://127.0.0.1:7070/console/"}}, {"https", "n1.example", []string{"https://n1.example/console/"}},
		{"http", "[::1]:7070", unnamed}, {"http", "shop_n1:7070", unnamed},
		{"http", "localhost:1;script-src*", unnamed}, {"http", "*", unnamed}, {"http", "", unnamed},
	} {
		var want []string
		for _, source := range test.sources {
			want = append(want, "default-src 'none'; script-src "+source+"; style-src "+source+rest)
		}

		got := request("GET", test.scheme+"://other/", func(r *http.Request) { r.Host = test.host }).Header()["Content-Security-Policy"]
		if !slices.Equal(got, want) {
			t.Errorf("Host %q: got %q, want %q", test.host, got, want)
		}
	}
}

func TestCompression(t *testing.T) {
	t.Parallel()
	want, err := embedded.ReadFile("page/app.js")
	if err != nil {
		t.Fatal(err)
	}

	for accepted, compresses := range map[string]bool{"": false, "br": false, "gzip;q=0": false, "gzip; q=0.0": false, "br, gzip": true, "GZIP;q=0.5": true} {
		w := request("GET", base(t)+"/app.js", func(r *http.Request) { r.Header.Set("Accept-Encoding", accepted) })
		var body io.Reader = w.Body
		if compresses {
			if body, err = gzip.NewReader(body); err != nil {
				t.Fatal(err)
			}
		}

		got, err := io.ReadAll(body)
		if err != nil {
			t.Fatalf("Accept-Encoding %q: %v", accepted, err)
		}
		if !bytes.Equal(got, want) {
			t.Errorf("Accept-Encoding %q: got a body of %d bytes, want the file of %d", accepted, len(got), len(want))
		}
		if got := w.Header().Get("Content-Encoding"); (got == "gzip") != compresses {
			t.Errorf("Accept-Encoding %q: got Content-Encoding %q, want gzip: %v", accepted, got, compresses)
		}
		if got := w.Header().Get("Vary"); got != "Accept-Encoding" {
			t.Errorf("Accept-Encoding %q: got Vary %q, want Accept-Encoding", accepted, got)
		}
	}
}

func TestHashCoversAllFiles(t *testing.T) {
	t.Parallel()
	hashes := map[string]bool{}
	for _, files := range [][3]string{{"index", "a.js", "1"}, {"other", "a.js", "1"}, {"index", "b.js", "1"}, {"index", "a.js", "2"}} {
		s, err := loadSite(fstest.MapFS{"page/index.html": {Data: []byte(files[0])}, "page/vendor/" + files[1]: {Data: []byte(files[2])}})
		if err != nil || hashes[s.hash] {
			t.Fatalf("%q: got %v, %v, want a new hash", files, s, err)
		}
		hashes[s.hash] = true
	}
}

func TestPageIsSmall(t *testing.T) {
	t.Parallel()
	total := 0
	err := fs.WalkDir(embedded, "page", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		if contentTypes[path.Ext(name)] == "" {
			t.Errorf("%s has no content type", name)
		}
		content, err := embedded.ReadFile(name)
		total += len(content)
		return err
	})
	if err != nil || total >= 300_000 {
		t.Errorf("got %d bytes, %v, want less than 300,000", total, err)
	}
}

// Dependabot changes only package.json and its lock file, so this test keeps the copies from falling behind.
func TestVendoredLibrariesAreThoseOfPackageJSON(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("package.json")
	if err != nil {
		t.Fatal(err)
	}
	var manifest struct{ Dependencies map[string]string }
	if err := json.Unmarshal(text, &manifest); err != nil {
		t.Fatal(err)
	}
	licenses, err := embedded.ReadFile("page/vendor/LICENSES.txt")
	if err != nil {
		t.Fatal(err)
	}

	copied := map[string]string{}
	for _, heading := range regexp.MustCompile(`npm package (\S+) (\S+)`).FindAllStringSubmatch(string(licenses), -1) {
		copied[heading[1]] = heading[2]
	}
	if len(copied) == 0 || !maps.Equal(copied, manifest.Dependencies) {
		t.Errorf("page/vendor has %v, but package.json wants %v; run vendor.sh", copied, manifest.Dependencies)
	}
}
