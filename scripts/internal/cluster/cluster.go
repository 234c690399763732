// Package cluster runs a Holdfast cluster of real processes on this machine: it starts,
// kills and pauses them, and waits until replicas are in sync. The tools under scripts
// and the process tests use the package. It signals only processes that it started.
package cluster

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// Options describe a cluster.
type Options struct {
	Binary           string // the holdfast binary; default: what Binary returns
	Dir              string // the directory for logs and data
	Data             string // the directory for data; default: Dir
	Coordinators     int    // default: 3
	Nodes            int    // default: 3
	Partitions       int    // default: the binary's
	Replicas         int    // the replication factor; default: 3, or Nodes if there are fewer
	Zones            int    // nodes are in zones z1, z2, ... in turn; 0: in no zone
	CoordinatorFlags []string
	NodeFlags        []string
	Secure           bool // all members have certificates
	Redis            bool // all nodes have the two Redis ports
	// Domain, if set, makes members advertise their peer ports at host names such as n1.DOMAIN.
	Domain string
	// Server, if set, returns the command line of a node that is an application of its own on the cluster
	// library. coordinators are the peer addresses.
	Server func(m *Member, coordinators []string) []string
	// Place, if set, returns the host for a process, and the command that starts a
	// binary there.
	Place func(name string) (host string, command []string, err error)
	// Machine, if set, gives each node a machine with these limits. Close removes the machines with their data.
	// With round trips, the hosts of the machines replace those of Place.
	Machine *machine.Spec
	// Saved, if set, is a directory from Cluster.Save. Run starts the cluster on a copy of it.
	Saved string
}

// Member is a coordinator or a data node. Addresses are host:port.
type Member struct {
	*Process
	Node       bool // false: a coordinator
	HTTP, Peer string
	Zone       string
	Data       string           // the member's data directory
	Machine    *machine.Machine // nil for a coordinator, and without Options.Machine
	Certs      string           // the directory of the member's certificates; "" without Options.Secure
	// With Options.Redis, a node has these addresses for clients of Redis and of Redis Cluster.
	RedisAddr, RedisClusterAddr string
	// Client has the certificates for requests to the member, and ClientCerts is their directory.
	Client      *certs.Store
	ClientCerts string

	security []string     // the flags for certificates, or --insecure
	https    *http.Client // nil: requests use plain HTTP
	url      string       // set only by External
}

// External returns a node that someone else runs at a base URL. Its process never starts.
func External(name, url string) *Member {
	return &Member{Process: &Process{Name: name}, Node: true, url: url}
}

// IsExternal reports whether the member comes from External.
func (m *Member) IsExternal() bool { return m.url != "" }

// Cluster is a set of processes. Join and Remove must not run concurrently with other methods.
type Cluster struct {
	Options      Options
	Coordinators []*Member
	Nodes        []*Member
	created      int // number in the name of the newest node
	hasStarted   bool
	// Machines is nil without Options.Machine. The machines of removed nodes stay until Close.
	Machines *machine.Region

	// With Options.Secure: the CA, and the certificates of a client named admin.
	CA          *ca.CA
	Client      *certs.Store
	ClientCerts string // the directory of Client's certificates
}

// Binary returns the path of the binary under test: $HOLDFAST_BINARY, or bin/holdfast
// in the working directory or one above it.
func Binary() (string, error) {
	if path := os.Getenv("HOLDFAST_BINARY"); path != "" {
		return filepath.Abs(path)
	}
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for ; ; dir = filepath.Dir(dir) {
		path := filepath.Join(dir, "bin", "holdfast")
		if _, err := os.Stat(path); err == nil {
			return path, nil
		}
		if dir == filepath.Dir(dir) {
			return "", errors.New("bin/holdfast does not exist: run make build")
		}
	}
}

// New returns a cluster whose processes have not started.
func New(o Options) (_ *Cluster, err error) {
	if o.Binary == "" {
		if o.Binary, err = Binary(); err != nil {
			return nil, err
		}
	}
	o.Data = cmp.Or(o.Data, o.Dir)
	o.Coordinators = cmp.Or(o.Coordinators, 3)
	o.Nodes = cmp.Or(o.Nodes, 3)
	if err := os.MkdirAll(filepath.Join(o.Dir, "logs"), 0o755); err != nil {
		return nil, err
	}
	c := &Cluster{Options: o}
	defer func() {
		if err != nil {
			c.closeMachines()
		}
	}()
	if o.Machine != nil {
		if c.Machines, err = machine.NewRegion(*o.Machine); err != nil {
			return nil, err
		}
	}
	if o.Secure {
		if err := c.createCertificates(); err != nil {
			return nil, err
		}
	}
	for range o.Nodes {
		m, err := c.newNode()
		if err != nil {
			return nil, err
		}
		c.Nodes = append(c.Nodes, m)
	}
	for i := range o.Coordinators {
		m, err := c.newMember("c"+strconv.Itoa(i+1), false)
		if err != nil {
			return nil, err
		}
		c.Coordinators = append(c.Coordinators, m)
	}
	for _, m := range c.Members() { // all addresses are known now
		m.Args = append(m.Args, c.arguments(m)...)
	}
	return c, nil
}

