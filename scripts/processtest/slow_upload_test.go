package processtest

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"testing"

	"golang.org/x/time/rate"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// slowReader reads no faster than its limiter allows.
type slowReader struct {
	source  io.Reader
	limiter *rate.Limiter
}

func (r slowReader) Read(p []byte) (int, error) {
	n, err := r.source.Read(p[:min(len(p), r.limiter.Burst())])
	if err != nil {
		return n, err
	}
	return n, r.limiter.WaitN(context.Background(), n)
}

// startSlowLink returns an address whose connections lead to the target and share an uplink of 1 Mbit/s. Unlike
// the browser's own throttling, it makes the server wait for the bytes too.
func startSlowLink(t *testing.T, target string) string {
	t.Helper()
	const bytesPerSecond, burst = 1_000_000 / 8, 4096
	uplink := rate.NewLimiter(bytesPerSecond, burst)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)

	var running sync.WaitGroup
	t.Cleanup(func() {
		listener.Close()
		running.Wait()
	})
	forward := func(to net.Conn, from io.Reader) {
		defer to.Close()
		io.Copy(to, from)
	}

	running.Go(func() {
		for {
			caller, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", target)
			if err != nil {
				t.Error(err)
				caller.Close()
				return
			}

			context.AfterFunc(t.Context(), func() { server.Close() })
			running.Go(func() { forward(server, slowReader{caller, uplink}) })
			running.Go(func() { forward(caller, server) })
		}
	})
	return listener.Addr().String()
}

// uploadScript stores 1 MB with holdfast.js, and reports whether it reads the same value back.
const uploadScript = `import('./holdfast.js').then(async ({ Holdfast }) => {
	const [url, token, key] = [%q, %q, %q];
	const store = new Holdfast([url], token);
	const value = '0123456789'.repeat(100_000);
	await store.put(key, value);
	return value === await (await store.get(key)).text();
})`

func TestBrowserUploadsOverSlowLink(t *testing.T) {
	nightlyOnly(t)
	t.Parallel()
	b := newBrowser(t)
	app := newWebApp(t)
	flags := []string{"--allowed-origins", app.origin}
	c, proxies := startBehindProxies(t, cluster.Options{Secure: true, NodeFlags: flags})
	app.serve(t, c.Nodes)
	token := tokenText.FindString(mustRun(t, c.Nodes, "token", "create", "--role=admin", "--certs-dir", c.ClientCerts))

	page := app.open(b)
	for _, server := range append(proxies, c.Nodes[0]) {
		t.Log(server.Name)
		address := "https://" + startSlowLink(t, server.HTTP)
		if !evaluate[bool](page.tab, fmt.Sprintf(uploadScript, address, token, server.Name)) {
			t.Errorf("%s returns another value than the one that was uploaded", server.Name)
		}
	}
}
