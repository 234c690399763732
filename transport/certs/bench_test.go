package certs_test

import (
	"context"
	"net"
	"testing"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// BenchmarkHTTPHandshake measures a new connection of a client with a certificate: both sides, in one process.
func BenchmarkHTTPHandshake(b *testing.B) {
	a, _ := newCA(b)
	n1 := identity(certs.Node, "n1")
	admin := identity(certs.Client, "admin")
	server := open(b, newDir(b, a, n1), n1)
	client := open(b, newDir(b, a, admin), admin)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(b, err)
	defer l.Close()

	b.ReportAllocs()
	for b.Loop() {
		dialed := make(chan error, 1)
		go func() {
			c, err := client.DialHTTP(context.Background(), "tcp", l.Addr().String())
			if err == nil {
				_, err = c.Read(make([]byte, 1)) // until the server closes the connection
				_ = c.Close()
			}
			dialed <- err
		}()

		raw, err := l.Accept()
		must(b, err)
		c, err := server.ServerHTTP(context.Background(), raw)
		must(b, err, c.Close())
		<-dialed
	}
}
