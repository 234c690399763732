package registration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/resolver"
)

// addressCheckTimeout limits the address checks of a registration. The node waits 2 s for the reply.
const addressCheckTimeout = time.Second

// errWrongProcess means that an advertised address belongs to another process.
var errWrongProcess = errors.New("another process responds there")

// checkAddresses connects to the addresses that a registering node advertises, unless they are already
// in the map. It returns an error if one of them does not lead to the node, because a node with a wrong
// address could lock out the node that the address belongs to.
func (r *Registrar) checkAddresses(ctx context.Context, current *partition.Map, req *protocol.Register) error {
	if !req.ServesAddressChecks {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, addressCheckTimeout)
	defer cancel()

	node := &req.Node
	known, _ := current.Node(node.ID)
	if known == nil || known.PeerAddr != node.PeerAddr {
		if err := r.checkPeerAddr(ctx, node); err != nil {
			return fmt.Errorf("its peer address %s does not lead to it: %w. "+
				"Correct --advertise-peer-addr, or the network", node.PeerAddr, err)
		}
	}
	if known != nil && known.HTTPAddr == node.HTTPAddr {
		return nil
	}

	// Clients may be able to reach an HTTP address that coordinators cannot, such as that of a load balancer. A failed
	// check is therefore an error only if another node advertises the same address.
	if err := checkHTTPAddr(ctx, node, r.Certificates); err != nil {
		if sharesHTTPAddr(current, node) {
			return fmt.Errorf("its HTTP address %s does not lead to it: %w. "+
				"Correct --advertise-http-addr, or the network", node.HTTPAddr, err)
		}
		r.Logger.Warn("coordinator cannot reach the HTTP address of a registering node; "+
			"accepting the node, because clients may still reach it",
			"node", node.ID, "addr", node.HTTPAddr, "err", err)
	}
	return nil
}

// sharesHTTPAddr reports whether another node of the map uses the HTTP address of n. Nodes on different
// machines may all use the same loopback address, so such an address conflicts only if the peer address
// of n is a loopback address too, which means that all nodes run on one machine.
func sharesHTTPAddr(m *partition.Map, n *partition.Node) bool {
	if transport.IsLoopback(n.HTTPAddr) && !transport.IsLoopback(n.PeerAddr) {
		return false
	}
	isShared := func(o partition.Node) bool { return o.ID != n.ID && o.HTTPAddr == n.HTTPAddr }
	return slices.ContainsFunc(m.RemainingNodes(), isShared)
}

// checkPeerAddr returns an error if another process, or none, listens at the node's peer address.
func (r *Registrar) checkPeerAddr(ctx context.Context, n *partition.Node) error {
	conn, err := r.Network.DialStream(ctx, n.PeerAddr, protocol.AddressCheckStream, r.Certificates,
		func(p *certs.Peer) error { return p.Check(certs.Node, string(n.ID)) })
	if err != nil {
		return dialCause(err)
	}
	defer conn.Close()

	deadline, _ := ctx.Deadline() // checkAddresses always sets one
	_ = conn.SetReadDeadline(deadline)
	var reply [protocol.AddressCheckSize]byte
	if _, err := io.ReadFull(conn, reply[:]); err != nil {
		return errors.New("no node responds there")
	}
	if !bytes.Equal(reply[:], protocol.AddressCheckReply(n.Store, n.Incarnation())) {
		return errWrongProcess
	}
	return nil
}

// checkHTTPAddr returns an error if another server, or none, responds at the node's HTTP address. Any
// response that names the node is enough. The check follows no redirects and uses no proxy, so that it
// reaches the address itself. certificates is nil in a cluster without TLS.
func checkHTTPAddr(ctx context.Context, n *partition.Node, certificates *certs.Store) error {
	address := url.URL{Scheme: "http", Host: n.HTTPAddr, Path: protocol.AddressCheckPath}
	client := http.Client{
		Transport:     &http.Transport{DisableKeepAlives: true, DialContext: resolver.Dial},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	if certificates != nil {
		address.Scheme = "https"
		client.Transport = &http.Transport{DisableKeepAlives: true, DialTLSContext: certificates.DialHTTP}
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address.String(), nil)
	if err != nil {
		return err
	}
	reply, err := client.Do(request)
	if err != nil {
		return dialCause(err)
	}
	_ = reply.Body.Close()

	if reply.Header.Get(protocol.AddressCheckHeader) != string(n.ID) {
		return errWrongProcess
	}
	return nil
}

// dialCause returns the cause of a failed connection without the port numbers. These differ for each
// attempt, so the node would log every failure as a new reason.
func dialCause(err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Err
	}
	return err
}

// maxSlowAddressChecks limits the remembered timeouts. Beyond it, all are forgotten.
const maxSlowAddressChecks = 1000

// slowAddressChecks remembers the incarnations whose address check has timed out. A first timeout is
// common on a busy machine.
type slowAddressChecks struct {
	mu       sync.Mutex
	timedOut map[partition.Incarnation]bool
}

// noteFailure records a failed address check, and returns its reply code. An incarnation's first timeout yields Retry,
// so that the node soon tries again. Any other failure yields Wait, which is reported to the operator.
func (s *slowAddressChecks) noteFailure(incarnation partition.Incarnation, err error) protocol.Code {
	s.mu.Lock()
	defer s.mu.Unlock()

	isTimeout := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
	if !isTimeout || s.timedOut[incarnation] {
		return protocol.Wait
	}

	if len(s.timedOut) >= maxSlowAddressChecks {
		clear(s.timedOut)
	}
	if s.timedOut == nil {
		s.timedOut = map[partition.Incarnation]bool{}
	}
	s.timedOut[incarnation] = true
	return protocol.Retry
}
