package processtest

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	processes "github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// secureClient returns a client that uses the certificates of a cluster.
func secureClient(t *testing.T, c *processes.Cluster) *client.Client {
	return newClient(t, client.Config{Certificates: c.Client, RoundRobin: true}, c.Nodes...)
}

// certificates returns how many certificates each file has that a member uses, and their serial
// numbers.
func certificates(t *testing.T, m *processes.Member) (caCount int, own string) {
	t.Helper()
	metrics, err := m.Metrics(t.Context())
	must(t, err)
	for _, one := range metrics["holdfast_certificate_expiry_seconds"].GetMetric() {
		labels := map[string]string{}
		for _, l := range one.GetLabel() {
			labels[l.GetName()] = l.GetValue()
		}
		if labels["file"] == certs.CAFile {
			caCount++
		} else {
			own = labels["serial"]
		}
	}
	return caCount, own
}

// The certificates of all processes and their CA are replaced while clients write and read. No
// request fails, and none needs a second attempt. The old CA is rejected afterwards.
func TestRotationUnderLoad(t *testing.T) {
	ways := []string{"SIGHUP"}
	if isNightly() {
		ways = append(ways, "files") // processes look for new files every 10 s
	}

	for _, way := range ways {
		t.Run(way, func(t *testing.T) {
			c := start(t, processes.Options{Partitions: 16, Secure: true})
			user := secureClient(t, c)

			loading, stop := context.WithCancel(t.Context())
			var load sync.WaitGroup
			for i := range 8 {
				load.Go(func() {
					for n := 0; loading.Err() == nil; n++ {
						key, value := fmt.Sprintf("key-%d", i), fmt.Sprint(n)
						w, err := user.Put(t.Context(), key, []byte(value))
						if err != nil || w.Info.Attempts != 1 {
							t.Errorf("put %d: got %+v, %v, want a success at the first attempt", n, w, err)
							return
						}

						v, err := user.Get(t.Context(), key)
						if err != nil || string(v.Data) != value {
							t.Errorf("get %d: got %+v, %v, want the value %s", n, v, err, value)
							return
						}
						if v.Info.Attempts != 1 {
							t.Errorf("get %d: got %d attempts, want 1", n, v.Info.Attempts)
							return
						}
					}
				})
			}
			defer load.Wait()
			defer stop()

			replaceCA(t, c, way == "SIGHUP")
			must(t, c.FullyReplicated(t.Context()))
		})
	}
}

// renewalLimit is the time within which connections with a replaced certificate close: see docs/operate/security.md.
const renewalLimit = 10 * time.Second

