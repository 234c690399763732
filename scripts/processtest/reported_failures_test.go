package processtest

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Each of ten failures shows as a finding with advice, as an event, and as an alert in a real Prometheus. It ends
// when the operator follows the advice. With -v, the log has all sentences that the operator reads.
func TestFailuresAreReported(t *testing.T) {
	nightlyOnly(t)
	plainOnly(t)
	for _, failure := range []struct {
		name string
		test func(*testing.T)
	}{ // the longest come first
		{"slow disk", testSlowDisk},
		{"too many connections", testTooManyConnections},
		{"hot key", testHotKey},
		{"stuck move", testStuckMove},
		{"corrupt replica", testCorruptReplica},
		{"certificate about to expire", testCertificateExpires},
		{"disk full", testDiskFull},
		{"node gone", testNodeGone},
		{"no majority", testNoMajority},
		{"wrong settings", testWrongSettings},
	} {
		t.Run(failure.name, func(t *testing.T) {
			t.Parallel()
			failure.test(t)
		})
	}
}

// repeatRequests lets four clients of a node call request, with a pause between their calls. They stop with the
// test, or when stop is called. Requests may fail.
func repeatRequests(t *testing.T, node *cluster.Member, pause time.Duration, request func(ctx context.Context, user *client.Client, n int)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	for first := range 4 {
		user := newClient(t, client.Config{}, node)
		running.Go(func() {
			for n := first; ctx.Err() == nil; n += 4 {
				request(ctx, user, n)
				wait.Sleep(ctx, pause)
			}
		})
	}
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
}

func putAnyKey(ctx context.Context, user *client.Client, n int) {
	_, _ = user.Put(ctx, fmt.Sprintf("key-%d", n%101), []byte("value"))
}

func testDiskFull(t *testing.T) {
	c, disks := startOnDisks(t, cluster.Options{Partitions: 8, NodeFlags: []string{"--disk-reserve", "64MiB"}})
	i := expectIncident(t, c, "disk-full", "HoldfastDiskFull")
	n3 := c.Nodes[2]
	user := newClient(t, client.Config{Timeout: 900 * time.Millisecond}, c.Nodes[0])
	disk := disks.Faults(n3.Name)
	disk.Resize(disk.Used() + 32<<20)
	i.waitForReports(n3)
	i.waitForEvent()

	i.runAdvice("holdfast quarantine empty")
	i.runAdvice("holdfast compact")
	disk.Resize(powerfs.Unlimited) // the commands regain nothing here, so the operator frees disk space
	i.waitForEnd()
	waitForWritableDisks(t, user)
}

func testSlowDisk(t *testing.T) {
	c, disks := startOnDisks(t, cluster.Options{Nodes: 4, Partitions: 8, NodeFlags: []string{"--slow-replica-after", "3s"}})
	repeatRequests(t, c.Nodes[0], 100*time.Millisecond, putAnyKey)
	i := expectIncident(t, c, "slow-node", "HoldfastNodeSlow")
	n4 := c.Nodes[3]
	disks.Faults(n4.Name).Delay(powerfs.Sync, 500*time.Millisecond)
	defer disks.Faults(n4.Name).Delay(powerfs.Sync, 0)
	i.waitForReports(n4)
	i.waitForEvent()

	i.runAdvice("holdfast drain")
	i.waitForEnd()
}

func testNodeGone(t *testing.T) {
	c := start(t, cluster.Options{Partitions: 8})
	repeatRequests(t, c.Nodes[0], 100*time.Millisecond, putAnyKey)
	i := expectIncident(t, c, "node-down", "HoldfastNodeDown", "HoldfastProcessDown", "HoldfastPartitionsUnderReplicated")
	n3 := c.Nodes[2]
	must(t, n3.Kill())
	i.waitForReports(n3)
	i.waitForEvent()

	must(t, n3.Start())
	i.waitForEnd()
}

func testNoMajority(t *testing.T) {
	c := start(t, cluster.Options{Partitions: 8})
	i := expectIncident(t, c, "no-leader", "HoldfastNoLeader")
	killAll(t, c.Coordinators[1:]...)
	i.waitForReports()

	must(t, c.Start())
	i.waitForEvent() // only a leader can record it
	i.waitForEnd()
}

// A node joins. Then a firewall cuts the other nodes off from it, while its heartbeats still arrive.
func testStuckMove(t *testing.T) {
	c := start(t, cluster.Options{Partitions: 4})
	writeAndRead(t, c, "value")
	mustRun(t, c.Coordinators, "moves", "pause")
	n4, err := c.NewNode()
	must(t, err)
	firewall := startRelay(t, n4.Peer)
	n4.Args = append(n4.Args, "--advertise-peer-addr", firewall.address)
	c.Nodes = append(c.Nodes, n4)
	must(t, n4.Start())
	waitUntilReady(t, n4)
	i := expectIncident(t, c, "stuck-move", "HoldfastMoveStuck")
	firewall.close()
	mustRun(t, c.Coordinators, "moves", "resume")
	i.waitForReports(n4)
	i.waitForEvent()

	i.runAdvice("holdfast moves cancel")
	i.waitForStatus("the finding ends", func(s *status.Status) bool { return !slices.ContainsFunc(s.Findings, i.matches) })
	i.waitForEndOfAlerts()
}

// This Prometheus uses TLS and a token.
func testCertificateExpires(t *testing.T) {
	c := start(t, cluster.Options{Partitions: 8, Secure: true})
	i := expectIncident(t, c, "certificate-expiring", "HoldfastCertificateExpiresSoon", "HoldfastCertificateExpiresNow")
	n2 := c.Nodes[1]
	ageCertificate(t, c, n2)
	must(t, n2.Hangup())
	i.waitForReports(n2)
	i.waitForEvent()

	i.runAdvice("holdfast cert create-node") // the node finds the files by itself
	i.waitForEnd()
}

