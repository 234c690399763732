package client

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/transport/textfile"
)

// ErrTokenNotSent means that a request was not sent, because others could read its token in transit.
var ErrTokenNotSent = errors.New("a token is sent only over https://, or to this machine")

// tokenFileMaxAge is the time after which a token file is read again.
const tokenFileMaxAge = 10 * time.Second

// Token is a bearer token that authenticates the client. Several clients may share a Token. A Token is safe for
// concurrent use.
type Token struct {
	file string // "" if the text never changes

	mu     sync.Mutex
	text   string    // with a file, "" until the first successful read
	readAt time.Time // when the file was last read, even without success
}

// NewToken returns a Token with a fixed text, such as "hf_k3j9x2_...".
func NewToken(text string) *Token { return &Token{text: trimToken(text)} }

// TokenFile returns a Token that is read from a file, ignoring surrounding whitespace. The file is read again
// every 10 s, before a watch reconnects, and after a server rejects the token, so that the token can be replaced
// without restarting the application.
func TokenFile(path string) *Token { return &Token{file: path} }

// trimToken removes the whitespace and the byte order mark that editors and shells put around a token.
func trimToken(text string) string { return strings.TrimSpace(strings.TrimPrefix(text, "\ufeff")) }

// Validate returns an error if the token cannot be sent. The error does not contain the token.
func (t *Token) Validate() error {
	_, err := t.current()
	return err
}

// isFromFile reports whether the token was created by TokenFile.
func (t *Token) isFromFile() bool { return t.file != "" }

// current returns the token's text. It first reads the file if the text is missing or may be out of date.
func (t *Token) current() (string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isFromFile() && (t.text == "" || time.Since(t.readAt) > tokenFileMaxAge) {
		// A failed read matters only if there is no earlier token to fall back on.
		if err := t.read(); err != nil && t.text == "" {
			return "", err
		}
	}
	return t.text, checkToken(t.text)
}

// expire makes the next request read the file again. t may be nil.
func (t *Token) expire() {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.readAt = time.Time{}
}

// reloadAfterRejection reads the file again, unless another request has replaced the rejected text already. It returns
// the current text, and whether that differs from the rejected one.
func (t *Token) reloadAfterRejection(rejected string) (text string, isNew bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isFromFile() && t.text == rejected {
		_ = t.read() // after a failure the text is unchanged, so the caller reports the server's rejection
	}
	return t.text, t.text != rejected
}

// read reads the file. If that fails, or the file is incomplete, the old text stays. The caller holds mu.
func (t *Token) read() error {
	t.readAt = time.Now()
	content, err := textfile.Read(t.file)
	if err != nil {
		return fmt.Errorf("read the token: %w", err)
	}

	text := trimToken(string(content))
	if err := checkToken(text); err != nil {
		return fmt.Errorf("%s: %w", t.file, err)
	}
	t.text = text
	return nil
}

// checkToken returns an error unless text consists of one or more printable ASCII characters, without spaces.
func checkToken(text string) error {
	if text == "" || strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r >= 0x7f }) {
		return errors.New("not a token; want one line, as holdfast token create prints it")
	}
	return nil
}

// Transport wraps next so that it sends the token, for requests that are not made through a Client. It retries
// a request once if a server rejects the token and the file contains a new one. A request over http:// to
// another machine fails with ErrTokenNotSent. The HTTP client must not follow redirects, because that would
// reveal the token to another server.
//
// Experimental: this may change in any release.
func (t *Token) Transport(next http.RoundTripper) http.RoundTripper {
	return &tokenTransport{token: t, next: next}
}

// tokenTransport adds a token to each request. See Token.Transport.
type tokenTransport struct {
	token *Token
	next  http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (t *tokenTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	text, err := t.textFor(r.URL)
	if err != nil {
		if r.Body != nil {
			_ = r.Body.Close() // a RoundTripper must close the body even if it fails
		}
		return nil, err
	}

	resp, err := t.next.RoundTrip(withToken(r, text))
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusUnauthorized || !isFromHoldfast(resp) {
		return resp, nil
	}

	// The token was rejected. Retry if there is a new one and the body can be sent again.
	text, isNew := t.token.reloadAfterRejection(text)
	if !isNew {
		return resp, nil
	}
	again := withToken(r, text)
	if !rewindBody(again) {
		return resp, nil
	}

	_, _ = io.CopyN(io.Discard, resp.Body, maxProblemBytes) // only a drained connection can be used again
	_ = resp.Body.Close()
	return t.next.RoundTrip(again)
}

// textFor returns the token's text, provided that it is valid and may be sent to u.
func (t *tokenTransport) textFor(u *url.URL) (string, error) {
	text, err := t.token.current()
	if err != nil {
		return "", err
	}
	if err := checkTokenURL(u); err != nil {
		return "", err
	}
	return text, nil
}

// CloseIdleConnections closes the idle connections of the transport below. http.Client calls this method.
func (t *tokenTransport) CloseIdleConnections() {
	if next, ok := t.next.(interface{ CloseIdleConnections() }); ok {
		next.CloseIdleConnections()
	}
}

// rewindBody gives a request a fresh copy of its body, if it has one. It returns false if that is impossible.
func rewindBody(r *http.Request) bool {
	if r.Body == nil || r.Body == http.NoBody {
		return true
	}
	if r.GetBody == nil {
		return false
	}

	body, err := r.GetBody()
	if err != nil {
		return false
	}
	r.Body = body
	return true
}

// withToken returns a copy of the request with the token, because a RoundTripper must not modify the original.
func withToken(r *http.Request, text string) *http.Request {
	out := r.Clone(r.Context())
	out.Header["Authorization"] = []string{"Bearer " + text}
	return out
}

// checkTokenURL returns an error if others could read a token on the way to the server.
func checkTokenURL(u *url.URL) error {
	ip, err := netip.ParseAddr(u.Hostname())
	isLocal := (err == nil && ip.Unmap().IsLoopback()) || u.Hostname() == "localhost"
	if u.Scheme == "https" || isLocal {
		return nil
	}
	return fmt.Errorf("%s: %w", u.Host, ErrTokenNotSent)
}
