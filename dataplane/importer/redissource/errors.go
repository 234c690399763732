package redissource

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"

	"github.com/gomodule/redigo/redis"
)

// ConfigError is an error that a retry cannot fix, such as a wrong password or a missing permission.
type ConfigError struct{ error }

// Unwrap returns the cause.
func (e ConfigError) Unwrap() error { return e.error }

// explain adds advice to an error.
func explain(err error) error {
	switch {
	case hasCode(err, "MOVED", "ASK"):
		return errResharding
	case hasCode(err, "NOAUTH", "WRONGPASS", "NOPERM", "DENIED"), isCertificateError(err):
		return ConfigError{fmt.Errorf("%w; see docs/use/migrate.md#passwords-permissions-and-tls", err)}
	case hasCode(err, "OOM"):
		return ConfigError{errors.New("the server is out of memory, so it rejects even read-only transactions; " +
			"raise its maxmemory, or import from a replica or an RDB file")}
	case isUnavailable(err), lacksDatabase(err):
		return ConfigError{withoutArguments(err)}
	}
	return err
}

// withoutArguments removes the arguments that Redis quotes for an unknown command, which for AUTH are the password.
func withoutArguments(err error) error {
	text, _, _ := strings.Cut(err.Error(), ", with args beginning with")
	return errors.New(text)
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

// Servers use the code ERR for a missing feature, but also for an exhausted quota or too many clients, so only the
// text tells them apart. An unfamiliar text stops the import, because skipping a step could lose keys or TTLs.
var (
	missingCommand  = regexp.MustCompile(`(?i)^ERR ((unknown|unsupported) (sub)?command|.*command.* not (available|support))`)
	disabledCommand = regexp.MustCompile(`(?i)^ERR .*\b(command|cluster|select)\b.* (not allowed|disabled)`)
	missingDatabase = regexp.MustCompile(`(?i)^ERR .*(DB index|only 0th database)`)
)

// hasText reports whether an error is a reply that matches a pattern.
func hasText(err error, pattern *regexp.Regexp) bool {
	reply, ok := errors.AsType[redis.Error](err)
	return ok && pattern.MatchString(string(reply))
}

// lacksCommand reports whether the server does not implement a command, or a managed service has removed it.
func lacksCommand(err error) bool { return hasText(err, missingCommand) }

// isDisabled reports whether the server knows a command, but rejects it for every user.
func isDisabled(err error) bool { return hasText(err, disabledCommand) }

// lacksDatabase reports whether SELECT has failed because the server has no such database.
func lacksDatabase(err error) bool {
	return hasText(err, missingDatabase) || lacksCommand(err) || isDisabled(err)
}

// isUnavailable reports whether the server lacks a command, or denies it to this user.
func isUnavailable(err error) bool {
	return lacksCommand(err) || isDisabled(err) || hasCode(err, "NOPERM")
}
