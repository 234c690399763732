package processtest

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/openapi/openapitest"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

func readCertificateFile(t *testing.T, node *cluster.Member, name string) []byte {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(node.Certs, name))
	must(t, err)
	return content
}

// writeProxyCertificates returns a directory with ca.crt and site.pem. A node's certificate stands in for the site's.
func writeProxyCertificates(t *testing.T, node *cluster.Member) string {
	t.Helper()
	dir := t.TempDir()
	site := slices.Concat(readCertificateFile(t, node, "node.crt"), readCertificateFile(t, node, "node.key"))
	must(t,
		os.WriteFile(filepath.Join(dir, "site.pem"), site, 0o600),
		os.WriteFile(filepath.Join(dir, "ca.crt"), readCertificateFile(t, node, "ca.crt"), 0o600),
	)
	return dir
}

// siteClient is an HTTP/2 client of a server that uses the files of writeProxyCertificates.
type siteClient struct {
	t           *testing.T
	client      *http.Client
	addr, token string
}

func newSiteClient(t *testing.T, node *cluster.Member, addr, token string) siteClient {
	t.Helper()
	config := &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
	config.RootCAs.AppendCertsFromPEM(readCertificateFile(t, node, "ca.crt"))
	transport := &http.Transport{TLSClientConfig: config, ForceAttemptHTTP2: true}
	t.Cleanup(transport.CloseIdleConnections)
	return siteClient{t, &http.Client{Transport: transport, Timeout: time.Minute}, addr, token}
}

// send returns the response to a request with only the first line of its body, so that it also suits a watch.
func (c siteClient) send(method, path, body string, headers ...string) (response cluster.Response, protocol string) {
	c.t.Helper()
	request, err := http.NewRequestWithContext(c.t.Context(), method, "https://"+c.addr+path, strings.NewReader(body))
	must(c.t, err)
	request.Header.Set("Authorization", "Bearer "+c.token)
	request.Header.Set("Content-Type", "application/json")
	for pair := range slices.Chunk(headers, 2) {
		request.Header.Set(pair[0], pair[1])
	}

	r, err := c.client.Do(request)
	must(c.t, err)
	defer r.Body.Close()
	line, err := bufio.NewReader(r.Body).ReadString('\n')
	if !errors.Is(err, io.EOF) {
		must(c.t, err)
	}
	return cluster.Response{Status: r.StatusCode, Header: r.Header, Body: line}, r.Proto
}

func (c siteClient) expect(status int, method, path, body string, headers ...string) cluster.Response {
	c.t.Helper()
	r, protocol := c.send(method, path, body, headers...)
	if r.Status != status || protocol != "HTTP/2.0" {
		c.t.Errorf("%s %s: got %s %d %.200s, want HTTP/2.0 %d", method, path, protocol, r.Status, r.Body, status)
	}
	return r
}

func TestProxiesWithTLS(t *testing.T) {
	nightlyOnly(t)
	t.Parallel()
	c, proxies := startBehindProxies(t, cluster.Options{Secure: true})
	token := tokenText.FindString(mustRun(t, c.Nodes, "token", "create", "--role=admin", "--certs-dir", c.ClientCerts))

	for _, proxy := range proxies {
		t.Log(proxy.Name)
		site := newSiteClient(t, c.Nodes[0], proxy.HTTP, token)
		key := "/v1/kv/" + proxy.Name
		site.expect(201, "PUT", key, strings.Repeat("1", 8<<20))
		etag := site.expect(200, "GET", key, "").Header.Get("ETag") // the client accepts gzip
		site.expect(200, "PUT", key, "", "If-Match", etag)
		site.expect(200, "GET", "/v1/watch?prefix=", "")

		longest := "Bearer " + strings.Repeat("x", 8<<10)
		if r := site.expect(401, "GET", key, "", "Authorization", longest); !isFromCluster(r) {
			t.Errorf("the longest token did not reach a node: %+v", r)
		}
		checkExposedRoutes(t, site)
	}

	socket, err := c.Client.DialHTTP(t.Context(), "tcp", proxies[0].RedisAddr)
	must(t, err)
	defer socket.Close()
	if reply, err := redistest.NewConn(socket).Do("PING"); err != nil || reply.Code() != "" {
		t.Errorf("PING through HAProxy: got %v, %v", reply, err)
	}

	// A proxy that trusts another CA must not send tokens to these nodes.
	foreign := *c.Nodes[0]
	foreign.Certs = newCluster(t, cluster.Options{Secure: true}).Nodes[0].Certs
	for _, file := range []string{"haproxy.cfg", "nginx.conf"} {
		proxy := startProxy(t, file, []*cluster.Member{&foreign, c.Nodes[1], c.Nodes[2]})
		if r, _ := newSiteClient(t, &foreign, proxy.HTTP, token).send("GET", "/readyz", ""); isFromCluster(r) {
			t.Errorf("%s does not verify the certificates of nodes", file)
		}
	}
}

func isFromCluster(r cluster.Response) bool {
	return r.Header.Get("Holdfast-Node") != "" || r.Header.Get("Holdfast-Coordinator") != ""
}

// checkExposedRoutes tries every documented operation with an admin's token.
func checkExposedRoutes(t *testing.T, site siteClient) {
	t.Helper()
	harmless := []string{"/readyz", "/v1/caller", "/v1/openapi.yaml"}
	for path, item := range openapitest.Load(t).Paths.Map() {
		for method, operation := range item.Operations() {
			want := operation.Extensions["x-permission"] == "keys" || slices.Contains(harmless, path)
			if r, _ := site.send(method, pathParameter.ReplaceAllString(path, "x"), ""); isFromCluster(r) != want {
				t.Errorf("%s %s: got %+v, want exposed: %t", method, path, r, want)
			}
		}
	}

	// Proxies and nodes disagree about what these paths mean.
	hidden := []string{"/", "/console/", "/v1/kvx", "/v1/txn/../status", "/v1/locate/..%2Fkv/a", "/v1/status?/v1/kv/"}
	for _, path := range hidden {
		site.expect(403, "GET", path, "")
	}
	for _, path := range []string{"/v1/kv/../nodes", "/v1/kv/%2E%2E%2Fnodes"} {
		site.expect(404, "GET", path, "")
		site.expect(405, "POST", path+"/n1/drain", "")
	}
}
