package gateway

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// In these routes, the rest of the path is a key.
const (
	kvPrefix     = "/v1/kv/"
	locatePrefix = "/v1/locate/"
)

// parseKey returns the key in the path of a request. The gateway routes by the escaped path, so the
// prefix is not escaped. The key is the rest of the decoded path: %2F is a slash, + is a plus
// sign, and segments such as ".." are preserved.
func parseKey(r *http.Request, prefix string) (string, *problem) {
	path := r.URL.Path
	switch {
	case len(path) <= len(prefix):
		return "", emptyKey
	case len(path) > len(prefix)+request.MaxKeySize:
		return "", keyTooLong
	}
	return path[len(prefix):], nil
}

// A TTL is a whole number of milliseconds, because that is the resolution of the clock by which values expire.
const (
	noTTL  time.Duration = 0 // the value does not expire
	minTTL               = time.Millisecond
)

// query is the parsed query of a request for a key.
type query struct {
	timeout   time.Duration
	stale     bool          // a replica that is out of date may serve the GET
	ttl       time.Duration // the TTL of a PUT or PATCH, or noTTL
	keepTTL   bool          // a PUT keeps the expiry of the key's value
	wait      time.Duration // how long a GET waits for a change, or noWait
	ignoreTTL bool          // a GET that waits does not count a new expiry time as a change
}

// queryValues returns the parameters of a request. It rejects a parameter that is repeated.
func queryValues(r *http.Request) (url.Values, *problem) {
	values, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, badParameter.with("the query is not valid: " + err.Error())
	}

	for name, list := range values {
		baseName, isBase64 := strings.CutSuffix(name, "_base64")
		if len(list) > 1 || (isBase64 && values.Has(baseName)) {
			return nil, badParameter.with("the query has " + quoteInput(baseName) + " more than once; send it once")
		}
	}
	return values, nil
}

// parameterBytes returns the value of a parameter that can be sent as either NAME or NAME_base64.
func parameterBytes(name, value string) ([]byte, *problem) {
	if !strings.HasSuffix(name, "_base64") {
		return []byte(value), nil
	}
	decoded, err := base64.StdEncoding.DecodeString(value)
	if err != nil {
		return nil, badParameter.with(quoteInput(name) + " is not valid base64: " + err.Error())
	}
	return decoded, nil
}

// parseQuery parses the query of a request for a key. It rejects unknown parameters: a misspelt
// timeout must not silently mean the default.
func (g *Gateway) parseQuery(r *http.Request, method request.Method) (q query, p *problem) {
	q.timeout = g.limits.DefaultTimeout
	if r.URL.RawQuery == "" && method != request.MethodPatch { // a PATCH requires a ttl
		return q, nil
	}

	values, p := queryValues(r)
	if p != nil {
		return q, p
	}

	for name := range values {
		if p = q.setParameter(name, values, method, g.limits.MaxTimeout); p != nil {
			return q, p
		}
	}

	if p = checkWait(values, method); p != nil {
		return q, p
	}
	if method == request.MethodPatch && !values.Has("ttl") {
		return q, badTTL.with("a PATCH changes the ttl of a value; add one such as ?ttl=30s, or ?ttl=none")
	}
	return q, nil
}

// setParameter validates and stores the parameter with the given name.
func (q *query) setParameter(name string, values url.Values, method request.Method, maxTimeout time.Duration) *problem {
	value := values.Get(name)
	var err error
	switch name {
	case "timeout":
		if q.timeout, err = parseTimeout(value, maxTimeout); err != nil {
			return badTimeout.with(err.Error())
		}
	case "consistency":
		q.stale = value == "stale"
		isValid := value == "linearizable" || (q.stale && method == request.MethodGet)
		if !isValid {
			return badConsistency
		}
	case "ttl":
		if method != request.MethodPut && method != request.MethodPatch {
			return badTTL.with("ttl is only supported for PUT and PATCH; leave it out")
		}
		if q.ttl, err = parseTTL(value); err != nil {
			return badTTL.with(err.Error())
		}
	case "keep_ttl":
		q.keepTTL = true
		if method != request.MethodPut || value != "true" || values.Has("ttl") {
			return badTTL.with("keep_ttl can only be true, in a PUT without ttl")
		}
	case "wait":
		if q.wait, err = parseWait(value); err != nil {
			return badTimeout.with(err.Error())
		}
	case "ignore":
		q.ignoreTTL = value == "ttl"
		if !q.ignoreTTL {
			return badParameter.with("ignore " + quoteInput(value) + " is not supported; use ttl")
		}
	default:
		return badParameter.withf("unknown query parameter %s; "+
			"use timeout, consistency, ttl, keep_ttl, wait or ignore", quoteInput(name))
	}
	return nil
}

// parseTTL parses a duration, or "none" for noTTL.
func parseTTL(s string) (time.Duration, error) {
	if s == "none" {
		return noTTL, nil
	}

	d, err := httpguard.ParseDuration(s)
	switch {
	case err != nil:
		return 0, errors.New("ttl " + quoteInput(s) + " is not a duration; " +
			"use one such as 500ms or 24h, whole days such as 7d, or none")
	case d < minTTL || d > request.MaxTTL:
		return 0, errors.New("ttl " + quoteInput(s) + " is out of range; use 1ms to 3660d")
	case d%time.Millisecond != 0:
		return 0, errors.New("ttl " + quoteInput(s) + " is not a whole number of milliseconds")
	}
	return d, nil
}

// These are the bounds of the parameter "wait". maxWait stays below the 60 s after which common proxies give up.
const (
	noWait  time.Duration = 0 // the GET does not wait
	minWait               = time.Millisecond
	maxWait               = 50 * time.Second
)

func parseWait(s string) (time.Duration, error) {
	d, err := time.ParseDuration(s)
	if err != nil || d < minWait || d > maxWait {
		return 0, fmt.Errorf("wait %s is not valid; use a duration from %v to %v", quoteInput(s), minWait, maxWait)
	}
	return d, nil
}

// checkWait rejects a query in which "wait" or "ignore" conflicts with the method or with other parameters.
func checkWait(values url.Values, method request.Method) *problem {
	switch {
	case !values.Has("wait") && values.Has("ignore"):
		return badParameter.with("ignore has no meaning without wait; leave it out")
	case !values.Has("wait"):
		return nil
	case method != request.MethodGet:
		return badParameter.with("wait is only supported for GET and HEAD; leave it out")
	case values.Has("timeout"):
		return badParameter.with("wait replaces timeout; send one of them")
	case values.Get("consistency") == "stale":
		return badParameter.with("wait needs a linearizable read; leave out consistency=stale")
	}
	return nil
}

func parseTimeout(s string, maxTimeout time.Duration) (time.Duration, error) {
	d, err := time.ParseDuration(s)
	switch {
	case err != nil:
		return 0, errors.New("timeout " + quoteInput(s) + " is not a duration; use one such as 500ms or 5s")
	case d <= 0:
		return 0, errors.New("timeout " + quoteInput(s) + " is not positive; use one such as 500ms or 5s")
	case d > maxTimeout:
		return 0, errors.New("timeout " + quoteInput(s) + " is too long; use at most " + maxTimeout.String())
	}
	return d, nil
}
