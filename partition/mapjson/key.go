package mapjson

import (
	"unicode/utf8"
)

// Key is a key in JSON. A JSON string can only hold Unicode, so a key that is not valid
// UTF-8 is in base64. Exactly one field is set.
type Key struct {
	Text   string `json:"key,omitempty"`
	Base64 []byte `json:"key_base64,omitempty"`
}

// KeyOf returns the JSON representation of a key.
func KeyOf(key []byte) Key {
	if utf8.Valid(key) {
		return Key{Text: string(key)}
	}
	return Key{Base64: key}
}

// Bytes returns the key.
func (k Key) Bytes() []byte {
	if k.Base64 != nil {
		return k.Base64
	}
	return []byte(k.Text)
}