// ageCertificate replaces a node's certificate with one that is a year old and expires in three days. A new one for
// three days would not do, because warnings depend on the remaining share of the lifetime.
func ageCertificate(t *testing.T, c *cluster.Cluster, n *cluster.Member) {
	t.Helper()
	path := filepath.Join(n.Certs, certs.NodeFile)
	own, errOwn := tls.LoadX509KeyPair(path, filepath.Join(n.Certs, certs.NodeKeyFile))
	key, errKey := c.CA.KeyPEM()
	authority, err := tls.X509KeyPair(c.CA.CertificatePEM(), key)
	must(t, errOwn, errKey, err)

	aged := own.Leaf
	aged.SerialNumber = nil // CreateCertificate chooses a new one
	aged.NotBefore = time.Now().AddDate(-1, 0, 0)
	aged.NotAfter = time.Now().Add(72 * time.Hour)
	raw, err := x509.CreateCertificate(rand.Reader, aged, authority.Leaf, aged.PublicKey, authority.PrivateKey)
	must(t, err)
	must(t, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: raw}), 0o600))
}

func testHotKey(t *testing.T) {
	c := start(t, cluster.Options{Partitions: 8})
	n1 := c.Nodes[0]
	repeatRequests(t, n1, 100*time.Millisecond, putAnyKey)
	i := expectIncident(t, c, "hot-key", "HoldfastHotKey")
	stop := repeatRequests(t, n1, 2*time.Millisecond, func(ctx context.Context, user *client.Client, _ int) { _, _ = user.Get(ctx, "key-7") })
	i.waitForReports(n1)
	i.waitForEvent()

	waitUntil(t, findingTimeout, "the hot keys name the key", func() error {
		var hot struct{ Keys []struct{ Key string } }
		if err := n1.Get(t.Context(), "/v1/hot-keys", &hot); err != nil || len(hot.Keys) == 0 || hot.Keys[0].Key != "key-7" {
			return fmt.Errorf("got %+v, %v", hot, err)
		}
		return nil
	})
	stop() // the clients keep a copy
	i.waitForEnd()
}

// A node starts with the data directory of another cluster.
func testWrongSettings(t *testing.T) {
	other := start(t, cluster.Options{Coordinators: 1, Partitions: 8})
	killAll(t, other.Members()...)
	c := start(t, cluster.Options{Partitions: 8})
	i := expectIncident(t, c, "wrong-settings", "HoldfastSettingsDoNotMatch")
	n3 := c.Nodes[2]
	must(t, n3.Terminate(t.Context()))
	dataDir := &n3.Args[slices.Index(n3.Args, "--data-dir")+1]
	*dataDir = other.Nodes[2].Data
	must(t, n3.Start())
	i.waitForReports(n3)
	i.waitForEvent()

	n3.Stop(10 * time.Second)
	*dataDir = n3.Data
	must(t, n3.Start())
	i.waitForEnd()
}

func testCorruptReplica(t *testing.T) {
	c := start(t, cluster.Options{Partitions: 4, NodeFlags: []string{
		"--memtable-size", "64KiB", "--wal-retention", "64KiB", "--scrub-rate", "1GiB",
	}})
	user := newClient(t, client.Config{}, c.Nodes...)
	for _, key := range keys("key", 200) {
		_, err := user.Put(t.Context(), key, bytes.Repeat([]byte("value;"), 200))
		must(t, err)
	}
	i := expectIncident(t, c, "corrupt-replica", "HoldfastCorruptReplica")
	n2 := c.Nodes[1]
	file := corruptFile(t, n2)
	i.waitForReports(n2)
	i.waitForEvent()

	// The node repairs the replica by itself. A note stays for an hour, because the cause is still there.
	s := i.waitForStatus("only a note is left", func(s *status.Status) bool { return !s.IsDegraded() && slices.ContainsFunc(s.Findings, i.matches) })
	i.finding = s.Findings[slices.IndexFunc(s.Findings, i.matches)]
	if listed := i.runAdvice("holdfast quarantine"); !strings.Contains(listed, strings.TrimSuffix(filepath.Base(file), ".db")+".1.db") {
		t.Errorf("the quarantine does not list %s", file)
	}
	i.waitForEndOfAlerts()
}

func testTooManyConnections(t *testing.T) {
	c := newCluster(t, cluster.Options{Partitions: 8})
	n2 := c.Nodes[1]
	n2.Args = slices.Concat([]string{"sh", "-c", `ulimit -n 256; exec "$@"`, "sh"}, n2.Args)
	must(t, c.Start())
	waitForReplicas(t, c)
	i := expectIncident(t, c, "too-many-connections", "HoldfastTooManyConnections")

	// A client opens a connection for each request, and never closes one.
	var leaked []net.Conn
	closeLeaked := func() {
		for _, conn := range leaked {
			conn.Close()
		}
	}
	defer closeLeaked()
	for range 120 {
		leaked = append(leaked, dial(t, n2.HTTP))
		_, err := io.WriteString(leaked[len(leaked)-1], "GET /v1/kv/key HTTP/1.1\r\nHost: localhost\r\n\r\n")
		must(t, err)
	}

	if response, err := n2.Do(t.Context(), http.MethodGet, "/v1/kv/key", ""); err != nil || response.Status != http.StatusTooManyRequests {
		t.Fatalf("a new client got %+v, %v, want status 429", response, err)
	}
	i.waitForReports(n2)
	i.waitForEvent()

	closeLeaked()
	i.waitForEnd()
}
