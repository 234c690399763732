package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
)

// connectRedis returns an authenticated connection to the port that serves some commands.
func (t *target) connectRedis(ctx context.Context, number int, commands ...[]string) (*redistest.Conn, error) {
	addr := t.node(number).RedisAddr
	if len(commands) > 0 && commands[0][0] == "cluster" {
		addr = t.node(number).RedisClusterAddr
	}
	return t.connectRedisAt(ctx, addr, number)
}

func (t *target) connectRedisAt(ctx context.Context, addr string, number int) (*redistest.Conn, error) {
	secured, err := t.dialTLS(ctx, addr, number)
	if err != nil {
		return nil, err
	}
	c := redistest.NewConn(secured)
	reply, err := c.Do("AUTH", t.token)
	if err = cmp.Or(err, replyError(reply)); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func replyError(reply redistest.Reply) error {
	if reply.Code() != "" {
		return errors.New(reply.Text)
	}
	return nil
}

// lastReply runs commands on a new connection. All but the last must succeed.
func (t *target) lastReply(ctx context.Context, number int, commands [][]string) (reply redistest.Reply, err error) {
	c, err := t.connectRedis(ctx, number, commands...)
	if err != nil {
		return reply, err
	}
	defer c.Close()
	for _, command := range commands {
		if err = cmp.Or(err, replyError(reply)); err != nil {
			break
		}
		reply, err = c.Do(command...)
	}
	return reply, err
}

// do runs commands on a new connection. All must succeed.
func (t *target) do(ctx context.Context, number int, commands ...[]string) error {
	reply, err := t.lastReply(ctx, number, commands)
	return cmp.Or(err, replyError(reply))
}

// redisAttack returns an attack whose clients send a pipeline.
func (t *target) redisAttack(name string, commands ...[]string) *attack {
	var pipeline []byte
	for _, command := range commands {
		pipeline = fmt.Appendf(pipeline, "*%d\r\n", len(command))
		for _, arg := range command {
			pipeline = fmt.Appendf(pipeline, "$%d\r\n%s\r\n", len(arg), arg)
		}
	}
	return &attack{name: name, connect: func(ctx context.Context, number int) (client, error) {
		c, err := t.connectRedis(ctx, number, commands...)
		return &redisClient{c, pipeline, len(commands)}, err
	}}
}

type redisClient struct {
	*redistest.Conn
	pipeline []byte
	replies  int
}

func (c *redisClient) send(_ context.Context, stalls bool) (outcome string, _ error) {
	if stalls {
		return outcomeStalled, c.stall()
	}

	var isSent atomic.Bool
	go func() {
		_, err := c.Write(c.pipeline) // a read reports a broken connection
		isSent.Store(err == nil)
	}()

	in := bufio.NewReaderSize(c.Conn, 16<<10)
	for range c.replies {
		code, err := skipReply(in)
		if err != nil {
			return "", fmt.Errorf("%w; the upload was complete: %t", err, isSent.Load())
		}
		outcome = cmp.Or(outcome, code)
	}
	return cmp.Or(outcome, "ok"), nil
}

// skipReply reads a reply of RESP2, and returns its error code or "". Decoding the largest collections for hundreds of
// clients would starve this process, and the nodes would rightly disconnect its clients as slow.
func skipReply(in *bufio.Reader) (code string, _ error) {
	for read, total := 0, 1; read < total; read++ {
		line, err := in.ReadSlice('\n')
		if err != nil {
			return "", err
		}

		text := bytes.TrimSpace(line[1:])
		switch line[0] {
		case '-':
			if read == 0 {
				code, _, _ = strings.Cut(string(text), " ")
			}
		case '*', '$':
			size, err := strconv.Atoi(string(text))
			if line[0] == '*' {
				total += max(0, size)
			} else if err == nil && size >= 0 {
				_, err = in.Discard(size + len("\r\n"))
			}
			if err != nil {
				return "", err
			}
		}
	}
	return code, nil
}

// stall sends the pipeline twice, and a third time without its last byte. It reads only the first byte of the replies.
func (c *redisClient) stall() error {
	parts := net.Buffers{c.pipeline, c.pipeline, c.pipeline[:len(c.pipeline)-1]}
	if _, err := parts.WriteTo(c.Conn); err != nil {
		return err
	}
	_, err := c.Read(make([]byte, 1))
	return err
}
