package ca

import (
	"slices"
	"testing"
)

// During a rotation, ca.crt has two CAs. If ca.key had both keys too, the old one would sign.
func TestSecondKeyIsRejected(t *testing.T) {
	t.Parallel()
	a, err := New("shop", DefaultLifetime)
	if err != nil {
		t.Fatal(err)
	}
	key, err := encodeKey(a.key)
	if err != nil {
		t.Fatal(err)
	}

	if _, err := decodeKey(slices.Concat(key, encodeCertificate(a.certificate))); err != nil {
		t.Errorf("a key with its certificate: %v", err)
	}
	if _, err := decodeKey(slices.Concat(key, key)); err == nil {
		t.Error("two keys: got no error")
	}
}
