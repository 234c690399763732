package mapclient

import (
	"net"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// AddressCheckStream is the first byte of a connection with which a coordinator checks a
// node's peer address. Pass the byte to transport.Options.Streams: see
// Config.AnswersAddressChecks.
const AddressCheckStream = protocol.AddressCheckStream

// AnswerAddressCheck answers an address check with the identity of this incarnation, and
// closes the connection.
func AnswerAddressCheck(conn net.Conn, store partition.StoreID, incarnation partition.Incarnation) {
	_ = conn.SetDeadline(time.Now().Add(time.Second))
	_, _ = conn.Write(protocol.AddressCheckAnswer(store, incarnation)) // the coordinator repeats a check without an answer
	_ = conn.Close()
}

// IsClusterHandshake reports whether a handshake comes from a Client. A server that
// receives such a handshake is not a coordinator, but is listed in that client's Config.Coordinators by
// mistake.
func IsClusterHandshake(handshake []byte) bool {
	_, err := protocol.DecodeHandshake(handshake)
	return err == nil
}
