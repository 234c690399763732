// Package ca creates a certificate authority and issues the certificates that package certs loads. It is used by
// tests and by the commands "holdfast bundle", "holdfast cert" and "holdfast dev". Servers never use it, because anyone
// who holds the CA's key can add nodes to the cluster.
//
// This package is not a supported API: it may change in any release.
package ca

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/transport/certs"
)

const (
	// DefaultLifetime is how long a CA is valid by default.
	DefaultLifetime = 10 * 365 * 24 * time.Hour
	// DefaultLeafLifetime is how long other certificates are valid by default.
	DefaultLeafLifetime = 5 * 365 * 24 * time.Hour
	// backdate is how long before its creation a certificate becomes valid, so that machines whose clocks are
	// behind accept it immediately.
	backdate = time.Hour
	// organization is in the subject of all certificates.
	organization = "Holdfast"
)

// RotationAdvice says what to do about a CA that expires.
const RotationAdvice = `rotate the CA, as "Replace certificates" in docs/operate/security.md describes`

// CA is a certificate authority. It signs certificates.
type CA struct {
	certificate *x509.Certificate
	key         crypto.Signer
}

// New returns a new CA for a cluster.
func New(cluster string, lifetime time.Duration) (*CA, error) {
	if err := certs.ValidateCluster(cluster); err != nil {
		return nil, err
	}

	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}

	template := newTemplate(pkix.Name{Organization: []string{organization}, CommonName: cluster}, lifetime)
	template.IsCA = true
	template.BasicConstraintsValid = true
	template.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign

	certificate, err := sign(template, template, key.Public(), key) // a CA signs its own certificate
	if err != nil {
		return nil, err
	}
	return &CA{certificate: certificate, key: key}, nil
}

// Cluster returns the name of the cluster that the CA was created for, or "" if another tool created the CA.
func (a *CA) Cluster() string {
	if slices.Equal(a.certificate.Subject.Organization, []string{organization}) {
		return a.certificate.Subject.CommonName
	}
	return ""
}

// Expiry returns when the CA expires, and with it all certificates that it has issued.
func (a *CA) Expiry() time.Time { return a.certificate.NotAfter }

// CertificatePEM returns the CA's certificate, as in ca.crt.
func (a *CA) CertificatePEM() []byte { return encodeCertificate(a.certificate) }

// KeyPEM returns the CA's key, as in ca.key.
func (a *CA) KeyPEM() ([]byte, error) { return encodeKey(a.key) }

// IsIn reports whether the content of a ca.crt includes this CA.
func (a *CA) IsIn(text []byte) bool {
	return findCertificate(text, a.certificate.RawSubjectPublicKeyInfo) != nil
}

// Issue returns a new certificate and its key, both in PEM format. hosts are the host names and IP
// addresses that HTTP clients use to reach the process. The certificate never outlasts the CA, so an expired CA
// issues none.
func (a *CA) Issue(
	identity certs.Identity, hosts []string, lifetime time.Duration,
) (certificate, key []byte, err error) {
	if err := identity.Validate(); err != nil {
		return nil, nil, err
	}
	if time.Now().After(a.Expiry()) {
		return nil, nil, fmt.Errorf("the CA expired on %s, so its certificates would be invalid: %s",
			a.Expiry().Format(time.DateOnly), RotationAdvice)
	}
	template, err := a.leafTemplate(identity, hosts, lifetime)
	if err != nil {
		return nil, nil, err
	}

	privateKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	issued, err := sign(template, a.certificate, privateKey.Public(), a.key)
	if err != nil {
		return nil, nil, err
	}
	key, err = encodeKey(privateKey)
	if err != nil {
		return nil, nil, err
	}
	return encodeCertificate(issued), key, nil
}

