package certs_test

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/transport/certs"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t testing.TB, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// newCA creates a CA in a directory of its own, and returns the path of its key.
func newCA(t testing.TB) (a *ca.CA, key string) {
	t.Helper()
	key = filepath.Join(t.TempDir(), certs.CAKeyFile)
	a, err := ca.Create(key, "shop", time.Hour)
	must(t, err)
	return a, key
}

func identity(role certs.Role, name string) certs.Identity {
	return certs.Identity{Cluster: "shop", Role: role, Name: name}
}

// newDir returns a directory with a certificate of the CA.
func newDir(t testing.TB, a *ca.CA, i certs.Identity) string {
	t.Helper()
	dir := t.TempDir()
	_, err := a.Write(dir, i, []string{"n1.example"}, time.Hour, false)
	must(t, err)
	return dir
}

// open opens the certificates of an identity until the test ends.
func open(t testing.TB, dir string, i certs.Identity) *certs.Store {
	t.Helper()
	s, err := certs.Open(certs.Config{Dir: dir, Cluster: i.Cluster, Role: i.Role, Name: i.Name})
	must(t, err)
	t.Cleanup(s.Close)
	return s
}

// writeCustom replaces the certificate in a directory by a changed copy, with the same key.
func writeCustom(t testing.TB, dir, caKey string, change func(*x509.Certificate)) {
	t.Helper()
	read := func(path string) []byte {
		text, err := os.ReadFile(path)
		must(t, err)
		block, _ := pem.Decode(text)
		return block.Bytes
	}

	path := filepath.Join(dir, certs.NodeFile)
	c, err := x509.ParseCertificate(read(path))
	must(t, err)
	parent, err := x509.ParseCertificate(read(filepath.Join(filepath.Dir(caKey), certs.CAFile)))
	must(t, err)
	key, err := x509.ParsePKCS8PrivateKey(read(caKey))
	must(t, err)

	c.ExtraExtensions = nil
	change(c)
	raw, err := x509.CreateCertificate(rand.Reader, c, parent, c.PublicKey, key.(crypto.Signer))
	must(t, err)
	must(t, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: raw}), 0o600))
}

// insertIntermediate signs the certificate in a directory with an intermediate CA. It returns the serial
// number of the intermediate certificate.
func insertIntermediate(t testing.TB, dir, caKey string) (serial string) {
	t.Helper()
	decode := func(path string) (first []byte) {
		text, err := os.ReadFile(path)
		must(t, err)
		block, _ := pem.Decode(text)
		return block.Bytes
	}

	root, err := x509.ParseCertificate(decode(filepath.Join(filepath.Dir(caKey), certs.CAFile)))
	must(t, err)
	rootKey, err := x509.ParsePKCS8PrivateKey(decode(caKey))
	must(t, err)

	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := *root
	template.SerialNumber = big.NewInt(0xabc)
	template.Subject.CommonName = "intermediate"
	template.SubjectKeyId = nil
	template.MaxPathLen = 0
	template.MaxPathLenZero = true
	above, err := x509.CreateCertificate(rand.Reader, &template, root, key.Public(), rootKey)
	must(t, err)
	parent, err := x509.ParseCertificate(above)
	must(t, err)

	path := filepath.Join(dir, certs.NodeFile)
	leaf, err := x509.ParseCertificate(decode(path))
	must(t, err)
	leaf.AuthorityKeyId = nil
	leaf.ExtraExtensions = nil
	signed, err := x509.CreateCertificate(rand.Reader, leaf, parent, leaf.PublicKey, key)
	must(t, err)

	var text []byte
	for _, raw := range [][]byte{signed, above} {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: raw})...)
	}
	must(t, os.WriteFile(path, text, 0o600))
	return "abc"
}

func uri(t testing.TB, text string) *url.URL {
	t.Helper()
	u, err := url.Parse(text)
	must(t, err)
	return u
}

var errExists = ca.ErrExists

func createCA(key string, lifetime time.Duration) (*ca.CA, error) {
	return ca.Create(key, "shop", lifetime)
}
