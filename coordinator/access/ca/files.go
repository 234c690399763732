package ca

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/textfile"
)

// ErrExists means that a file would be replaced.
var ErrExists = errors.New("exists already")

// Create creates a CA. It writes the key to keyFile and the certificate to ca.crt in the same directory, and fails
// if either file exists.
func Create(keyFile, cluster string, lifetime time.Duration) (*CA, error) {
	certificateFile := certificateBeside(keyFile)

	// A file that cannot be examined may exist, so any other error of Lstat stops the creation too.
	for _, path := range []string{keyFile, certificateFile} {
		if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
			exists := fmt.Errorf("%s %w; to replace a CA, create the next one in another directory", path, ErrExists)
			return nil, errors.Join(err, exists)
		}
	}

	a, err := New(cluster, lifetime)
	if err != nil {
		return nil, err
	}
	key, err := a.KeyPEM()
	if err != nil {
		return nil, err
	}

	if err := os.MkdirAll(filepath.Dir(keyFile), 0o700); err != nil {
		return nil, err
	}
	return a, errors.Join(writeFile(keyFile, key), writeFile(certificateFile, a.CertificatePEM()))
}

// certificateBeside returns the path of the certificate that belongs to a CA's key.
func certificateBeside(keyFile string) string {
	return filepath.Join(filepath.Dir(keyFile), certs.CAFile)
}

// Open loads a CA from its key file. It looks for the matching certificate in ca.crt, first in the directory of
// the key and then in dirs. A ca.crt may contain other certificates too.
func Open(keyFile string, dirs ...string) (*CA, error) {
	text, err := textfile.ReadPrivateKey(keyFile)
	if err != nil {
		return nil, fmt.Errorf("key of the certificate authority: %w", err)
	}
	if err := certs.CheckKeyMode(keyFile); err != nil {
		return nil, err
	}

	key, err := decodeKey(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", keyFile, err)
	}
	public, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		return nil, fmt.Errorf("%s: %w", keyFile, err)
	}

	searched := append([]string{filepath.Dir(keyFile)}, dirs...)
	for _, dir := range searched {
		certificates, err := textfile.Read(filepath.Join(dir, certs.CAFile))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if certificate := findCertificate(certificates, public); certificate != nil {
			return &CA{certificate: certificate, key: key}, nil
		}
	}
	return nil, fmt.Errorf("%s contains no certificate for the key %s", certificateBeside(keyFile), keyFile)
}

// findCertificate returns the certificate of a public key from a PEM file, or nil. It skips the blocks that are not
// valid certificates.
func findCertificate(text, public []byte) *x509.Certificate {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil && bytes.Equal(c.RawSubjectPublicKeyInfo, public) {
			return c
		}
	}
	return nil
}

// Write issues a certificate, writes it and its key to a directory, and returns the certificate's path. It
// overwrites an existing certificate only if replace is set.
//
// Write also creates ca.crt. An existing ca.crt is kept, because it may list other CAs too, but it must include
// this one.
func (a *CA) Write(
	dir string, identity certs.Identity, hosts []string, lifetime time.Duration, replace bool,
) (path string, err error) {
	certificateName, keyName := certs.Files(identity.Role)
	path = filepath.Join(dir, certificateName)
	if _, err := os.Lstat(path); !replace && !errors.Is(err, fs.ErrNotExist) {
		return "", errors.Join(err, fmt.Errorf("%s %w", path, ErrExists))
	}

	certificate, key, err := a.Issue(identity, hosts, lifetime)
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	if err := a.ensureCAFile(dir); err != nil {
		return "", err
	}

	keyErr := writeFile(filepath.Join(dir, keyName), key)
	certificateErr := writeFile(path, certificate)
	return path, errors.Join(keyErr, certificateErr)
}

// ensureCAFile creates ca.crt in a directory, or checks that the existing file includes this CA.
func (a *CA) ensureCAFile(dir string) error {
	caFile := filepath.Join(dir, certs.CAFile)
	text, err := textfile.Read(caFile)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return writeFile(caFile, a.CertificatePEM())
	case err != nil:
		return err
	case !a.IsIn(text):
		return fmt.Errorf("%s does not contain the CA that signs the new certificate: "+
			"add its certificate to the file first", caFile)
	}
	return nil
}

// writeFile atomically replaces a file with one that only its owner can read.
func writeFile(path string, content []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(f.Name()) }() // the temporary file still exists only after an error
	return datadir.WriteAndRename(context.Background(), f, path, content)
}