func (c *Cluster) newNode() (*Member, error) {
	c.created++
	m, err := c.newMember("n"+strconv.Itoa(c.created), true)
	if err != nil {
		return nil, err
	}
	if c.Options.Zones > 0 {
		m.Zone = "z" + strconv.Itoa((c.created-1)%c.Options.Zones+1)
	}
	return m, nil
}

// newMember chooses the host, ports and paths of a process.
func (c *Cluster) newMember(name string, isNode bool) (*Member, error) {
	o := &c.Options
	m := &Member{
		Node:    isNode,
		Process: &Process{Name: name, Log: filepath.Join(o.Dir, "logs", name+".log")},
		Data:    filepath.Join(o.Data, name),
	}
	host, err := c.place(m)
	if err != nil {
		return nil, err
	}
	addresses := []*string{&m.HTTP, &m.Peer}
	if isNode && o.Redis {
		addresses = append(addresses, &m.RedisAddr, &m.RedisClusterAddr)
	}
	for _, address := range addresses {
		port, err := freePort()
		if err != nil {
			return nil, err
		}
		*address = net.JoinHostPort(host, strconv.Itoa(port))
	}
	return m, c.secure(m, host)
}

// arguments returns the member's command line.
func (c *Cluster) arguments(m *Member) []string {
	o := &c.Options
	var addresses, named []string
	for _, one := range c.Coordinators {
		addresses = append(addresses, c.AdvertisedPeer(one))
		named = append(named, one.Name+"="+c.AdvertisedPeer(one))
	}
	common := []string{"--id", m.Name, "--data-dir", m.Data, "--http-addr", m.HTTP, "--peer-addr", m.Peer}
	common = append(common, m.security...)
	if o.Domain != "" {
		common = append(common, "--advertise-peer-addr", c.AdvertisedPeer(m))
	}
	if m.Node && o.Server != nil {
		return o.Server(m, addresses)
	}
	if m.Node {
		common = append(common, "--coordinators", strings.Join(addresses, ","))
		if m.Zone != "" {
			common = append(common, "--zone", m.Zone)
		}
		if o.Redis {
			common = append(common, "--redis-addr", m.RedisAddr, "--redis-cluster-addr", m.RedisClusterAddr)
		}
		return slices.Concat([]string{o.Binary, "node"}, common, o.NodeFlags)
	}
	common = append(common, "--initial-cluster", strings.Join(named, ","),
		"--expect-nodes", strconv.Itoa(o.Nodes), "--replication-factor", strconv.Itoa(c.replicationFactor()))
	if o.Partitions > 0 {
		common = append(common, "--partitions", strconv.Itoa(o.Partitions))
	}
	return slices.Concat([]string{o.Binary, "coordinator"}, common, o.CoordinatorFlags)
}

// AdvertisedPeer returns the peer address at which the other members reach m.
func (c *Cluster) AdvertisedPeer(m *Member) string {
	if c.Options.Domain == "" {
		return m.Peer
	}
	_, port, _ := net.SplitHostPort(m.Peer)
	return net.JoinHostPort(m.Name+"."+c.Options.Domain, port)
}

func (c *Cluster) replicationFactor() int { return cmp.Or(c.Options.Replicas, min(3, c.Options.Nodes)) }

// Members returns the coordinators, then the nodes.
func (c *Cluster) Members() []*Member { return slices.Concat(c.Coordinators, c.Nodes) }

// Member returns the process of that name, or nil.
func (c *Cluster) Member(name string) *Member {
	for _, m := range c.Members() {
		if m.Name == name {
			return m
		}
	}
	return nil
}

// Processes returns the processes of all members.
func (c *Cluster) Processes() []*Process {
	var out []*Process
	for _, m := range c.Members() {
		out = append(out, m.Process)
	}
	return out
}

// HTTPAddresses returns the nodes' addresses for clients.
func (c *Cluster) HTTPAddresses() []string {
	var out []string
	for _, m := range c.Nodes {
		out = append(out, m.HTTP)
	}
	return out
}

// Bootstrap permits the first coordinator to create a cluster.
func (c *Cluster) Bootstrap() error {
	out, err := exec.Command(c.Options.Binary, "coordinators", "bootstrap", "--data-dir", c.Coordinators[0].Data).CombinedOutput()
	if err != nil {
		return fmt.Errorf("holdfast coordinators bootstrap: %w: %s", err, out)
	}
	return nil
}