// replaceCA replaces the CA of a cluster and all certificates, in the documented order.
func replaceCA(t *testing.T, c *processes.Cluster, hangup bool) {
	t.Helper()
	began := time.Now()
	old := c.CA
	oldClient := t.TempDir()
	must(t, processes.WriteCertificate(old, oldClient, certs.Client, "admin"), processes.WriteCertificate(old, oldClient, certs.Node, "n1"))

	next, err := ca.Create(filepath.Join(t.TempDir(), certs.CAKeyFile), processes.ClusterName, time.Hour)
	must(t, err)
	before, err := os.ReadFile(filepath.Join(c.ClientCerts, certs.CAFile))
	must(t, err)
	fresh := t.TempDir()
	must(t, processes.WriteCertificate(next, fresh, certs.Client, "admin"))
	added, err := os.ReadFile(filepath.Join(fresh, certs.CAFile))
	must(t, err)

	apply := func(step string, change func(dir string, m *processes.Member) error, done func(m *processes.Member) error) {
		t.Helper()
		must(t, change(c.ClientCerts, nil))
		for _, m := range c.Members() {
			must(t, change(m.Certs, m))
			if hangup {
				must(t, m.Hangup())
			}
		}
		must(t, c.Client.Reload())
		for _, m := range c.Members() {
			waitUntil(t, 30*time.Second, m.Name+" has "+step, func() error { return done(m) })
		}
		t.Logf("%s: everywhere after %v", step, time.Since(began).Round(100*time.Millisecond))
	}

	writeCAs := func(text []byte) func(string, *processes.Member) error {
		return func(dir string, _ *processes.Member) error {
			return os.WriteFile(filepath.Join(dir, certs.CAFile), text, 0o600)
		}
	}
	hasCAs := func(want int) func(*processes.Member) error {
		return func(m *processes.Member) error {
			if n, _ := certificates(t, m); n != want {
				return fmt.Errorf("it has %d CAs, want %d", n, want)
			}
			return nil
		}
	}

	apply("both CAs", writeCAs(append(before, added...)), hasCAs(2))

	serials := map[*processes.Member]string{}
	for _, m := range c.Members() {
		_, serials[m] = certificates(t, m)
	}
	apply("new certificates", func(dir string, m *processes.Member) error {
		if m == nil {
			return processes.WriteCertificate(next, dir, certs.Client, "admin")
		}
		return processes.WriteCertificate(next, dir, m.Role(), m.Name)
	}, func(m *processes.Member) error {
		if _, own := certificates(t, m); own == serials[m] {
			return errors.New("it has the old certificate")
		}
		return nil
	})

	replaced := time.Now()
	waitForConnections := func() {
		t.Helper()
		waitUntil(t, renewalLimit, "no connection uses an old certificate", func() error {
			for _, m := range c.Members() {
				metrics, err := m.Metrics(t.Context())
				if err != nil {
					return err
				}
				if n := metrics.Sum("holdfast_certificate_connections", "serial", serials[m]); n > 0 {
					return fmt.Errorf("%v of %s do", n, m.Name)
				}
			}
			return nil
		})
		t.Logf("the last connection with an old certificate closed %v after all processes had new ones", time.Since(replaced).Round(100*time.Millisecond))
	}

	if !hangup {
		// With another certificate, the client closes its idle connections.
		must(t, processes.WriteCertificate(next, c.ClientCerts, certs.Client, "admin"), c.Client.Reload())
		waitForConnections()
	}
	apply("only the new CA", writeCAs(added), hasCAs(1))
	c.CA = next
	if hangup { // the old CA was removed while connections with its certificates were open
		waitForConnections()
	}

	must(t, os.WriteFile(filepath.Join(oldClient, certs.CAFile), append(before, added...), 0o600))
	outdated, err := certs.Open(certs.Config{Dir: oldClient, Role: certs.Client})
	must(t, err)
	defer outdated.Close()
	outdatedClient := newClient(t, client.Config{Certificates: outdated, FailFast: true, Timeout: 5 * time.Second}, c.Nodes[0])
	if _, err := outdatedClient.Get(t.Context(), "key-0"); err == nil || errors.Is(err, client.ErrNotFound) {
		t.Errorf("client of the old CA: got %v, want a rejection", err)
	}

	outdatedNode, err := certs.Open(certs.Config{Dir: oldClient, Cluster: processes.ClusterName, Role: certs.Node})
	must(t, err)
	defer outdatedNode.Close()
	if err := dialPeer(t, c.Nodes[1].Peer, outdatedNode, nil); err == nil {
		t.Error("a node of the old CA is accepted")
	}
}

// dialPeer connects to a peer port, and returns the error of the first attempt.
func dialPeer(t *testing.T, addr string, certificates *certs.Store, handshake []byte) error {
	t.Helper()
	result := make(chan error, 100)
	link := transport.TCP().Dial(addr, transport.Options{
		Certificates: certificates, Handshake: func() []byte { return handshake },
		Handler: upHandler{result: result}, OnDialError: func(err error) { result <- err },
	})
	defer link.Close()
	select {
	case err := <-result:
		return err
	case <-time.After(20 * time.Second):
		return errors.New("no response")
	}
}

// upHandler reports a connection that both sides have accepted.
type upHandler struct {
	transport.Handler
	result chan error
}

func (h upHandler) Up(transport.Conn)              { h.result <- nil }
func (h upHandler) Down(transport.Conn, error)     {}
func (h upHandler) Message(transport.Conn, []byte) {}

