package installtest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

// serviceClient sends requests to the clients' service or to a node. Each has a new connection, and none is retried.
type serviceClient struct {
	http.Client
	url, token string
}

// newClient returns a client without TLS.
func (k kubernetes) newClient(t *testing.T) *serviceClient {
	t.Helper()
	to := run(t, k.shell("kubectl get service holdfast -o jsonpath={.spec.clusterIP}")) + ":7070"
	return &serviceClient{url: "http://holdfast.shop.svc:7070", Client: http.Client{Timeout: time.Minute, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return k.network.dial(to) },
	}}}
}

// newSecureClient returns a client with the CA and the token that the document gives to an application.
func (k kubernetes) newSecureClient(t *testing.T) *serviceClient {
	t.Helper()
	k.follow(t, "kubectl exec coordinator-0 -- holdfast role set")
	c := k.newClient(t)
	c.url = "https://holdfast.shop.svc:7070"
	c.token = strings.TrimSpace(readFile(t, k.root, "root/shop.token"))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(readFile(t, k.root, "root/ca.crt")))
	c.Transport.(*http.Transport).TLSClientConfig = &tls.Config{RootCAs: roots}
	return c
}

// request returns the response's body, or an error unless the status is 2xx.
func (c *serviceClient) request(method, path, body string) (string, error) {
	request, err := http.NewRequest(method, c.url+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	if c.token != "" {
		request.Header.Set("Authorization", "Bearer "+c.token)
	}
	return send(&c.Client, request)
}

// writeKeys writes so many keys that each of 32 partitions gets some.
func (c *serviceClient) writeKeys(prefix string) (keys []string, err error) {
	for i := range 200 {
		key := fmt.Sprint("shop/", prefix, i)
		if _, err := c.request("PUT", "/v1/kv/"+key, key); err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// wantKeys checks that each key has its name as its value.
func (c *serviceClient) wantKeys(t *testing.T, keys []string) {
	t.Helper()
	for _, key := range keys {
		if got, err := c.request("GET", "/v1/kv/"+key, ""); err != nil || got != key {
			t.Fatalf("%s: got %q, %v; want its name", key, got, err)
		}
	}
}

// during writes five keys a second while action runs. No request may fail, and no write may be lost.
func (c *serviceClient) during(t *testing.T, action func()) {
	t.Helper()
	var keys []string
	var errs []error
	began := time.Now()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	var writer sync.WaitGroup
	writer.Go(func() {
		for tick := time.Tick(200 * time.Millisecond); ctx.Err() == nil; <-tick {
			key := fmt.Sprint("shop/", time.Now().UnixNano())
			if _, err := c.request("PUT", "/v1/kv/"+key, key); err != nil {
				errs = append(errs, fmt.Errorf("at %s: %w", time.Now().Format(time.TimeOnly), err))
			} else {
				keys = append(keys, key)
			}
		}
	})

	action()
	cancel()
	writer.Wait()

	t.Logf("%d of %d writes failed in %v", len(errs), len(errs)+len(keys), time.Since(began).Round(time.Second))
	if len(errs) > 0 {
		t.Error(errors.Join(errs[:min(len(errs), 10)]...))
	}
	c.wantKeys(t, keys)
}
