package redissource

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
)

// replyTimeout limits the wait for all replies of a pipeline.
const replyTimeout = time.Minute

// ConfigError is an error that a retry cannot fix, such as a wrong password or a missing permission.
type ConfigError struct{ error }

// Unwrap returns the cause.
func (e ConfigError) Unwrap() error { return e.error }

// conn is one connection to a server. It never reconnects: after a restart or a failover, a cursor of SCAN would skip keys.
type conn struct{ *redis.Conn }

// withConn connects to a server, and calls use. All errors of the source pass through it.
func (e *endpoint) withConn(ctx context.Context, addr string, use func(conn) error) error {
	logging.Disable() // the library would print errors that it also returns
	client := redis.NewClient(&redis.Options{
		Addr: addr, Username: e.user, Password: e.password, TLSConfig: e.tlsFor(addr),
		Protocol:   2, // HGETALL then returns an array, which keeps the order of the fields
		MaxRetries: -1, DialerRetries: 1, ReadTimeout: replyTimeout, DisableIdentity: true,
	})
	defer client.Close() //nolint:errcheck // the connection has written nothing
	stop := context.AfterFunc(ctx, func() { _ = client.Close() })
	defer stop()
	err := use(conn{client.Conn()})
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	return fmt.Errorf("read Redis at %s: %w", addr, explain(err))
}

// explain adds advice to an error, and removes the password. Redis quotes the arguments of an unknown command, also of AUTH.
func explain(err error) error {
	_, isMoved := redis.IsMovedError(err)
	_, isMoving := redis.IsAskError(err)
	isDenied := redis.IsAuthError(err) || redis.IsPermissionError(err) || isCertificateError(err)
	switch {
	case isMoved, isMoving:
		return errResharding
	case isDenied:
		return ConfigError{fmt.Errorf("%w; see docs/use/migrate.md#passwords-permissions-and-tls", err)}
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

// isReply reports whether an error is a reply of the server, and not a failure of the connection.
func isReply(err error) bool {
	_, ok := errors.AsType[redis.Error](err)
	return ok
}

// hasCode reports whether an error is a reply that begins with a code, such as WRONGTYPE.
func hasCode(err error, code string) bool {
	reply, ok := errors.AsType[redis.Error](err)
	return ok && strings.HasPrefix(reply.Error(), code+" ")
}

// isMissing reports whether the server lacks a command or a database. Managed services remove commands.
func isMissing(err error) bool { return hasCode(err, "ERR") && !redis.IsMaxClientsError(err) }

// isUnavailable reports whether the server lacks a command, or denies it to this user.
func isUnavailable(err error) bool { return isMissing(err) || redis.IsPermissionError(err) }

// fields are the lines "name:value" of INFO, or the pairs "name=value" within one of its values.
type fields map[string]string

func parseFields(text, between, within string) fields {
	f := fields{}
	for part := range strings.SplitSeq(text, between) {
		if name, value, ok := strings.Cut(strings.TrimSpace(part), within); ok {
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

// info returns a section of INFO. It has no fields if the command is unavailable.
func (c conn) info(ctx context.Context, section string) (fields, error) {
	text, err := c.Info(ctx, section).Result()
	if isUnavailable(err) {
		return nil, nil
	}
	return parseFields(text, "\n", ":"), err
}

// hello returns what a server says about itself. HELLO needs no permission. Before Redis 6 there are no fields.
func (c conn) hello(ctx context.Context) (fields, error) {
	reply, err := c.Do(ctx, "hello", "2").Slice()
	if isMissing(err) {
		return nil, c.Ping(ctx).Err() // the error may be that of AUTH
	}
	f := fields{}
	for i := 0; i+1 < len(reply); i += 2 {
		f[fmt.Sprint(reply[i])] = fmt.Sprint(reply[i+1])
	}
	return f, err
}

// use selects a database. Proxies and clusters may lack SELECT, so a connection sends it only for a database other
// than 0, and visits the databases in ascending order.
func (c conn) use(ctx context.Context, database int) error {
	if database == 0 {
		return nil
	}
	return c.Select(ctx, database).Err()
}
