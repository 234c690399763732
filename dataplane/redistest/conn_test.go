package redistest

import (
	"errors"
	"io"
	"net"
	"testing"
)

func TestDo(t *testing.T) {
	t.Parallel()
	const command = "*2\r\n$3\r\nGET\r\n$0\r\n\r\n"
	for _, c := range []struct {
		wire, want string
		err        error
	}{
		{"+OK\r\n", "+OK", nil},
		{"-ERR no\r\n", "-ERR no", nil},
		{"*5\r\n:1\r\n$3\r\na\r\n\r\n$-1\r\n*-1\r\n*0\r\n", `[:1 "a\r\n" nil nil []]`, nil},
		{"%2\r\n,1.5\r\n_\r\n=5\r\ntxt:a\r\n~0\r\n", "%[,1.5 nil =txt:a ~[]]", nil},
		{"", "", io.EOF},
		{"*2\r\n:1\r\n", "", io.ErrUnexpectedEOF},
		{"$1\r\nab\r\n", "", ErrMalformed},
		{"HTTP/1.1 400\r\n", "", ErrMalformed},
	} {
		client, server := net.Pipe()
		received := make(chan string, 1)
		go func() {
			defer server.Close()
			b := make([]byte, len(command))
			io.ReadFull(server, b)
			received <- string(b)
			io.WriteString(server, c.wire)
		}()

		got, err := NewConn(client).Do("GET", "")
		client.Close()
		if !errors.Is(err, c.err) || (err == nil && got.String() != c.want) {
			t.Errorf("%q: reply %v, error %v; want %s, %v", c.wire, got, err, c.want, c.err)
		}
		if sent := <-received; sent != command {
			t.Errorf("sent %q, want %q", sent, command)
		}
	}
}
