package backup

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/textfile"
)

const (
	keyBytes        = 32
	maxKeyFileBytes = 64 << 10 // a larger file was named by mistake, and is rejected
	// sealOverhead is the size of the nonce and the tag that seal adds.
	sealOverhead = 12 + 16
	// encryptedMagic begins an encrypted manifest.
	encryptedMagic = "holdfast encrypted manifest 1\n"
)

// ErrKey means that a backup and the encryption keys do not match.
var ErrKey = errors.New("the encryption key does not match")

// Keys are the encryption keys of a repository. The first one encrypts, and all decrypt. With keys, a repository
// accepts only encrypted backups. Without keys, it accepts only plain ones.
type Keys []key

// key is one secret. The nil key leaves data as it is.
type key []byte

// isPlaintext reports whether k stands for the absence of encryption.
func (k key) isPlaintext() bool { return k == nil }

// ReadKeys reads a file with one key on each line. The path "" means no keys. Errors never quote the file's contents.
func ReadKeys(path string) (Keys, error) {
	if path == "" {
		return nil, nil
	}
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() { // a pipe could block a node forever
		return nil, fmt.Errorf("encryption key file %s: want a regular file", path)
	}
	if err := certs.CheckKeyMode(path); err != nil {
		return nil, fmt.Errorf("encryption key file: %w", err)
	}

	text, err := textfile.Read(path)
	if err != nil {
		return nil, fmt.Errorf("encryption key file: %w", err)
	}

	keys := parseKeys(string(text))
	if len(keys) == 0 || len(text) > maxKeyFileBytes {
		return nil, fmt.Errorf("encryption key file %s: want lines of 64 hexadecimal digits, at most 64 KiB; "+
			"openssl rand -hex 32 makes one", path)
	}
	return keys, nil
}

// parseKeys decodes the hexadecimal keys of a key file. It returns nil if any of them is invalid.
func parseKeys(text string) (keys Keys) {
	for line := range strings.FieldsSeq(text) {
		k, err := hex.DecodeString(line)
		if err != nil || len(k) != keyBytes {
			return nil
		}
		keys = append(keys, k)
	}
	return keys
}

// current returns the key that encrypts new backups, or nil if they are not encrypted.
func (keys Keys) current() key {
	if len(keys) == 0 {
		return nil
	}
	return keys[0]
}

// canRead reports whether the keys open what k has sealed.
func (keys Keys) canRead(k key) bool {
	if k.isPlaintext() {
		return len(keys) == 0
	}
	return slices.ContainsFunc(keys, func(other key) bool { return bytes.Equal(other, k) })
}

// cipherOf derives a separate cipher for each file. As a result, data is valid only under its file's name, and no AES
// key encrypts enough messages for random nonces to collide.
func (k key) cipherOf(path string) (cipher.AEAD, error) {
	derived, err := hkdf.Key(sha256.New, k, nil, "holdfast backup "+path, keyBytes)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(derived)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// seal encrypts data, and appends it to the contents of a file. The result is valid only at that offset.
// data may directly follow the contents in the same array.
func (k key) seal(file []byte, path string, data []byte) ([]byte, error) {
	if k.isPlaintext() {
		return append(file, data...), nil
	}
	c, err := k.cipherOf(path)
	if err != nil {
		return nil, err
	}
	offset := binary.BigEndian.AppendUint64(nil, uint64(len(file)))
	return c.Seal(file, nil, data, offset), nil //nolint:gosec // the cipher draws the nonce
}

// open authenticates and decrypts what seal has put at an offset of a file.
func (k key) open(path string, offset int64, sealed []byte) ([]byte, error) {
	if k.isPlaintext() {
		return sealed, nil
	}
	c, err := k.cipherOf(path)
	if err != nil {
		return nil, err
	}
	additionalData := binary.BigEndian.AppendUint64(nil, uint64(offset))
	return c.Open(nil /* dst */, nil /* nonce */, sealed, additionalData)
}

// open decrypts data that was sealed on its own, and also returns the key that matched.
func (keys Keys) open(path string, sealed []byte) (key, []byte, error) {
	for _, k := range keys {
		if data, err := k.open(path, 0 /* offset */, sealed); err == nil {
			return k, data, nil
		}
	}
	return nil, nil, fmt.Errorf("%w: the file is encrypted with a key that --encryption-key-file lacks, "+
		"or it was renamed or forged", ErrKey)
}

// sealManifest returns the file of an encoded manifest. The checksum only distinguishes damage from a wrong key.
func (k key) sealManifest(name string, data []byte) ([]byte, error) {
	if k.isPlaintext() {
		return data, nil
	}
	file, err := k.seal([]byte(encryptedMagic), manifestPath(name), data)
	if err != nil {
		return nil, err
	}
	return binary.BigEndian.AppendUint32(file, crc32.Checksum(file, castagnoli)), nil
}

// openManifest decodes the file of a manifest. The manifest remembers the key of its blocks.
func (keys Keys) openManifest(name string, file []byte, limit int) (*Manifest, error) {
	end := len(file) - crc32.Size // an encrypted file consists of the magic, the sealed manifest and a checksum
	isEncrypted := end >= 0 && bytes.HasPrefix(file[:end], []byte(encryptedMagic))
	switch {
	case !isEncrypted:
		return keys.openPlainManifest(file, limit)
	case crc32.Checksum(file[:end], castagnoli) != binary.BigEndian.Uint32(file[end:]):
		return nil, fmt.Errorf("%w: its manifest: wrong checksum", ErrCorrupt)
	case len(keys) == 0:
		return nil, fmt.Errorf("%w: the backup is encrypted; give its key with --encryption-key-file", ErrKey)
	}

	for _, k := range keys {
		data, err := k.open(manifestPath(name), int64(len(encryptedMagic)), file[len(encryptedMagic):end])
		if err != nil {
			continue // try the next key
		}
		m, err := decodeWithin(data, limit)
		if err != nil {
			return nil, err
		}
		m.key = k
		return m, nil
	}
	return nil, fmt.Errorf("%w: the backup uses a different key, or its manifest was renamed or forged", ErrKey)
}

// openPlainManifest decodes a manifest that is not encrypted, which is acceptable only without keys. It decodes
// first, so that a damaged file is reported as such.
func (keys Keys) openPlainManifest(file []byte, limit int) (*Manifest, error) {
	m, err := decodeWithin(file, limit)
	if err != nil {
		return nil, err
	}
	if len(keys) > 0 {
		return nil, fmt.Errorf("%w: the backup is not encrypted, so it may be forged; "+
			"if you trust it, read it without a key", ErrKey)
	}
	return m, nil
}
