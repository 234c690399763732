// Package console serves the web page that shows a cluster. The page's files are embedded in the binary and require
// no credentials, so the page loads no matter what state its server is in. Everything that it shows comes from the
// HTTP API, with the user's permissions.
//
// Nodes and coordinators call Handler for the paths outside their API.
//
// This package is not a supported API: it may change in any release.
package console

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"fmt"
	"html/template"
	"io/fs"
	"net/http"
	"path"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/holdfast-io/holdfast/transport/httpguard"
)

//go:embed page
var embedded embed.FS

// filesPrefix starts the path of every file except the index. No stored value is served under it, so the
// Content-Security-Policy can allow these scripts and no others.
const filesPrefix = "/console/"

// contentTypes replaces package mime, whose results depend on the machine's files.
var contentTypes = map[string]string{
	".html": "text/html; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".txt":  "text/plain; charset=utf-8",
}

// file is a file of the page.
type file struct {
	contentType string
	plain       []byte
	compressed  func() []byte // compresses plain on the first call
}

func newFile(name string, content []byte) *file {
	return &file{
		contentType: cmp.Or(contentTypes[path.Ext(name)], "application/octet-stream"),
		plain:       content,
		compressed:  sync.OnceValue(func() []byte { return compress(content) }),
	}
}

func compress(content []byte) []byte {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, _ = w.Write(content) // a write to a buffer cannot fail
	_ = w.Close()
	return out.Bytes()
}

// site holds all files of the page. It is immutable.
type site struct {
	hash  string // covers all files, and is part of their URLs so that browsers can cache them forever
	index *file
	files map[string]*file
}

// embeddedSite loads the page when the first browser asks for it.
var embeddedSite = sync.OnceValues(func() (*site, error) { return loadSite(embedded) })

// loadSite reads the directory "page".
func loadSite(source fs.FS) (*site, error) {
	s := &site{files: map[string]*file{}}
	sum := sha256.New()
	err := fs.WalkDir(source, "page", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			return nil
		}
		content, err := fs.ReadFile(source, name)
		if err != nil {
			return err
		}

		fmt.Fprintf(sum, "%s %d %s", name, len(content), content)
		s.files[strings.TrimPrefix(name, "page/")] = newFile(name, content)
		return nil
	})
	if err != nil {
		return nil, err
	}
	s.hash = fmt.Sprintf("%.8x", sum.Sum(nil))
	delete(s.files, "index.html") // only the rendered template is served

	s.index, err = renderIndex(source, filesPrefix+s.hash)
	if err != nil {
		return nil, err
	}
	return s, nil
}

// renderIndex executes the template index.html, in which {{.Base}} is the path of the other files.
func renderIndex(source fs.FS, base string) (*file, error) {
	t, err := template.ParseFS(source, "page/index.html")
	if err != nil {
		return nil, err
	}

	var index bytes.Buffer
	if err := t.Execute(&index, map[string]string{"Base": base}); err != nil {
		return nil, err
	}
	return newFile("index.html", index.Bytes()), nil
}

// URL returns the address of the console at a server's HTTP address.
func URL(addr string, hasTLS bool) string {
	if hasTLS {
		return "https://" + addr + "/"
	}
	return "http://" + addr + "/"
}

// Handler serves "/" and the files below "/console/", and calls next for all other paths. The caller must check the
// Host header. Handler replaces the caller's Content-Security-Policy only for the page's own files.
func Handler(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/" && !strings.HasPrefix(r.URL.Path, filesPrefix) {
			next(w, r)
			return
		}

		s, err := embeddedSite()
		if err != nil {
			panic(err) // a test ensures that the embedded files load
		}

		switch f, caching := s.find(r.URL.Path); {
		case f == nil:
			next(w, r)
		case r.Method != http.MethodGet && r.Method != http.MethodHead:
			w.Header().Set("Allow", "GET, HEAD")
			httpguard.ErrorResponse{
				Status: http.StatusMethodNotAllowed,
				Code:   "method-not-allowed",
				Detail: "this path is the console; keys are at /v1/kv/{key}",
			}.Write(w)
		default:
			w.Header().Set("Cache-Control", caching)
			w.Header()["Content-Security-Policy"] = policies(r)
			f.write(w, r)
		}
	}
}

// find returns the file of a path with its Cache-Control, or nil.
func (s *site) find(urlPath string) (f *file, caching string) {
	if urlPath == "/" {
		return s.index, "no-cache"
	}

	hash, name, _ := strings.Cut(strings.TrimPrefix(urlPath, filesPrefix), "/")
	if hash != s.hash { // during an upgrade, a load balancer may have fetched the index from another version
		return s.files[name], "no-store"
	}
	return s.files[name], "public, max-age=31536000, immutable"
}

func (f *file) write(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	body := f.plain
	if acceptsGzip(r) {
		body = f.compressed()
		h.Set("Content-Encoding", "gzip")
	}

	h.Set("Vary", "Accept-Encoding")
	h.Set("Content-Type", f.contentType)
	h.Set("Content-Length", strconv.Itoa(len(body)))
	_, _ = w.Write(body) // if the write fails, the browser has disconnected
}

func acceptsGzip(r *http.Request) bool {
	accepted := strings.ReplaceAll(r.Header.Get("Accept-Encoding"), " ", "")
	for coding := range strings.SplitSeq(accepted, ",") {
		if name, weight, hasWeight := strings.Cut(coding, ";q="); strings.EqualFold(name, "gzip") {
			isRefused := hasWeight && strings.Trim(weight, "0.") == "" // q=0, q=0.0 and so on
			return !isRefused
		}
	}
	return false
}

// policyHost matches the hosts that a policy can name. IPv6 addresses and names with '_' are not among them.
var policyHost = regexp.MustCompile(`^[A-Za-z0-9-]+(\.[A-Za-z0-9-]+)*(:[0-9]+)?$`)

// policies returns the values of the page's Content-Security-Policy header. They allow only the files below
// filesPrefix, because 'self' alone would also allow a stored value as a script. Behind a proxy that terminates TLS,
// the origin has the scheme http, which in a policy also matches https.
func policies(r *http.Request) []string {
	if !policyHost.MatchString(r.Host) {
		return []string{policyAllowing("'self'"), policyAllowing("*:*" + filesPrefix)} // a script must satisfy both
	}
	hasTLS := r.TLS != nil
	origin := strings.TrimSuffix(URL(r.Host, hasTLS), "/")
	return []string{policyAllowing(origin + filesPrefix)}
}

// policyAllowing returns a Content-Security-Policy that takes scripts and styles only from the source files.
func policyAllowing(files string) string {
	return "default-src 'none'; script-src " + files + "; style-src " + files +
		"; img-src data:; connect-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'"
}
