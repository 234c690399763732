package cluster

import (
	"bytes"
	"testing"

	"github.com/holdfast-io/holdfast/transport/certs"
)

func FuzzKVMessages(f *testing.F) {
	change := Change{Key: "\xff", Value: []byte{0}}
	f.Add(encodeMessage(&kvRequest{Kind: replicateRequest, Sequence: 1 << 40, Change: change}))
	f.Add(encodeMessage(&kvReply{Code: applied, Page: page{Records: []Change{change}}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		decodeReply(b)
		want, err := decodeRequest(b)
		if err != nil {
			return
		}
		got, err := decodeRequest(encodeMessage(&want))
		if err != nil || got.Change.Key != want.Change.Key || !bytes.Equal(got.Change.Value, want.Change.Value) {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	})
}

func TestKVPeersAreNodes(t *testing.T) {
	t.Parallel()
	for role, want := range map[certs.Role]bool{certs.Node: true, certs.Client: false, certs.Coordinator: false} {
		if _, err := verifyPeer([]byte(kvProtocol), &certs.Peer{Identity: certs.Identity{Role: role}}); (err == nil) != want {
			t.Errorf("%s: got %v, want accepted: %t", role, err, want)
		}
	}
	if _, err := verifyPeer([]byte("another protocol"), nil); err == nil {
		t.Error("another protocol was accepted")
	}
}
