package devcluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net"
	"os"
	"path/filepath"
	"strconv"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/transport"
)

// coordinatorCount is the number of coordinators in a development cluster.
const coordinatorCount = 3

// anyPort lets the operating system pick a free port.
const anyPort = 0

// Layout lists the addresses of a cluster's servers. It is stored with their data, because the
// coordinators must keep their addresses.
type Layout struct {
	Coordinators []Addresses `json:"coordinators"`
	Nodes        []Addresses `json:"nodes"`

	// Host is set by MoveTo. It is not stored, so that a later start does not expose the cluster by accident.
	Host Host `json:"-"`
}

// MoveTo moves the ports for clients to another host.
func (l *Layout) MoveTo(h Host) {
	l.Host = h
	for _, servers := range [][]Addresses{l.Coordinators, l.Nodes} {
		for i := range servers {
			servers[i].HTTP = h.advertisedAddr(portOf(servers[i].HTTP))
		}
	}
}

// Addresses holds the name of one server and its addresses, each as HOST:PORT.
type Addresses struct {
	Name string `json:"name"`
	HTTP string `json:"http_addr"`
	Peer string `json:"peer_addr"`
}

// initialCluster returns the coordinators' peer addresses by name.
func (l *Layout) initialCluster() map[string]string {
	out := map[string]string{}
	for _, a := range l.Coordinators {
		out[a.Name] = a.Peer
	}
	return out
}

func (l *Layout) coordinatorAddrs() (out []string) {
	for _, a := range l.Coordinators {
		out = append(out, a.Peer)
	}
	return out
}

// LoadLayout returns the layout stored in a directory. If there is none, it creates the directory and stores a new
// layout for the given number of nodes, using free loopback ports starting at firstPort.
func LoadLayout(dir string, nodes, firstPort int) (*Layout, error) {
	path := filepath.Join(dir, string(datadir.Dev))
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return createLayout(path, nodes, firstPort)
	}
	if err != nil {
		return nil, err
	}

	l := &Layout{}
	if err := json.Unmarshal(text, l); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return l, nil
}

// createLayout chooses a new layout and stores it in the file at path.
func createLayout(path string, nodes, firstPort int) (*Layout, error) {
	l, err := newLayout(nodes, firstPort)
	if err != nil {
		return nil, err
	}
	text, err := json.MarshalIndent(l, "", "  ")
	if err != nil {
		return nil, err
	}

	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	if err := os.WriteFile(path, append(text, '\n'), 0o600); err != nil {
		return nil, err
	}
	return l, nil
}

// newLayout gives each server two free loopback ports, searching upward from port.
func newLayout(nodes, port int) (*Layout, error) {
	// The nodes come first, so that n1 listens on the port that clients use by default.
	nodeAddrs, port, err := assignAddresses("n", nodes, port)
	if err != nil {
		return nil, err
	}
	coordinatorAddrs, _, err := assignAddresses("c", coordinatorCount, port)
	if err != nil {
		return nil, err
	}
	return &Layout{Coordinators: coordinatorAddrs, Nodes: nodeAddrs}, nil
}

// assignAddresses returns count servers, named prefix1, prefix2 and so on, with free ports at or above port. It also
// returns the port to try next.
func assignAddresses(prefix string, count, port int) (servers []Addresses, next int, err error) {
	for i := range count {
		a := Addresses{Name: prefix + strconv.Itoa(i+1)}
		if a.HTTP, port, err = freeAddress(port); err != nil {
			return nil, 0, err
		}
		if a.Peer, port, err = freeAddress(port); err != nil {
			return nil, 0, err
		}
		servers = append(servers, a)
	}
	return servers, port, nil
}

// freeAddress returns the loopback address of the first free port at or above port, and the port to try next.
func freeAddress(port int) (address string, next int, err error) {
	var loopback Host
	l, port, err := listenFrom(loopback, port)
	if err != nil {
		return "", port, err
	}
	_ = l.Close() // the listener only showed that the port is free
	return loopback.listenAddr(port), port + 1, nil
}

// listenFrom listens on the host's first free port at or above first.
func listenFrom(h Host, first int) (l net.Listener, port int, err error) {
	err = errors.New("no port left") // this is the result if first exceeds the highest port
	for port = first; port <= math.MaxUint16; port++ {
		if l, err = transport.ListenTCP(h.listenAddr(port)); err == nil {
			return l, port, nil
		}
	}
	return nil, port, fmt.Errorf("no free port for a server: %w", err)
}
