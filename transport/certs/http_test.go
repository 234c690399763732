package certs_test

import (
	"crypto/x509"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// An error says what to do about a server's certificate that the client does not accept.
func TestExplainHTTP(t *testing.T) {
	t.Parallel()
	for want, err := range map[string]error{
		"set --certs-dir": x509.UnknownAuthorityError{},
		"create a certificate that also has kv.example.org": x509.HostnameError{
			Certificate: &x509.Certificate{DNSNames: []string{"n1"}},
			Host:        "kv.example.org",
		},
	} {
		if got := certs.ExplainHTTP(fmt.Errorf("get: %w", err)); !strings.Contains(got.Error(), want) {
			t.Errorf("got %v, want %q in it", got, want)
		}
	}
}
