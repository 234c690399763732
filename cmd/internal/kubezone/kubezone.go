// Package kubezone asks Kubernetes for the zone of a machine. The Helm chart requires this, because the downward API
// does not expose a machine's labels before Kubernetes 1.35. A single request does not justify linking client-go.
package kubezone

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
)

// AccountDir is where Kubernetes mounts the files of a pod's service account.
const AccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

const zoneLabel = "topology.kubernetes.io/zone"

// Lookup returns the zone of a machine, or "" if it is not labelled with one. server is the API server's HOST:PORT,
// and account provides the files in AccountDir.
func Lookup(ctx context.Context, server string, account fs.FS, machine string) (string, error) {
	token, err := fs.ReadFile(account, "token")
	if err != nil {
		return "", fmt.Errorf("read the service account: %w", err)
	}
	caCerts, err := fs.ReadFile(account, "ca.crt")
	if err != nil {
		return "", fmt.Errorf("read the service account: %w", err)
	}

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(caCerts) // if the file is invalid, the handshake reports it
	tlsConfig := &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: tlsConfig}}

	address := "https://" + server + "/api/v1/nodes/" + url.PathEscape(machine)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, http.NoBody)
	if err != nil {
		return "", err
	}
	request.Header.Set("Authorization", "Bearer "+string(token))

	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return "", fmt.Errorf("GET %s: %w", request.URL, err)
	}
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("GET %s: %s: %.500s", request.URL, response.Status, body)
	}

	var node struct {
		Metadata struct{ Labels map[string]string }
	}
	if err := json.Unmarshal(body, &node); err != nil {
		return "", fmt.Errorf("GET %s: %w", request.URL, err)
	}
	return node.Metadata.Labels[zoneLabel], nil
}
