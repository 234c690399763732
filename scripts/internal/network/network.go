// Package network runs processes on links that can be cut, in one direction or in both, and
// delayed. Each process has a network namespace of its own, and this process is the switch
// between them. The package needs root, iproute2 and /dev/net/tun. It adds one TUN device to
// the machine's own network, until Close. scripts/chaos, scripts/bench/overload and package machine use it.
package network

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/procfs"
)

// prefix begins the name of every namespace that this package creates.
const prefix = "holdfast-chaos-"

// Network is a switch with a port for each process, and one for this process. Its methods
// may be called from any goroutine.
type Network struct {
	forwarding sync.WaitGroup

	mu    sync.Mutex
	ports []*port
	links map[direction]*link
}

// direction is a link from one process to another. The name of this process is "".
type direction struct{ from, to string }

// port is the TUN device of a process. This process has one too, with the name and the
// namespace "".
type port struct {
	name      string // the name of the process
	namespace string
	addr      netip.Addr
	tun       *os.File
	isMirror  bool // the port shares the device of this process: see Mirror
}

// New returns a network with a port for this process. It also removes the namespaces that
// killed processes have left.
func New() (*Network, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("network namespaces need root")
	}
	if err := removeLeftovers(); err != nil {
		return nil, err
	}
	n := &Network{links: map[direction]*link{}}
	if _, err := n.add("", ""); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

// removeLeftovers removes the namespaces whose creator has exited.
func removeLeftovers() error {
	out, err := exec.Command("ip", "netns", "list").CombinedOutput()
	if err != nil {
		return fmt.Errorf("list network namespaces: %w: %s", err, out)
	}
	for line := range strings.Lines(string(out)) {
		name, _, _ := strings.Cut(strings.TrimSpace(line), " ")
		rest, ours := strings.CutPrefix(name, prefix)
		creator, _, _ := strings.Cut(rest, "-")
		pid, err := strconv.Atoi(creator)
		if !ours || err != nil {
			continue
		}
		if _, err := procfs.NewProc(pid); err != nil {
			if err := ip("netns", "del", name); err != nil {
				return err
			}
		}
	}
	return nil
}

// Host returns the address at which the processes in the network reach this one.
func (n *Network) Host() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.ports[0].addr.String()
}

// Place creates a namespace for a process. It returns the host at which others reach the
// process, and the command that runs a binary there.
func (n *Network) Place(name string) (host string, command []string, err error) {
	p, err := n.add(name, fmt.Sprintf("%s%d-%s", prefix, os.Getpid(), name))
	if err != nil {
		return "", nil, err
	}
	// ip netns exec would mount a new /sys, in which a node finds no memory limit.
	return p.addr.String(), []string{"nsenter", "--net=/var/run/netns/" + p.namespace}, nil
}

// Mirror returns a second address of Host, which is a round trip away. A server that listens on Host can thus have
// both local and distant clients in this process. The server sees the distant ones at the returned address.
// Connections through it use the given congestion control of TCP, such as "reno" or "bbr".
func (n *Network) Mirror(roundTrip time.Duration, congestionControl string) (host string, err error) {
	n.mu.Lock()
	addr := n.ports[len(n.ports)-1].addr.Next()
	host = addr.String()
	device := n.ports[0].tun
	n.ports = append(n.ports, &port{name: host, addr: addr, tun: device, isMirror: true})
	n.mu.Unlock()
	n.Delay("", host, roundTrip/2)

	// The route has the packets of Ethernet, and the device must queue whole windows of them.
	return host, errors.Join(
		ip("route", "add", host, "dev", device.Name(), "mtu", "1500", "congctl", congestionControl),
		ip("link", "set", device.Name(), "txqueuelen", strconv.Itoa(maxDelayedPackets)))
}