// leafTemplate returns the unsigned certificate of a process or a client.
func (a *CA) leafTemplate(identity certs.Identity, hosts []string, lifetime time.Duration) (*x509.Certificate, error) {
	role := string(identity.Role)
	subject := pkix.Name{Organization: []string{organization}, CommonName: role + " " + identity.Name}
	template := newTemplate(subject, lifetime)
	if template.NotAfter.After(a.certificate.NotAfter) {
		template.NotAfter = a.certificate.NotAfter
	}
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	template.URIs = []*url.URL{{Scheme: "holdfast", Host: identity.Cluster, Path: "/" + role + "/" + identity.Name}}

	// Only nodes and coordinators accept connections, so only their certificates are valid for a TLS server.
	if identity.Role == certs.Node || identity.Role == certs.Coordinator {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
		hosts = append(slices.Clone(hosts), "localhost", "127.0.0.1", "::1")
	}
	for _, host := range hosts {
		if err := addHost(template, host); err != nil {
			return nil, err
		}
	}
	return template, nil
}

// addHost adds a host name or an IP address to a certificate's alternative names, unless it is already listed.
func addHost(template *x509.Certificate, host string) error {
	if ip := net.ParseIP(host); ip != nil {
		if !slices.ContainsFunc(template.IPAddresses, ip.Equal) {
			template.IPAddresses = append(template.IPAddresses, ip)
		}
		return nil
	}

	if !certs.IsHostName(strings.TrimPrefix(host, "*.")) {
		return fmt.Errorf("host %q: want a host name or an IP address, without a port", host)
	}
	if !slices.Contains(template.DNSNames, host) {
		template.DNSNames = append(template.DNSNames, host)
	}
	return nil
}

// newTemplate returns the fields that all certificates share: a serial number, the subject and the validity.
func newTemplate(subject pkix.Name, lifetime time.Duration) *x509.Certificate {
	now := time.Now()

	// A short-lived certificate is backdated less, or it would be near the end of its validity from the start.
	validFrom := now.Add(-min(backdate, lifetime.Abs()/2))
	return &x509.Certificate{
		SerialNumber: newSerial(),
		Subject:      subject,
		NotBefore:    validFrom,
		NotAfter:     now.Add(lifetime),
	}
}

// newSerial returns a random positive number of up to 127 bits.
func newSerial() *big.Int {
	var b [16]byte
	_, _ = rand.Read(b[:]) // Read never fails
	b[0] &= 0x7f           // DER would spend another byte on a number whose highest bit is set
	b[0] |= 1              // the number must not be zero
	return new(big.Int).SetBytes(b[:])
}

func sign(template, parent *x509.Certificate, public crypto.PublicKey, key crypto.Signer) (*x509.Certificate, error) {
	raw, err := x509.CreateCertificate(rand.Reader, template, parent, public, key)
	if err != nil {
		return nil, fmt.Errorf("sign the certificate: %w", err)
	}
	return x509.ParseCertificate(raw)
}

func encodeCertificate(c *x509.Certificate) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})
}

func encodeKey(key crypto.Signer) ([]byte, error) {
	raw, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: raw}), nil
}

// decodeKey parses a PEM-encoded private key in SEC 1, PKCS #1 or PKCS #8 format.
func decodeKey(text []byte) (crypto.Signer, error) {
	// The marker appears twice for each key, in its BEGIN and END lines.
	if bytes.Count(text, []byte("PRIVATE KEY-----")) > 2 {
		return nil, errors.New("the file contains several private keys: want only the signing key")
	}

	block, _ := pem.Decode(text)
	if block == nil {
		return nil, errors.New("want a private key in PEM format")
	}

	var key any
	var err error
	switch block.Type {
	case "EC PRIVATE KEY":
		key, err = x509.ParseECPrivateKey(block.Bytes)
	case "RSA PRIVATE KEY":
		key, err = x509.ParsePKCS1PrivateKey(block.Bytes)
	default:
		key, err = x509.ParsePKCS8PrivateKey(block.Bytes)
	}
	if err != nil {
		return nil, err
	}

	signer, ok := key.(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("a key of type %T cannot sign", key)
	}
	return signer, nil
}
