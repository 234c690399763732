package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// silenceDNSServer kills the leading coordinator and pauses a node while no name resolves. The others must
// elect a leader and continue without the node. Then the node must connect again, and catch up.
func (n *nemesis) silenceDNSServer(ctx context.Context, kind string) error {
	leader, err := n.awaitLeader(ctx)
	if err != nil {
		return err
	}
	// The followers may have connections from the first election. After a restart, a follower must dial for a vote.
	for _, m := range n.cluster.Coordinators {
		if m == leader {
			continue
		}
		if err := errors.Join(m.Kill(), m.Start(), n.awaitFollowers(ctx)); err != nil {
			return err
		}
	}
	node := n.anyNode()
	defer n.record(kind, "the DNS server is silent; kill -9 "+leader.Name+", the leader; SIGSTOP "+node.Name)()
	n.names.isSilent.Store(true)
	if err := errors.Join(leader.Kill(), node.Pause()); err != nil {
		return err
	}
	wait.Sleep(ctx, 11*time.Second) // after such a pause, the node has no connection left
	if _, err := n.awaitLeader(ctx); err != nil {
		return violation("without a DNS server: %v", err)
	}
	if err := errors.Join(n.awaitInSync(ctx, node.Name, false), node.Resume()); err != nil {
		return violation("without a DNS server: %v", err)
	}
	if err := errors.Join(n.awaitInSync(ctx, node.Name, true), n.waitForRecovery()); err != nil {
		return violation("without a DNS server: %v", err)
	}
	if n.names.ignored.Load() == 0 {
		return errors.New("no process has asked the silent DNS server, so the run proves nothing")
	}
	n.names.isSilent.Store(false)
	return leader.Start() // a new process remembers no address
}

// awaitInSync waits until a node has a replica in sync, or until it has none.
func (n *nemesis) awaitInSync(ctx context.Context, node string, want bool) error {
	return await(ctx, n.cluster, "the in-sync sets change", func(ctx context.Context) error {
		counts, err := n.cluster.ReplicasPerNode(ctx)
		if got := counts[partition.NodeID(node)]; err == nil && got > 0 != want {
			err = fmt.Errorf("%s has %d replicas in sync", node, got)
		}
		return err
	})
}

// dnsServer resolves every name to 127.0.0.1, unless isSilent is set.
type dnsServer struct {
	conn     net.PacketConn
	config   string // the path of a resolv.conf that names this server
	serving  sync.WaitGroup
	isSilent atomic.Bool
	ignored  atomic.Int64 // number of queries without a response
}

// startDNSServer starts a server, and writes its resolv.conf into dir. That file cannot name a port, so each
// run has a loopback address of its own.
func startDNSServer(dir string) (s *dnsServer, err error) {
	host := net.IPv4(127, 53, byte(os.Getpid()>>8), byte(os.Getpid())).String()
	s = &dnsServer{config: filepath.Join(dir, "resolv.conf")}
	if err := os.WriteFile(s.config, []byte("nameserver "+host+"\n"), 0o600); err != nil {
		return nil, err
	}
	if s.conn, err = net.ListenPacket("udp", host+":53"); err != nil {
		return nil, fmt.Errorf("start a DNS server, which needs root: %w", err)
	}
	s.serving.Go(s.serve)
	return s, nil
}

// place implements cluster.Options.Place. A process sees the server's resolv.conf in a mount namespace of its own.
func (s *dnsServer) place(string) (host string, command []string, err error) {
	return "127.0.0.1", []string{"unshare", "--mount", "sh", "-c", `mount --bind "$0" /etc/resolv.conf && exec "$@"`, s.config}, nil
}

func (s *dnsServer) close() {
	_ = s.conn.Close()
	s.serving.Wait()
}

func (s *dnsServer) serve() {
	query := make([]byte, 1500)
	for {
		size, from, err := s.conn.ReadFrom(query)
		if err != nil {
			return
		}
		if s.isSilent.Load() {
			s.ignored.Add(1)
		} else if response := respond(query[:size]); response != nil {
			_, _ = s.conn.WriteTo(response, from) // the resolver retries
		}
	}
}

// respond returns the response to a query with one question (RFC 1035), or nil if the query is too short.
func respond(query []byte) []byte {
	const header, typeAndClass = 12, 4
	name, rest, _ := bytes.Cut(query[min(header, len(query)):], []byte{0})
	if len(rest) < typeAndClass {
		return nil
	}
	var answers byte
	var record []byte
	if rest[0] == 0 && rest[1] == 1 { // the question has type A
		// The record has a pointer to the question's name, type, class, a TTL of 5 s, and the address.
		answers = 1
		record = []byte{0xc0, header, 0, 1, 0, 1, 0, 0, 0, 5, 0, 4, 127, 0, 0, 1}
	}
	flagsAndCounts := []byte{0x81, 0x80, 0, 1, 0, answers, 0, 0, 0, 0}
	return slices.Concat(query[:2], flagsAndCounts, name, []byte{0}, rest[:typeAndClass], record)
}
