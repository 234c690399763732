package redissource

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/gomodule/redigo/redis"
)

// ConfigError is an error that a retry cannot fix, such as a wrong password or a missing permission.
type ConfigError struct{ error }

// Unwrap returns the cause.
func (e ConfigError) Unwrap() error { return e.error }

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
	case isMissingFeature(err):
		text, _, _ := strings.Cut(err.Error(), ", with args beginning with")
		return ConfigError{errors.New(text)}
	}
	return err
}

// isCertificateError reports whether one side has rejected the certificate of the other.
func isCertificateError(err error) bool {
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	alert, ok := errors.AsType[*net.OpError](err)
	return isUntrusted || (ok && alert.Op == "remote error") // crypto/tls reports the peer's alerts with this Op
}

// hasCode reports whether an error is a reply that begins with one of the codes, such as WRONGTYPE.
func hasCode(err error, codes ...string) bool {
	reply, ok := errors.AsType[redis.Error](err)
	return ok && slices.ContainsFunc(codes, func(code string) bool {
		return strings.HasPrefix(string(reply), code+" ")
	})
}

// isMissingFeature reports whether the server lacks a command or a database. Managed services remove commands.
// A server with too many clients replies with the same generic code, so that case is excluded by its text.
func isMissingFeature(err error) bool {
	return hasCode(err, "ERR") && !hasCode(err, "ERR max number of clients")
}

// isUnavailable reports whether the server lacks a command, or denies it to this user.
func isUnavailable(err error) bool { return isMissingFeature(err) || hasCode(err, "NOPERM") }
