package redissource

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"
)

const (
	connectTimeout = 10 * time.Second
	// pipelineTimeout limits each write, and the wait for all replies of a pipeline.
	pipelineTimeout = time.Minute
)

// ConfigError is an error that a retry cannot fix, such as a wrong password or a missing permission.
type ConfigError struct{ error }

// Unwrap returns the cause.
func (e ConfigError) Unwrap() error { return e.error }

// conn is one connection to a server. It never reconnects, because after a restart or a failover, continuing with the
// old SCAN cursor would skip keys.
type conn struct {
	socket net.Conn
	in     *bufio.Reader
	out    redis.Conn // out only sends: see readReply
}

func newConn(socket net.Conn) conn {
	return conn{socket, bufio.NewReaderSize(socket, maxLineBytes), redis.NewConn(socket, 0, pipelineTimeout)}
}

func (e *endpoint) dial(ctx context.Context, addr string) (net.Conn, error) {
	dialer := &net.Dialer{Timeout: connectTimeout}
	if e.tls == nil {
		return dialer.DialContext(ctx, "tcp", addr)
	}
	return (&tls.Dialer{NetDialer: dialer, Config: e.tlsFor(addr)}).DialContext(ctx, "tcp", addr)
}

func (e *endpoint) authenticate(c conn) (err error) {
	switch {
	case e.user != "":
		_, err = c.do("AUTH", e.user, e.password)
	case e.password != "":
		_, err = c.do("AUTH", e.password)
	}
	return err
}

// withConn connects to a server, and calls use. All errors of the source pass through it.
func (e *endpoint) withConn(ctx context.Context, addr string, use func(conn) error) error {
	err := e.connectAndUse(ctx, addr, use)
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	return fmt.Errorf("read Redis at %s: %w", addr, explain(err))
}

func (e *endpoint) connectAndUse(ctx context.Context, addr string, use func(conn) error) error {
	socket, err := e.dial(ctx, addr)
	if err != nil && addr != e.addr {
		return fmt.Errorf("%w; the cluster announces this address, so the import must run where it is reachable", err)
	}
	if err != nil {
		return err
	}
	defer socket.Close()
	stop := context.AfterFunc(ctx, func() { _ = socket.Close() })
	defer stop()

	c := newConn(socket)
	if err := e.authenticate(c); err != nil {
		return err
	}
	return use(c)
}

// explain adds advice to an error. It also removes the arguments that Redis quotes for an unknown command, because
// those of AUTH include the password.
func explain(err error) error {
	switch {
	case hasCode(err, "MOVED", "ASK"):
		return errResharding
	case hasCode(err, "NOAUTH", "WRONGPASS", "NOPERM", "DENIED"), isCertificateError(err):
		return ConfigError{fmt.Errorf("%w; see docs/use/migrate.md#passwords-permissions-and-tls", err)}
	case hasCode(err, "OOM"):
		return ConfigError{errors.New("the server is out of memory, so it rejects even read-only transactions; " +
			"raise its maxmemory, or import from a replica or an RDB file")}
	case isMissing(err):
		text, _, _ := strings.Cut(err.Error(), ", with args beginning with")
		return ConfigError{errors.New(text)}
	}
	return err
}

// isCertificateError reports whether one side has rejected the certificate of the other.
func isCertificateError(err error) bool {
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	alert, ok := errors.AsType[*net.OpError](err)
	return isUntrusted || (ok && alert.Op == "remote error")
}

// hasCode reports whether an error is a reply that begins with one of the codes, such as WRONGTYPE.
func hasCode(err error, codes ...string) bool {
	reply, ok := errors.AsType[redis.Error](err)
	return ok && slices.ContainsFunc(codes, func(code string) bool {
		return strings.HasPrefix(string(reply), code+" ")
	})
}

// isMissing reports whether the server lacks a command or a database. Managed services remove commands.
// A server with too many clients replies with the same generic code, so that case is excluded by its text.
func isMissing(err error) bool {
	return hasCode(err, "ERR") && !hasCode(err, "ERR max number of clients")
}

