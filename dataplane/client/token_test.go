package client_test

import (
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

func writeToken(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// recorder is a transport that records the header of each request.
type recorder struct{ sent []string }

func (r *recorder) RoundTrip(req *http.Request) (*http.Response, error) {
	r.sent = append(r.sent, req.URL.Scheme+" "+req.Header.Get("Authorization"))
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: http.NoBody, Request: req}, nil
}

func sendTo(t *testing.T, transport http.RoundTripper, url string) error {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := transport.RoundTrip(req)
	if err == nil {
		resp.Body.Close()
	}
	return err
}

func TestTokenFileIsTrimmed(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "token")
	for _, content := range []string{"hf_a_b", "hf_a_b\n", "hf_a_b\r\n", " \thf_a_b \n\n", "\ufeffhf_a_b\r\n"} {
		writeToken(t, path, content)
		r := &recorder{}
		if err := sendTo(t, client.TokenFile(path).Transport(r), "https://h/"); err != nil || r.sent[0] != "https Bearer hf_a_b" {
			t.Errorf("%q: sent %q, %v, want Bearer hf_a_b", content, r.sent, err)
		}
	}

	for _, content := range []string{"", "\n", "hf_secret b", "hf_secret\nhf_b", "h\x00f\x00", "hf_secretä"} {
		writeToken(t, path, content)
		for name, token := range map[string]*client.Token{"file": client.TokenFile(path), "text": client.NewToken(content)} {
			_, err := client.New(client.Config{Servers: []string{"127.0.0.1:1"}, Token: token})
			if err == nil || strings.Contains(err.Error(), "secret") {
				t.Errorf("%s with %q: got %v, want an error without the text", name, content, err)
			}
		}
	}

	if _, err := client.New(client.Config{Servers: []string{"127.0.0.1:1"}, Token: client.TokenFile(path + "x")}); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("without the file: got %v, want %v", err, os.ErrNotExist)
	}
}

// Others on the network could read the token.
func TestTokenIsSentOnlyOverTLS(t *testing.T) {
	t.Parallel()
	for url, isSent := range map[string]bool{
		"https://10.0.0.1:7070": true, "http://127.0.0.1:7070": true, "http://[::1]:7070": true, "http://localhost:7070": true,
		"http://10.0.0.1:7070": false, "http://node:7070": false, "http://localhost.example.com": false, "http://[fe80::1%25eth0]:7070": false,
	} {
		r := &recorder{}
		token := client.NewToken("hf_a_b")
		if err := sendTo(t, token.Transport(r), url); len(r.sent) > 0 != isSent || errors.Is(err, client.ErrTokenNotSent) == isSent {
			t.Errorf("%s: sent %q, %v; want that it is sent: %v", url, r.sent, err, isSent)
		}

		c, err := client.New(client.Config{Servers: []string{url}, Token: token})
		if errors.Is(err, client.ErrTokenNotSent) == isSent {
			t.Errorf("New with %s: got %v, want an error: %v", url, err, !isSent)
		}
		if err == nil {
			c.Close()
		}
	}
}

// A client takes a new token from the file when the old one is rejected, and retries the request.
func TestRejectedTokenIsReadAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "token")
		writeToken(t, path, "old")
		var bodies []string
		url, requests := serve(t, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			bodies = append(bodies, string(body))
			if r.Header.Get("Authorization") != "Bearer new" {
				problem(http.StatusUnauthorized, "unauthenticated")(w, r)
				return
			}
			succeed(w, r)
		})

		c, err := client.New(client.Config{Servers: []string{url}, Token: client.TokenFile(path)})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()

		_, err = c.Put(t.Context(), "k", []byte("v"))
		var rejected *client.Error
		if !errors.As(err, &rejected) || rejected.Code != "unauthenticated" {
			t.Errorf("with the old token: got %v, want code unauthenticated", err)
		}
		if !errors.Is(err, client.ErrNotApplied) {
			t.Errorf("with the old token: got %v, want %v", err, client.ErrNotApplied)
		}
		if n := requests.Load(); n != 1 {
			t.Errorf("with the old token: got %d requests, want 1", n)
		}

		writeToken(t, path, "new")
		if _, err := c.Put(t.Context(), "k", []byte("v")); err != nil || strings.Join(bodies, ",") != "v,v,v" {
			t.Errorf("with a new token in the file: got %v, and requests with the bodies %q, want success at the second request", err, bodies)
		}

		if _, err := c.Delete(t.Context(), "k"); err != nil || requests.Load() != 4 {
			t.Errorf("delete: got %v after %d requests, want success after 4", err, requests.Load())
		}
	})
}

// A connection that an application opens later uses the token that the file has by then.
func TestTokenFileIsReadRegularly(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "token")
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{}
		transport := client.TokenFile(path).Transport(r)
		for _, text := range []string{"one", "two", "", "three"} {
			writeToken(t, path, text)
			if err := sendTo(t, transport, "https://h/"); err != nil {
				t.Error(err)
			}
			<-time.After(11 * time.Second)
		}
		if got, want := strings.Join(r.sent, ","), "https Bearer one,https Bearer two,https Bearer two,https Bearer three"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}

// A watch that reconnects sends the token that the file has by then, and not the old one first.
func TestWatchReconnectsWithNewToken(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "token")
		writeToken(t, path, "old")
		var sent []string
		url, _ := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if sent = append(sent, r.Header.Get("Authorization")); len(sent) > 1 {
				problem(http.StatusBadRequest, "bad-body")(w, r) // this error ends the watch
				return
			}
			w.Header().Set("Content-Type", "application/x-ndjson")
			w.Write(message("", []fakeEvent{{Type: "synced"}}))
			writeToken(t, path, "new")
		})

		c, err := client.New(client.Config{Servers: []string{url}, Token: client.TokenFile(path)})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()

		for _, err = range c.Watch(t.Context(), "") {
		}
		if got := strings.Join(sent, ","); got != "Bearer old,Bearer new" {
			t.Errorf("the watch sent %s, and ended with %v; want the new token at the second request", got, err)
		}
	})
}

// A client that may only write does not learn whether the key existed.
func TestDeleteWithUnknownExistence(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		url, _ := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Holdfast-Existed", "unknown")
			w.WriteHeader(http.StatusNoContent)
		})
		if d, err := newClient(t, url).Delete(t.Context(), "k"); err != nil || d.Existed {
			t.Errorf("got %+v, %v, want success", d, err)
		}
	})
}