// A certificate permits only what its owner may do. Without one, nothing is possible.
func TestEachRoleHasItsOwnCertificate(t *testing.T) {
	t.Parallel()
	c := start(t, processes.Options{Partitions: 16, Secure: true})

	open := func(a *ca.CA, i certs.Identity) *certs.Store {
		dir := t.TempDir()
		_, err := a.Write(dir, i, nil, time.Hour, false)
		must(t, err)
		s, err := certs.Open(certs.Config{Dir: dir, Cluster: i.Cluster, Role: i.Role, Name: i.Name})
		must(t, err)
		t.Cleanup(s.Close)
		return s
	}
	own := func(role certs.Role, name string) *certs.Store {
		return open(c.CA, certs.Identity{Cluster: processes.ClusterName, Role: role, Name: name})
	}

	foreign, err := ca.New(processes.ClusterName, time.Hour)
	must(t, err)
	others := map[string]*certs.Store{
		"no certificate": nil, "a client": own(certs.Client, "n1"), "a follower": own(certs.Follower, "n1"), "another node": own(certs.Node, "n2"),
		"another cluster": open(c.CA, certs.Identity{Cluster: "other", Role: certs.Node, Name: "n1"}),
		"another CA":      open(foreign, certs.Identity{Cluster: processes.ClusterName, Role: certs.Node, Name: "n1"}),
	}

	n1 := own(certs.Node, "n1")
	toNode := nodeHandshake(t, c, "n1", "n2")
	toCoordinator := handshakeToCoordinator("n1")()
	must(t, dialPeer(t, c.Nodes[1].Peer, n1, toNode), dialPeer(t, c.Coordinators[0].Peer, n1, toCoordinator)) // the handshakes are right

	for name, s := range others {
		if err := dialPeer(t, c.Nodes[1].Peer, s, toNode); err == nil {
			t.Errorf("%s passes for n1 at n2", name)
		}
		if err := dialPeer(t, c.Coordinators[0].Peer, s, toCoordinator); err == nil {
			t.Errorf("%s passes for n1 at a coordinator", name)
		}
	}
	checkExpired(t, c)

	// Raft talks to the members only.
	others["n1"] = n1
	others["a coordinator of no group"] = own(certs.Coordinator, "c9")
	others["a member"] = own(certs.Coordinator, "c2")
	for name, s := range others {
		if s == nil {
			continue // rejected above
		}
		conn, err := transport.TCP().DialStream(t.Context(), c.Coordinators[0].Peer, 'R', s, func(*certs.Peer) error { return nil })
		if err != nil {
			continue
		}
		must(t, conn.SetReadDeadline(time.Now().Add(time.Second)))
		_, err = conn.Read(make([]byte, 1))
		waits := errors.Is(err, os.ErrDeadlineExceeded) // the server waits for the group's token
		conn.Close()
		if waits != (name == "a member") {
			t.Errorf("raft connection of %s: got %v", name, err)
		}
	}

	// A follower gets the map, and nothing else.
	coordinators := []string{c.Coordinators[0].Peer}
	follower, err := cluster.Follow(t.Context(), cluster.FollowConfig{Coordinators: coordinators, Certificates: others["a follower"]})
	must(t, err)
	defer follower.Close(context.Background())
	if len(follower.Map().Nodes) != 3 {
		t.Errorf("the follower has %d nodes, want 3", len(follower.Map().Nodes))
	}

	if _, err := cluster.Follow(t.Context(), cluster.FollowConfig{Coordinators: coordinators, Certificates: others["a client"]}); err == nil {
		t.Error("a client follows the map")
	}

	revokeStolenKey(t, c, own(certs.Node, "n9"))
}

// checkExpired checks that all ports reject a certificate that has expired. certs.Open would reject it too,
// so the test uses it without a Store.
func checkExpired(t *testing.T, c *processes.Cluster) {
	t.Helper()
	certificate, key, err := c.CA.Issue(certs.Identity{Cluster: processes.ClusterName, Role: certs.Node, Name: "n1"}, nil, -time.Minute)
	must(t, err)
	pair, err := tls.X509KeyPair(certificate, key)
	must(t, err)
	for _, m := range []*processes.Member{c.Nodes[1], c.Coordinators[0]} {
		for _, addr := range []string{m.Peer, m.HTTP} {
			conn := tls.Client(dial(t, addr), &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{pair}})
			must(t, conn.SetDeadline(time.Now().Add(20*time.Second)))
			_, err := conn.Read(make([]byte, 1)) // in TLS 1.3, the rejection arrives after the client's handshake
			conn.Close()
			if err == nil || !strings.Contains(err.Error(), "bad certificate") {
				t.Errorf("expired certificate at %s of %s: got %v, want a rejection", addr, m.Name, err)
			}
		}
	}
}

