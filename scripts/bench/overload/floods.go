package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// floods returns the attacks that open thousands of connections to one port. Only two of them need a token.
func floods(t *target) (attacks []*attack) {
	node := t.node(0)
	coordinator := t.Coordinators[0]
	add := func(name string, connect func(ctx context.Context, number int) (client, error)) {
		attacks = append(attacks, &attack{name: name, connect: connect, isFlood: true})
	}

	handshake := unfinishedHandshake()
	for _, port := range []struct{ name, addr string }{
		{"HTTP", node.HTTP}, {"Redis", node.RedisAddr}, {"peer", node.Peer},
		{"coordinator's HTTP", coordinator.HTTP}, {"coordinator's peer", coordinator.Peer},
	} {
		add("flood of handshakes at the "+port.name+" port", func(ctx context.Context, number int) (client, error) {
			c, err := dial(ctx, port.addr, number)
			return rawClient{c, handshake}, err
		})
	}

	start := "GET /livez HTTP/1.1\r\nHost: localhost\r\n"
	fields := []byte(start)
	for i := range int64(6000) {
		fields = append(strconv.AppendInt(fields, i, 36), ":\n"...)
	}
	for _, flood := range []struct{ name, addr, text string }{
		{"short header fields", node.HTTP, string(fields)},
		{"short header fields at a coordinator", coordinator.HTTP, string(fields[:15<<10])},
		{"long header fields", node.HTTP, start + "A: " + strings.Repeat("x", 32_000)},
		{"unread documents", node.HTTP, strings.Repeat("GET /v1/openapi.yaml HTTP/1.1\r\nHost: localhost\r\n\r\n", 4000)},
		{"unread Redis replies", node.RedisAddr, "AUTH " + t.token + "\r\n" + strings.Repeat("GET medium\r\n", 20_000)},
	} {
		data := []byte(flood.text)
		add("flood of "+flood.name, func(ctx context.Context, number int) (client, error) {
			c, err := t.dialTLS(ctx, flood.addr, number)
			return rawClient{c, data}, err
		})
	}

	longPipeline := []byte(strings.Repeat("GET medium\r\n", 1_000_000))
	add("flood of clients that stop acknowledging", func(ctx context.Context, number int) (client, error) {
		c, err := t.connectAndStopAcknowledging(ctx, number)
		return rawClient{c, longPipeline}, err
	})

	for _, server := range []*cluster.Member{node, coordinator} {
		for _, field := range []string{"cookie", "te", "trailer"} {
			data := unreadStreams(field)
			add("flood of HTTP/2 "+field+" fields at "+server.Name, func(ctx context.Context, number int) (client, error) {
				c, err := t.dialTLS(ctx, server.HTTP, number, "h2")
				return rawClient{c, data}, err
			})
		}
	}
	return attacks
}

// connectAndStopAcknowledging returns a Redis connection that has offered a large TCP window, but whose kernel drops
// what arrives. The node must keep all that it sends.
func (t *target) connectAndStopAcknowledging(ctx context.Context, number int) (net.Conn, error) {
	c, err := t.connectRedis(ctx, number)
	if err != nil {
		return nil, err
	}
	socket := c.Conn.(*tls.Conn).NetConn().(*net.TCPConn)
	_, err = c.Do(append([]string{"MGET"}, slices.Repeat([]string{"medium"}, 8)...)...)
	if err = errors.Join(err, socket.SetReadBuffer(1)); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c.Conn, nil
}

// unreadStreams returns 250 HTTP/2 requests whose responses have no window. Each repeats a long field, which header
// compression reduces to a byte.
func unreadStreams(name string) []byte {
	var value []byte
	for i := range int64(1000) {
		value = append(strconv.AppendInt(value, i, 36), ',')
	}
	fields := append([]hpack.HeaderField{{Name: ":method", Value: "GET"}, {Name: ":scheme", Value: "https"}, {Name: ":path", Value: "/livez"}},
		slices.Repeat([]hpack.HeaderField{{Name: name, Value: string(value)}}, 5)...)

	// Writes to a buffer cannot fail.
	out := bytes.NewBufferString(http2.ClientPreface)
	framer := http2.NewFramer(out, nil)
	_ = framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize})
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for i := range uint32(250) {
		for _, field := range fields {
			_ = encoder.WriteField(field)
		}
		_ = framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 2*i + 1, BlockFragment: block.Bytes(), EndHeaders: true, EndStream: true})
		block.Reset()
	}
	return out.Bytes()
}

// unfinishedHandshake returns a ClientHello of TLS 1.2, and all but the last byte of a certificate of 256 KiB.
func unfinishedHandshake() []byte {
	near, far := net.Pipe()
	defer far.Close()
	config := &tls.Config{ServerName: "localhost", MinVersion: tls.VersionTLS12, MaxVersion: tls.VersionTLS12}
	go tls.Client(near, config).HandshakeContext(context.Background()) //nolint:errcheck // only its first message counts
	hello := make([]byte, 4<<10)
	size, _ := far.Read(hello)

	// RFC 5246, sections 6.2.1 and 7.4, describes the headers.
	records := hello[:size]
	certificate := append([]byte{11, 4, 0, 0}, make([]byte, 256<<10-1)...)
	for part := range slices.Chunk(certificate, 16<<10) {
		records = binary.BigEndian.AppendUint16(append(records, 22, 3, 3), uint16(len(part)))
		records = append(records, part...)
	}
	return records
}

// rawClient sends bytes, and then keeps its connection open without reading.
type rawClient struct {
	net.Conn
	data []byte
}

func (c rawClient) send(ctx context.Context, _ bool) (string, error) {
	_, err := c.Write(c.data)
	<-ctx.Done()
	return outcomeStalled, err
}
