package mapclient

import (
	"net"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// AddressCheckStream is the first byte of a connection with which a coordinator checks a
// node's peer address. Pass the byte to transport.Options.Streams: see
// Config.ServesAddressChecks.
const AddressCheckStream = protocol.AddressCheckStream

// addressCheckTimeout limits the time for writing the reply to an address check.
const addressCheckTimeout = time.Second

// ServeAddressCheck replies to an address check with the identity of this incarnation, and
// closes the connection.
func ServeAddressCheck(conn net.Conn, store partition.StoreID, incarnation partition.Incarnation) {
	_ = conn.SetDeadline(time.Now().Add(addressCheckTimeout))
	_, _ = conn.Write(protocol.AddressCheckReply(store, incarnation)) // the coordinator retries a check without a reply
	_ = conn.Close()
}