// revokeStolenKey uses the key of a node to freeze the map, and to hold up changes of users and tokens. The
// certificate can be revoked nevertheless.
func revokeStolenKey(t *testing.T, c *processes.Cluster, stolen *certs.Store) {
	t.Helper()
	links := make([]transport.Link, len(c.Coordinators))
	for i, m := range c.Coordinators {
		links[i] = transport.TCP().Dial(m.Peer, transport.Options{Certificates: stolen, Handshake: handshakeToCoordinator("n9")})
		defer links[i].Close()
		waitUntil(t, 10*time.Second, "the stolen key opens a connection", links[i].Err)
	}

	// Only a leader acts on a heartbeat, and there may be none at the moment. So the thief repeats it, as a node does.
	policy := protocol.RBACPolicyVersion{Version: 1 << 60}
	heartbeat := protocol.Heartbeat{Report: protocol.Report{MapVersion: 1 << 40, MapHistory: 5}}
	waitUntil(t, 10*time.Second, "the map is frozen", func() error {
		for _, link := range links {
			if err := errors.Join(link.Send(protocol.Encode(policy)), link.Send(protocol.Encode(heartbeat))); err != nil {
				return err
			}
		}

		var m struct{ Frozen bool }
		if err := c.Coordinators[0].Get(t.Context(), "/v1/recover-map", &m); err != nil || m.Frozen {
			return err
		}
		return errors.New("it is not")
	})

	if code, out := holdfast(t, c.Nodes, "cert", "revoke", "node/n9", "--certs-dir", c.ClientCerts); code != 0 {
		t.Errorf("the stolen key cannot be revoked: exit code %d: %s", code, out)
	}
	waitUntil(t, 10*time.Second, "its connections have closed", func() error {
		for i, link := range links {
			if link.Connected() {
				return fmt.Errorf("that to %s is open", c.Coordinators[i].Name)
			}
		}
		return nil
	})
}

// nodeHandshake returns the handshake with which a node connects to another one: see
// dataplane/internal/replication/peer/DESIGN.md.
func nodeHandshake(t *testing.T, c *processes.Cluster, from, to partition.NodeID) []byte {
	t.Helper()
	var about mapjson.Cluster
	var nodes mapjson.Nodes
	must(t, c.Get(t.Context(), "/v1/cluster", &about), c.Get(t.Context(), "/v1/nodes", &nodes))
	byID := map[partition.NodeID]mapjson.Node{}
	for _, n := range nodes.Nodes {
		byID[n.ID] = n
	}

	const executorGroups = 8
	appendString := func(b []byte, s string) []byte { return append(binary.AppendUvarint(b, uint64(len(s))), s...) }
	b := appendString([]byte{byte(partition.FirstClusterVersion), byte(about.ClusterVersion), byte(about.ClusterVersion)}, about.ClusterVersion.Mark().Release)
	b = appendString(append(b, executorGroups, 1), about.ID)
	b = appendString(b, string(from))
	for _, v := range []uint64{uint64(byID[from].Store), byID[from].IncarnationNumber, uint64(byID[from].IncarnationID)} {
		b = binary.LittleEndian.AppendUint64(b, v)
	}
	b = appendString(b, "") // only a newer incarnation needs its address
	b = appendString(b, string(to))
	return binary.LittleEndian.AppendUint64(b, uint64(byID[to].Store))
}

