package clienttest

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"
)

// A fault handles a request in place of the proxy. node passes a request on to the node.
type fault func(w http.ResponseWriter, r *http.Request, node http.Handler)

// proxies stand in front of the nodes of the plain cluster, one for each node. The faults apply to all of them, so that
// a scenario need not know which node a client prefers.
type proxies struct {
	urls    []string
	servers []*httptest.Server

	mu          sync.Mutex // mu guards the fields below
	writeFaults []fault    // the next writes get these in turn
	allFault    fault      // all other requests get this one, if it is set
	silent      []context.CancelFunc
	lastUsed    int // the index of the proxy that has received the latest request
}

func startProxies(t *testing.T) *proxies {
	t.Helper()
	p := &proxies{}
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)

	for i, member := range plain.get(t).Nodes {
		isAlive, silence := context.WithCancel(t.Context())
		node := &httputil.ReverseProxy{
			Transport:     transport,
			FlushInterval: -1,
			Rewrite:       func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: member.HTTP}) },
			ErrorHandler:  func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
			ErrorLog:      slog.NewLogLogger(slog.DiscardHandler, slog.LevelError),
		}
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			// With the body in memory, a fault may forward the request later, and notices when the client leaves.
			body, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(body))
			if isAlive.Err() != nil {
				<-r.Context().Done()
				panic(http.ErrAbortHandler)
			}
			p.choose(i, isWrite(r, string(body)))(&silenceableWriter{w, r, isAlive}, r, node)
		}))
		t.Cleanup(func() {
			server.CloseClientConnections()
			server.Close()
		})

		p.urls = append(p.urls, server.URL)
		p.servers = append(p.servers, server)
		p.silent = append(p.silent, silence)
	}
	return p
}

func isWrite(r *http.Request, body string) bool {
	if r.Method != http.MethodPost {
		return r.Method != http.MethodGet
	}
	return strings.Contains(body, `"put"`) || strings.Contains(body, `"increment"`) ||
		strings.Contains(body, `"delete"`) || strings.Contains(body, `"touch"`)
}

func (p *proxies) choose(index int, isWrite bool) fault {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastUsed = index
	switch {
	case isWrite && len(p.writeFaults) > 0:
		next := p.writeFaults[0]
		p.writeFaults = p.writeFaults[1:]
		return next
	case p.allFault != nil:
		return p.allFault
	default:
		return forward
	}
}

// failNextWrites gives each of the next writes one of the faults.
func (p *proxies) failNextWrites(faults ...fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writeFaults = faults
}

// failAll gives every new request a fault, or none if it is nil.
func (p *proxies) failAll(f fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.allFault = f
}

// silenceLastUsed makes the node of the latest request stop responding, without closing its connections.
func (p *proxies) silenceLastUsed() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.silent[p.lastUsed]()
}

func (p *proxies) closeConnections() {
	for _, server := range p.servers {
		server.CloseClientConnections()
	}
}

// silenceableWriter stops a response that is under way when its node falls silent.
type silenceableWriter struct {
	http.ResponseWriter
	request *http.Request
	isAlive context.Context
}

func (w *silenceableWriter) Write(b []byte) (int, error) {
	if w.isAlive.Err() != nil {
		<-w.request.Context().Done()
		return 0, w.request.Context().Err()
	}
	return w.ResponseWriter.Write(b)
}

func (w *silenceableWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func forward(w http.ResponseWriter, r *http.Request, node http.Handler) { node.ServeHTTP(w, r) }

// loseRequest closes the connection without asking the node.
func loseRequest(http.ResponseWriter, *http.Request, http.Handler) { panic(http.ErrAbortHandler) }

// loseResponse closes the connection after the node has responded.
func loseResponse(_ http.ResponseWriter, r *http.Request, node http.Handler) {
	node.ServeHTTP(httptest.NewRecorder(), r)
	panic(http.ErrAbortHandler)
}

// errorPage replaces the node's response with a page of the proxy.
func errorPage(status int) fault {
	return func(w http.ResponseWriter, r *http.Request, node http.Handler) {
		node.ServeHTTP(httptest.NewRecorder(), r)
		w.Header().Set("Content-Type", "text/html")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, "<html>"+http.StatusText(status)+"</html>")
	}
}

// reject responds as a node that has not applied the request.
func reject(status int, code string) fault {
	return func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.Header().Set("Holdfast-Node", "n1")
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, `{"code":"`+code+`","detail":"the test has rejected the request"}`)
	}
}

// holdResponses returns a fault that passes each request on, and reports that on applied. The responses wait until
// release is closed.
func holdResponses(applied chan<- struct{}, release <-chan struct{}) fault {
	return func(w http.ResponseWriter, r *http.Request, node http.Handler) {
		held := httptest.NewRecorder()
		node.ServeHTTP(held, r)
		select {
		case applied <- struct{}{}:
		default:
		}

		select {
		case <-release:
		case <-r.Context().Done():
		}
		maps.Copy(w.Header(), held.Header())
		w.WriteHeader(held.Code)
		_, _ = held.Body.WriteTo(w)
	}
}