// add creates a port. An empty namespace means the one in which this process runs.
func (n *Network) add(name, namespace string) (*port, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	number := len(n.ports) + 1
	if number > 250 {
		return nil, errors.New("a network has at most 250 ports")
	}
	device := fmt.Sprintf("hf%d-%d", os.Getpid()%1_000_000, number)
	// 198.18.0.0/15 is reserved for tests of networks (RFC 2544).
	p := &port{name: name, namespace: namespace, addr: netip.AddrFrom4([4]byte{198, 18, byte(os.Getpid()), byte(number)})}
	var err error
	if p.tun, err = openTUN(device); err != nil {
		return nil, err
	}
	n.ports = append(n.ports, p)
	in := []string{}
	if namespace != "" {
		in = []string{"-n", namespace}
		if err := errors.Join(ip("netns", "add", namespace), ip("link", "set", device, "netns", namespace)); err != nil {
			return nil, err
		}
	}
	for _, step := range [][]string{
		{"addr", "add", p.addr.String() + "/24", "dev", device},
		{"link", "set", device, "mtu", "16384", "up"},
		{"link", "set", "lo", "up"},
	} {
		if err := ip(append(in, step...)...); err != nil {
			return nil, err
		}
	}
	n.forwarding.Go(func() { n.forward(p) })
	return p, nil
}

func ip(args ...string) error {
	if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("ip %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

// forward delivers the packets that a port sends, until the port is closed.
func (n *Network) forward(from *port) {
	queues := map[*link]chan delayedPacket{}
	defer func() {
		for _, queue := range queues {
			close(queue)
		}
	}()
	packet := make([]byte, 64<<10)
	for {
		size, err := from.tun.Read(packet)
		if err != nil {
			return
		}
		if size < 20 || packet[0]>>4 != 4 {
			continue // the packet is not IPv4
		}
		to := n.portAt(netip.AddrFrom4([4]byte(packet[16:20])))
		if to == nil {
			continue
		}
		if to.isMirror { // swapping the addresses changes no checksum
			copy(packet[16:20], packet[12:16])
			copy(packet[12:16], to.addr.AsSlice())
		}
		l := n.link(from.name, to.name)
		delay := time.Duration(l.delay.Load())
		switch {
		case l.isCut.Load():
		case delay > 0:
			if queues[l] == nil {
				queue := make(chan delayedPacket, maxDelayedPackets)
				queues[l] = queue
				n.forwarding.Go(func() { l.deliver(queue, to) })
			}
			select {
			case queues[l] <- delayedPacket{time.Now().Add(delay), slices.Clone(packet[:size])}:
			default:
			}
		default:
			_, _ = to.tun.Write(packet[:size]) // IP may lose packets
		}
	}
}

// portAt returns the port with an address, or nil.
func (n *Network) portAt(addr netip.Addr) *port {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.ports {
		if p.addr == addr {
			return p
		}
	}
	return nil
}

func (n *Network) link(from, to string) *link {
	n.mu.Lock()
	defer n.mu.Unlock()
	d := direction{from, to}
	if n.links[d] == nil {
		n.links[d] = new(link)
	}
	return n.links[d]
}

// Cut stops everything that one process sends to another.
func (n *Network) Cut(from, to string) { n.link(from, to).isCut.Store(true) }

// Delay makes everything that one process sends to another take longer.
func (n *Network) Delay(from, to string, by time.Duration) { n.link(from, to).delay.Store(int64(by)) }

// HealAll repairs all links.
func (n *Network) HealAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range n.links {
		l.isCut.Store(false)
		l.delay.Store(0)
	}
}

// Close removes the network. The processes in it must have exited.
func (n *Network) Close() error {
	n.mu.Lock()
	ports := n.ports
	n.mu.Unlock()
	var errs []error
	for _, p := range ports {
		if !p.isMirror {
			errs = append(errs, p.tun.Close())
		}
		if p.namespace != "" {
			errs = append(errs, ip("netns", "del", p.namespace))
		}
	}
	n.forwarding.Wait()
	return errors.Join(errs...)
}