// Start starts every process that is not running. The first call bootstraps a single coordinator without data.
func (c *Cluster) Start() error {
	if !c.hasStarted && len(c.Coordinators) == 1 {
		if files, _ := os.ReadDir(c.Coordinators[0].Data); len(files) == 0 {
			if err := c.Bootstrap(); err != nil {
				return err
			}
		}
	}
	c.hasStarted = true
	for _, m := range c.Members() {
		if m.Running() {
			continue
		}
		if err := m.Start(); err != nil {
			return err
		}
	}
	return nil
}

// NewNode returns another node, which has not started and is not among Nodes.
func (c *Cluster) NewNode() (*Member, error) {
	m, err := c.newNode()
	if err == nil {
		m.Args = append(m.Args, c.arguments(m)...)
	}
	return m, err
}

// Join starts another node.
func (c *Cluster) Join() (*Member, error) {
	m, err := c.NewNode()
	if err != nil {
		return nil, err
	}
	c.Nodes = append(c.Nodes, m)
	err = m.Start()
	return m, err
}

// JoinCoordinator starts another coordinator, which --initial-cluster does not name. It waits to be added.
func (c *Cluster) JoinCoordinator(name string) (*Member, error) {
	m, err := c.newMember(name, false)
	if err != nil {
		return nil, err
	}
	m.Args = append(m.Args, c.arguments(m)...)
	c.Coordinators = append(c.Coordinators, m)
	err = m.Start()
	return m, err
}

// Readdress gives a coordinator another peer port for its next start. Its other flags stay.
func (c *Cluster) Readdress(m *Member) error {
	port, err := freePort()
	host, _, _ := net.SplitHostPort(m.Peer)
	m.Peer = net.JoinHostPort(host, strconv.Itoa(port))
	m.Args[slices.Index(m.Args, "--peer-addr")+1] = m.Peer
	return err
}

// Remove takes a node or a coordinator off the list. Its process must have exited.
func (c *Cluster) Remove(m *Member) {
	c.Nodes = slices.DeleteFunc(slices.Clone(c.Nodes), func(o *Member) bool { return o == m })
	c.Coordinators = slices.DeleteFunc(slices.Clone(c.Coordinators), func(o *Member) bool { return o == m })
}

// Kill sends SIGKILL to all processes. wait returns when they have exited. A process
// that waits for a disk exits only after the disk has responded.
func (c *Cluster) Kill() (wait func()) {
	var exiting []<-chan struct{}
	for _, m := range c.Members() {
		if exited, err := m.signal(syscall.SIGKILL); err == nil {
			exiting = append(exiting, exited)
		}
	}
	return func() {
		for _, exited := range exiting {
			<-exited
		}
	}
}

// Close stops all processes at the same time, and removes their machines.
func (c *Cluster) Close() {
	var exiting sync.WaitGroup
	for _, m := range c.Members() {
		exiting.Go(func() { m.Stop(10 * time.Second) })
	}
	exiting.Wait()
	c.closeMachines()
	if c.Client != nil {
		c.Client.Close()
	}
}

// HashData returns a hash of the names and contents of all files in the member's data directory.
func (m *Member) HashData() (string, error) {
	h := sha256.New()
	err := filepath.WalkDir(m.Data, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		fmt.Fprintf(h, "%s %x\n", path, sha256.Sum256(content))
		return err
	})
	return string(h.Sum(nil)), err
}

// Wipe removes the member's data directory. The process must have exited.
func (m *Member) Wipe() error {
	if m.Running() {
		return fmt.Errorf("wipe %s: it is running", m.Name)
	}
	return os.RemoveAll(m.Data)
}

// Run starts a cluster, waits until it is fully replicated, calls use, and stops all
// processes. Each run has a new directory in o.Dir. Without o.Dir, the directory is temporary.
func Run(ctx context.Context, o Options, use func(c *Cluster) error) (err error) {
	parent := cmp.Or(o.Dir, os.TempDir())
	isTemporary := o.Dir == ""
	if err := os.MkdirAll(parent, 0o755); err != nil {
		return err
	}
	if o.Dir, err = os.MkdirTemp(parent, "holdfast-cluster-"); err != nil {
		return err
	}
	if isTemporary {
		defer func() { err = errors.Join(err, os.RemoveAll(o.Dir)) }()
	}
	c, err := New(o)
	if err != nil {
		return err
	}
	defer c.Close()
	if o.Saved != "" {
		err = c.WithoutLimits(func() error { return c.StartFrom(ctx, o.Saved) })
	} else {
		err = c.Start()
	}
	if err != nil {
		return err
	}
	if o.Server == nil { // other applications need not have /readyz
		if err := c.WaitReady(ctx); err != nil {
			return err
		}
	}
	if err := c.Wait(ctx, "all replicas are in sync", c.FullyReplicated); err != nil {
		return err
	}
	return use(c)
}
