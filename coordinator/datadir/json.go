package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
)

// ErrWrongChecksum means that the content of a file does not match its checksum.
var ErrWrongChecksum = errors.New("wrong checksum")

// checksumField begins the last field of a file. Its format is the same at all cluster versions, so a binary can
// tell a damaged file from a newer one.
const checksumField = ",\n  \"checksum\": "

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// EncodeJSON encodes a struct with at least one field, and appends the field "checksum", because a corrupted
// digit would still be valid JSON.
func EncodeJSON(v any) ([]byte, error) {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return nil, err
	}
	return withChecksum(bytes.TrimSuffix(b, []byte("\n}"))), nil
}

// DecodeJSON verifies and decodes the output of EncodeJSON.
func DecodeJSON(b []byte, v any) error {
	fields, _, found := bytes.Cut(b, []byte(checksumField))
	if !found {
		return errors.New("no checksum")
	}
	if !bytes.Equal(b, withChecksum(fields)) {
		return ErrWrongChecksum
	}
	return json.Unmarshal(b, v)
}

// withChecksum completes an object that lacks its closing brace. The checksum is the CRC-32C of the
// object with checksum 0.
func withChecksum(fields []byte) []byte {
	sum := crc32.Checksum(fmt.Appendf(nil, "%s%s0\n}", fields, checksumField), castagnoli)
	return fmt.Appendf(nil, "%s%s%d\n}\n", fields, checksumField, sum)
}