// Commands and servers say which flag is missing where only one side has certificates. Bad
// certificates do not replace good ones, but prevent a start.
func TestMissingAndBadCertificates(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	c := start(t, processes.Options{Partitions: 16, Secure: true})
	waitForExitCode(t, c.Nodes, 0, nil, "status", "--certs-dir", c.ClientCerts)

	for _, args := range [][]string{
		{"put", "a", "b"},
		{"get", "a"},
		{"moves", "throttle", "64MiB"},
		{"quarantine", "--all"},
		{"wait-ready"},
		{"coordinators"},
	} {
		if code, out := holdfast(t, c.Nodes, append(args, "--certs-dir", c.ClientCerts)...); code != 0 {
			t.Errorf("holdfast %q: got exit code %d: %s", args, code, out)
		}
	}

	if code, out := holdfast(t, c.Nodes, "get", "a"); code == 0 || !strings.Contains(out, "--certs-dir") {
		t.Errorf("holdfast without certificates: got exit code %d: %s, want that it names --certs-dir", code, out)
	}

	withoutCertificates, err := c.NewNode()
	must(t, err)
	args := withoutCertificates.Args[:0:0]
	for i := 0; i < len(withoutCertificates.Args); i++ {
		if a := withoutCertificates.Args[i]; a == "--certs-dir" || a == "--cluster-name" {
			i++
			continue
		}
		args = append(args, withoutCertificates.Args[i])
	}
	withoutCertificates.Args = args
	must(t, withoutCertificates.Start())
	waitForExit(t, withoutCertificates, 7, "start both processes with --certs-dir")

	n1 := c.Nodes[0]
	must(t, processes.WriteCertificate(c.CA, n1.Certs, certs.Node, "n2"), n1.Hangup())
	waitUntil(t, 10*time.Second, "n1 reports the wrong certificate", func() error {
		metrics, err := n1.Metrics(t.Context())
		if err == nil && metrics.Sum("holdfast_certificate_reload_failed") != 1 {
			err = errors.New("the metric is 0")
		}
		return err
	})
	if log := n1.LogTail(20); !strings.Contains(log, "node/n2, want") {
		t.Errorf("the log of n1 does not say what is wrong:\n%s", log)
	}
	if _, err := secureClient(t, c).Put(t.Context(), "a", nil); err != nil {
		t.Error(err)
	}

	must(t, n1.Terminate(t.Context()), n1.Start())
	waitForExit(t, n1, 2, "node/n2, want")
	must(t, processes.WriteCertificate(c.CA, n1.Certs, certs.Node, "n1"), n1.Start())
	waitForReplicas(t, c)
}

// A server with --insecure says so at each start, whatever its log level is. holdfast status says it too, also if it
// asks another server.
func TestInsecureServerIsNamed(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	c := newCluster(t, processes.Options{Coordinators: 1, Nodes: 1, Partitions: 16})
	n := c.Nodes[0]
	_, port, err := net.SplitHostPort(n.HTTP)
	must(t, err)
	// Only --insecure allows this address: it is not known to be local.
	n.Args = append(n.Args, "--insecure", "--log-level", "error", "--advertise-http-addr", net.JoinHostPort("localhost.", port))

	must(t, c.Start())
	waitForReplicas(t, c)
	if log := n.LogTail(10); !strings.Contains(log, "this server uses no TLS and no authorization") {
		t.Errorf("got the log %q, want a warning", log)
	}
	if _, out := holdfast(t, c.Coordinators, "status"); !strings.Contains(out, "n1 was started with `--insecure`") {
		t.Errorf("status at a coordinator: got %s, want that n1 is insecure", out)
	}
}

// go tool pprof reads the profiles as docs/reference/http-api.md shows. It fetches them itself only without certificates.
func TestProfilesAreReadable(t *testing.T) {
	t.Parallel()
	for name, secure := range map[string]bool{"plain": false, "certificates": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := start(t, processes.Options{Coordinators: 1, Nodes: 1, Partitions: 16, Secure: secure})
			for _, m := range c.Members() {
				for _, profile := range []string{"heap", "profile?seconds=1"} {
					source := m.URL() + "/v1/debug/pprof/" + profile
					if c.Client != nil {
						response, err := m.Do(t.Context(), "GET", "/v1/debug/pprof/"+profile, "")
						must(t, err)
						source = filepath.Join(t.TempDir(), "profile")
						must(t, os.WriteFile(source, []byte(response.Body), 0o600))
					}
					command := exec.CommandContext(t.Context(), "go", "tool", "pprof", "-top", source)
					command.Env = append(os.Environ(), "PPROF_TMPDIR="+t.TempDir())
					if out, err := command.CombinedOutput(); err != nil || !strings.Contains(string(out), "flat%") {
						t.Errorf("%s of %s: got %v and %s", profile, m.Name, err, out)
					}
				}
			}
		})
	}
}

// handshakeToCoordinator returns the encoder of a node's handshake.
func handshakeToCoordinator(node string) func() []byte {
	return protocol.Handshake{Role: protocol.RoleNode, Name: node, ClusterVersions: partition.OwnClusterVersions(partition.FirstClusterVersion)}.Encode
}
