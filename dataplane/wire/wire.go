// Package wire encodes what data nodes send to each other: replica messages, forwarded
// operations and their answers. Each is the body of a transport message. The packages peer
// and executor use it. It does no I/O and keeps no state. Decoders check the format of a
// value, not its meaning. The walk functions are the layouts. DESIGN.md says how to add a field.
package wire

import "errors"

// Version is the version of all encodings in this package. Nodes send it in their handshake
// and connect only to nodes with the same version. Raise it whenever an encoding changes.
const Version = 14

// ErrMalformed is wrapped by all errors of the decoders. The bytes are truncated, changed,
// or of another version.
var ErrMalformed = errors.New("malformed")
