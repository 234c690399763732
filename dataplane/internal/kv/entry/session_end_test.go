package entry

import (
	"encoding/hex"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// The expected bytes belong to cluster version 5, and never change.
func TestEncodingOfSessionEndIsFixed(t *testing.T) {
	t.Parallel()
	e := NewSessionEnd(0x0102030405060708)
	e.ClusterVersion = partition.ClusterVersion5
	e.Place(Position{Sequence: 9, Epoch: 2}, 3)

	b := e.AppendTo(nil)
	const checksumSize = 4
	if got, want := hex.EncodeToString(b[:len(b)-checksumSize]), "01000509020308000102030405060708"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	decoded, _, err := DecodeEntry(b)
	if origin, ok := decoded.EndedSession(); err != nil || !ok || origin != 0x0102030405060708 {
		t.Errorf("got the store %v, %t and %v, want the encoded one", origin, ok, err)
	}
}
