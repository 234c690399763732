package raftgroup

import (
	"context"
	"fmt"
	"net"
	"slices"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// acceptRaftConn passes a connection of the peer port to Raft, if Raft is running. With TLS, the other
// side must be another member.
func (mb *Member) acceptRaftConn(conn net.Conn, caller *certs.Peer) {
	defer mb.scope.StopOnPanic()

	if err := mb.checkRaftCaller(caller); err != nil {
		mb.log.Warn("raft connection rejected", "addr", conn.RemoteAddr().String(),
			"identity", caller.Identity.String(), "serial", caller.Serial, "reason", err.Error())
		_ = conn.Close()
		return
	}

	if running := mb.running.Load(); running != nil {
		running.layer.handleConn(conn)
		return
	}
	_ = conn.Close()
}

// checkRaftCaller returns an error unless a certificate belongs to another member. While no leader is known, any
// coordinator's certificate is accepted, because the leader may have been added while this coordinator was down.
func (mb *Member) checkRaftCaller(caller *certs.Peer) error {
	if err := caller.Check(certs.Coordinator, "" /* any name */); err != nil {
		return err
	}
	if caller == nil {
		return nil // the connection does not use TLS
	}
	if _, isMember := mb.Members().Find(caller.Identity.Name); !isMember && mb.Leader() != "" {
		return fmt.Errorf("coordinator %s is not a member of the group", caller.Identity.Name)
	}
	return nil
}

// dialRaft opens a connection for Raft to a member. The member must prove that it is the one
// that the group lists at that address.
func (mb *Member) dialRaft(ctx context.Context, addr string) (net.Conn, error) {
	members := mb.Members()
	i := slices.IndexFunc(members, func(m GroupMember) bool { return m.DialAddr() == addr })
	if i < 0 {
		return nil, fmt.Errorf("the group has no coordinator at %s", addr)
	}

	return mb.config.Network.DialStream(ctx, addr, raftStreamKind, mb.config.Certificates, func(p *certs.Peer) error {
		return p.Check(certs.Coordinator, members[i].ID)
	})
}
