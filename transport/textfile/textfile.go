// Package textfile reads the text files that people save, such as certificates, tokens and imports. Editors and shells
// on Windows add a byte order mark or write UTF-16, and this package turns both into plain UTF-8. It never changes
// a file without a byte order mark, and must not be used for values, which are bytes.
//
// This package is not a supported API: it may change in any release.
package textfile

import (
	"fmt"
	"io"
	"os"
	"regexp"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// MaxBytes limits the text that Read returns. The largest valid files are bundles of CAs, with a few hundred KiB.
const MaxBytes = 1 << 20

// NewReader returns a reader for the text in r.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}

// Read returns the text of a file. It stops reading and fails once the text exceeds MaxBytes.
func Read(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	text, err := io.ReadAll(io.LimitReader(NewReader(f), MaxBytes+1))
	if err != nil {
		return nil, err
	}
	if len(text) > MaxBytes {
		return nil, fmt.Errorf("%s is too large: want at most %d MiB", path, MaxBytes>>20)
	}
	return text, nil
}

// encryptedKey matches the marks of a passphrase in PKCS #8 and in OpenSSL's older format.
var encryptedKey = regexp.MustCompile(`(?m)^(-----BEGIN ENCRYPTED PRIVATE KEY-----|Proc-Type: 4,ENCRYPTED)`)

// ReadPrivateKey is like Read, for a key in PEM format. It rejects a key with a passphrase, which Go's parsers would
// report as damaged.
func ReadPrivateKey(path string) ([]byte, error) {
	text, err := Read(path)
	if encryptedKey.Match(text) {
		return nil, fmt.Errorf("%s is encrypted with a passphrase, which is not supported; "+
			"write a copy without one: openssl pkey -in FILE -out COPY", path)
	}
	return text, err
}
