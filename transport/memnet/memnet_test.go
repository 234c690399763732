package memnet

import (
	"errors"
	"io"
	"net"
	"syscall"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestListenAndDial(t *testing.T) {
	t.Parallel()
	n := New()
	a, err := n.Host("n1").Listen("n1:7071")
	if err != nil || a.Addr().String() != "n1:7071" {
		t.Fatal(a, err)
	}
	if _, err := n.Host("n1").Listen(":7071"); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("Listen on a used address: got %v, want EADDRINUSE", err)
	}

	b, err := n.Host("n2").Listen(":0")
	if err != nil || b.Addr().String() != "n2:1" {
		t.Fatal(b.Addr(), err)
	}

	if _, err := n.Host("n1").Listen("nonsense"); err == nil {
		t.Error("Listen accepted an address without a port")
	}

	if err := errors.Join(a.Close(), b.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Host("n2").Dial(t.Context(), "n1:7071"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("Dial to a closed listener: got %v, want ECONNREFUSED", err)
	}
}

func TestConnectionsAreStreams(t *testing.T) {
	t.Parallel()
	n := New()
	l, err := n.Host("server").Listen("server:1")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	client, err := n.Host("client").Dial(t.Context(), "server:1")
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	server, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()

	for _, part := range []string{"in two ", "parts"} {
		if _, err := io.WriteString(client, part); err != nil {
			t.Fatal(err)
		}
	}
	if err := client.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(server); string(got) != "in two parts" || err != nil {
		t.Errorf("got %q, %v, want both parts", got, err)
	}

	n.Break("client", "server")
	if _, err := server.Write([]byte("x")); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("Write to a broken connection: got %v, want ECONNRESET", err)
	}

	_ = client.Close()
	if _, err := client.Write([]byte("x")); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Write to a closed connection: got %v, want net.ErrClosed", err)
	}
}
