package bundle

import (
	"bytes"
	"cmp"
	"fmt"
	"path/filepath"

	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/textfile"
)

// openCA finds or generates the CA that signs the certificates, and sets c.ca and c.trustedPEM.
func (c *creation) openCA() error {
	switch {
	case !c.isNew:
		return c.loadCA()
	case c.CAKey != "":
		return c.adoptCA()
	default:
		return c.generateCA()
	}
}

// generateCA creates the CA of a new cluster, to be stored in the cluster's directory.
func (c *creation) generateCA() error {
	authority, err := ca.New(c.Name, ca.DefaultLifetime)
	if err != nil {
		return err
	}
	key, err := authority.KeyPEM()
	if err != nil {
		return err
	}

	c.ca = authority
	c.trustedPEM = authority.CertificatePEM()
	c.addToClusterDir(certs.CAKeyFile, key)
	c.addToClusterDir(certs.CAFile, c.trustedPEM)
	return nil
}

// adoptCA uses the operator's own CA for a new cluster. It copies the CA's certificate, but not its key.
func (c *creation) adoptCA() (err error) {
	if c.ca, err = ca.Open(c.CAKey); err != nil {
		return err
	}
	if c.trustedPEM, err = readTrusted(filepath.Join(filepath.Dir(c.CAKey), certs.CAFile)); err != nil {
		return err
	}
	c.addToClusterDir(certs.CAFile, c.trustedPEM)
	return nil
}

// loadCA opens the CA of an existing cluster, and checks that the cluster trusts it.
func (c *creation) loadCA() (err error) {
	key := cmp.Or(c.CAKey, filepath.Join(c.dir, certs.CAKeyFile))
	if !exists(key) {
		return fmt.Errorf("%s does not exist: name the key of the cluster's CA with --ca-key", key)
	}
	if c.ca, err = ca.Open(key, c.dir); err != nil {
		return err
	}

	trustedFile := filepath.Join(c.dir, certs.CAFile)
	if c.trustedPEM, err = readTrusted(trustedFile); err != nil {
		return err
	}
	if !c.ca.IsIn(c.trustedPEM) {
		return fmt.Errorf("%s does not belong to any CA in %s", key, trustedFile)
	}
	return nil
}

// readTrusted reads the ca.crt that goes into every bundle. Some tools store a CA's key in the same file as its
// certificate, and such a file must not be distributed.
func readTrusted(path string) ([]byte, error) {
	text, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	if bytes.Contains(text, []byte("PRIVATE KEY-----")) {
		return nil, fmt.Errorf("%s contains a private key, which must not be copied to every machine; remove it", path)
	}
	return text, nil
}
