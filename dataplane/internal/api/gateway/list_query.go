package gateway

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
)

const (
	defaultListLimit  = 1000   // the number of keys in a page, unless the query sets "limit"
	maxListLimit      = 10_000 // the highest "limit", which bounds the work for one page
	maxDelimiterBytes = 64     // a longer delimiter is rejected with bad-delimiter
)

// listQuery is the parsed query of a request for many keys.
type listQuery struct {
	listing.Query
	timeout   time.Duration
	confirmed bool // the query contains confirm=all
}

// parseListQuery parses the query of a request for many keys. It rejects unknown parameters: if it ignored a
// misspelt prefix, the request would be for all keys. It also rejects confirm=all with a prefix: a script that
// sends both would delete everything if its prefix is empty, or if the shell cuts the URL at a &.
func (g *Gateway) parseListQuery(r *http.Request) (q listQuery, p *problem) {
	q.timeout = g.limits.DefaultTimeout
	q.Limit = defaultListLimit
	q.MaxBytes = request.MaxNodePage

	values, p := queryValues(r)
	if p != nil {
		return q, p
	}

	isDeletion := r.Method == http.MethodDelete
	q.IsSnapshot = !isDeletion
	q.OmitsExpired = !isDeletion // a count includes expired values, so a deletion must remove them too
	q.Began = time.Now()

	// These parameters may also be sent in base64, as NAME_base64.
	byteFields := map[string]*[]byte{"prefix": &q.Prefix, "after": &q.After, "delimiter": &q.Delimiter}
	if !isDeletion {
		byteFields["before"] = &q.Before
	}
	for name, list := range values {
		var err error
		value := list[0]
		field := byteFields[strings.TrimSuffix(name, "_base64")]
		switch {
		case field != nil:
			if *field, p = parameterBytes(name, value); p != nil {
				return q, p
			}
			isDelimiter := field == &q.Delimiter
			if isDelimiter && (len(q.Delimiter) < 1 || len(q.Delimiter) > maxDelimiterBytes) {
				return q, badDelimiter
			}
		case name == "timeout":
			if q.timeout, err = parseTimeout(value, g.limits.MaxTimeout); err != nil {
				return q, badTimeout.with(err.Error())
			}
		case name == "limit":
			if q.Limit, err = strconv.Atoi(value); err != nil || q.Limit < 1 || q.Limit > maxListLimit {
				return q, badLimit
			}
		case name == "values" && !isDeletion && slices.Contains([]string{"true", "false"}, value):
			q.Values = value == "true"
		case name == "reverse" && !isDeletion && slices.Contains([]string{"true", "false"}, value):
			q.Reverse = value == "true"
		case name == "consistency" && !isDeletion && slices.Contains([]string{"linearizable", "per_key", "stale"}, value):
			q.IsSnapshot = value == "linearizable"
			q.Stale = value == "stale"
		case name == "confirm" && isDeletion && value == "all":
			q.confirmed = true
		default:
			return q, badParameter.withf("unknown query parameter %s, or bad value %s; "+
				"use prefix, after, before, delimiter, limit, reverse=true, values=true, "+
				"consistency=per_key, consistency=stale or timeout; "+
				"for DELETE only prefix, after, limit, confirm=all or timeout", quoteInput(name), quoteInput(value))
		}
	}

	if len(q.Before) == 0 { // as with after, an empty bound asks for the first page
		q.Before = nil
	}
	if q.confirmed && (values.Has("prefix") || values.Has("prefix_base64")) {
		return q, badParameter.with("confirm=all deletes all keys, and takes no prefix. " +
			"Leave out one of them. Nothing was applied")
	}
	return q, nil
}
