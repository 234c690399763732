package devcluster

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/transport"
)

const loopbackHost = "127.0.0.1"

// Host is where the servers listen for clients. The zero value is loopback, which the peer ports always use.
type Host struct {
	name       string // an IP address or a host name
	isWildcard bool   // the name stands for all interfaces
}

// ParseHost accepts an IP address or a name of this machine, or a wildcard address such as 0.0.0.0.
func ParseHost(text string) (Host, error) {
	if strings.HasPrefix(text, "[") && strings.HasSuffix(text, "]") {
		text = text[1 : len(text)-1]
	}
	if net.ParseIP(text) == nil && strings.ContainsAny(text, ":/,[]") {
		return Host{}, errors.New("want one IP address or host name without a port or zone, such as 0.0.0.0")
	}

	const notLocal = "want an address or name of this machine, or 0.0.0.0 for all interfaces"
	h := Host{name: text}
	l, err := transport.ListenTCP(h.listenAddr(anyPort))
	if err != nil {
		return Host{}, fmt.Errorf("%s: %w", notLocal, err)
	}
	defer l.Close()

	ip := l.Addr().(*net.TCPAddr).IP
	if ip.IsMulticast() || ip.Equal(net.IPv4bcast) { // Linux binds these, although nobody can connect to them
		return Host{}, errors.New(notLocal)
	}
	h.isWildcard = ip.IsUnspecified()
	return h, nil
}

// String returns the host in a form that suits a sentence.
func (h Host) String() string {
	if h.isWildcard {
		return "all interfaces"
	}
	return h.advertised()
}

// IsExposed reports whether other machines may be able to connect.
func (h Host) IsExposed() bool { return !transport.IsLoopback(h.listenAddr(anyPort)) }

func (h Host) listenAddr(port int) string {
	return net.JoinHostPort(cmp.Or(h.name, loopbackHost), strconv.Itoa(port))
}

// advertised returns the host that the servers give to clients. For a wildcard, that is loopback, because a container's
// published ports appear there, whereas its own address is often unreachable from outside.
func (h Host) advertised() string {
	if h.isWildcard {
		return loopbackHost
	}
	return cmp.Or(h.name, loopbackHost)
}

func (h Host) advertisedAddr(port int) string {
	return net.JoinHostPort(h.advertised(), strconv.Itoa(port))
}

// allowedNames returns the additional names that HTTP clients may use. A container cannot know its service names.
func (h Host) allowedNames() []string {
	if h.IsExposed() {
		return []string{"*"}
	}
	return nil
}

// portOf returns the port of an address that this package has chosen, or anyPort if the address is empty.
func portOf(addr string) int {
	_, text, _ := net.SplitHostPort(addr)
	port, _ := strconv.Atoi(text)
	return port
}
