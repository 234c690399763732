package access

import (
	"crypto/hmac"
	"crypto/sha256"
)

// SigningKey is the key by which the coordinators recognise their own tables. Nodes do not have the key.
type SigningKey [32]byte

// Signed returns the table with a signature. Coordinators that were restored from a backup get a newer
// table back from the nodes. The signature proves that no node has changed the table.
func (t *Table) Signed(key SigningKey) *Table {
	signed := *t
	signed.Signature = t.computeSignature(key)
	return &signed
}

// HasSignature reports whether the table was signed with a key, and is unchanged since.
func (t *Table) HasSignature(key SigningKey) bool {
	want := t.computeSignature(key)
	return hmac.Equal(t.Signature[:], want[:])
}

func (t *Table) computeSignature(key SigningKey) (signature Hash) {
	plain := *t
	plain.Signature = Hash{}
	text, err := plain.Encode()
	if err != nil {
		panic(err) // the types of this package can always be encoded
	}
	h := hmac.New(sha256.New, key[:])
	h.Write(text)
	h.Sum(signature[:0])
	return signature
}
