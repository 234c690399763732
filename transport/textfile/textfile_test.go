package textfile

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func writeFile(t *testing.T, content string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestReadReturnsPlainText(t *testing.T) {
	t.Parallel()
	for content, want := range map[string]string{
		"":                               "",
		"a":                              "a",
		"caf\xe9\r\n":                    "caf\xe9\r\n", // bytes that are not UTF-8 stay, so that parsers can reject them
		"\ufeffcaf\xe9":                  "caf\xe9",
		"\xff\xfe\xe9\x00=\xd8\x00\xde":  "é😀",
		"\xfe\xff\x00\xe9\x00\r\x00\x0a": "é\r\n",
	} {
		if got, err := Read(writeFile(t, content)); err != nil || string(got) != want {
			t.Errorf("%q: got %q, %v; want %q", content, got, err, want)
		}
	}
}

func TestReadHasLimit(t *testing.T) {
	t.Parallel()
	if text, err := Read(writeFile(t, strings.Repeat("x", MaxBytes))); err != nil || len(text) != MaxBytes {
		t.Errorf("file at the limit: got %d bytes, %v", len(text), err)
	}
	if _, err := Read("/dev/zero"); err == nil || !strings.Contains(err.Error(), "at most 1 MiB") {
		t.Errorf("endless file: got %v, want the limit", err)
	}
}

func TestKeyWithPassphraseIsNamed(t *testing.T) {
	t.Parallel()
	for content, isEncrypted := range map[string]bool{
		"-----BEGIN PRIVATE KEY-----\n":                                false,
		"-----BEGIN ENCRYPTED PRIVATE KEY-----\n":                      true,
		"-----BEGIN EC PRIVATE KEY-----\r\nProc-Type: 4,ENCRYPTED\r\n": true,
	} {
		_, err := ReadPrivateKey(writeFile(t, content))
		if got := err != nil && strings.Contains(err.Error(), "passphrase"); got != isEncrypted {
			t.Errorf("%q: got %v; want an error about a passphrase: %v", content, err, isEncrypted)
		}
	}
}