// isUnavailable reports whether the server lacks a command, or denies it to this user.
func isUnavailable(err error) bool { return isMissing(err) || hasCode(err, "NOPERM") }

// fields are the lines "name:value" of INFO, or the pairs "name=value" within one of its values.
type fields map[string]string

func parseFields(text, between, within string) fields {
	f := fields{}
	for part := range strings.SplitSeq(text, between) {
		if name, value, ok := strings.Cut(printable(strings.TrimSpace(part)), within); ok {
			f[name] = value
		}
	}
	return f
}

// number returns 0 for a missing field.
func (f fields) number(name string) int {
	n, _ := strconv.Atoi(f[name])
	return n
}

// withPrefix returns the values of the fields whose names begin with a prefix, by the rest of their names.
func (f fields) withPrefix(prefix string) map[string]fields {
	found := map[string]fields{}
	for name, value := range f {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			found[rest] = parseFields(value, ",", "=")
		}
	}
	return found
}

// info returns a section of INFO. The result is empty if the command is unavailable.
func (c conn) info(section string) (fields, error) {
	text, err := redis.String(c.do("info", section))
	if isUnavailable(err) {
		return nil, nil
	}
	return parseFields(text, "\n", ":"), err
}

// hello returns what a server says about itself. HELLO needs no permission. Before Redis 6, INFO replaces it.
func (c conn) hello() (fields, error) {
	reply, err := redis.Values(c.do("hello", 2))
	if isMissing(err) {
		info, err := c.info("default")
		return fields{"version": info["redis_version"], "mode": info["redis_mode"], "role": info["role"]}, err
	}
	if err != nil {
		return nil, err
	}

	f := fields{}
	for i := 0; i+1 < len(reply); i += 2 {
		f[fmt.Sprintf("%s", reply[i])] = printable(fmt.Sprintf("%s", reply[i+1]))
	}
	return f, nil
}

// use selects a database. Proxies and clusters may lack SELECT, so a connection sends it only for a database other
// than 0, and visits the databases in ascending order.
func (c conn) use(database int) error {
	if database == 0 {
		return nil
	}
	_, err := c.do("select", database)
	return err
}

// scan returns a page of names, and the next cursor.
func (c conn) scan(cursor string) (names []string, next string, err error) {
	reply, err := redis.Values(c.do("scan", cursor, "count", pageKeys))
	if err != nil {
		return nil, "", err
	}
	if len(reply) != 2 {
		return nil, "", malformed("SCAN has returned %d results, want 2", len(reply))
	}
	if next, err = redis.String(reply[0], nil); err != nil {
		return nil, "", malformed("SCAN has returned no cursor")
	}

	page, err := stringsOf(reply[1])
	if err != nil {
		return nil, "", fmt.Errorf("SCAN: %w", err)
	}
	for _, name := range page {
		names = append(names, string(name))
	}
	return names, next, nil
}

// command is the name of a command, and its arguments.
type command []any

// pipeline sends all commands, and then reads their replies. A reply may be a redis.Error.
func (c conn) pipeline(commands []command) ([]any, error) {
	for _, words := range commands {
		if err := c.out.Send(words[0].(string), words[1:]...); err != nil {
			return nil, err
		}
	}
	if err := c.out.Flush(); err != nil {
		return nil, err
	}

	if err := c.socket.SetReadDeadline(time.Now().Add(pipelineTimeout)); err != nil {
		return nil, err
	}
	return readArray(c.in, len(commands), 0)
}

// do runs one command. It returns a redis.Error as its error.
func (c conn) do(words ...any) (any, error) {
	replies, err := c.pipeline([]command{words})
	if err != nil {
		return nil, err
	}
	if rejection, ok := replies[0].(redis.Error); ok {
		return nil, rejection
	}
	return replies[0], nil
}
