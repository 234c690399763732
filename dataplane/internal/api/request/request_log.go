package request

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"log/slog"
	"slices"
	"sync"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/partition"
)

// The request log has a line for each request of a client, or for each key of a request with several. It shows who has
// used a key, which node has served it, and which replicas are in sync. A line never contains values, credentials or
// the texts of errors.

// LevelTrace is the level of the request log. It is below debug, because keys may be secrets such as session IDs.
const LevelTrace = slog.LevelDebug - 4

// LogsRequests reports whether the request log is on. Callers check it before they prepare any line.
func (s *Service) LogsRequests() bool { return s.log.Enabled(context.Background(), LevelTrace) }

// Origin describes where a request comes from.
type Origin struct {
	Protocol string
	Caller   string // "" if authorization is off, or the caller is unknown
	Addr     string
}

// LogLine is a line of the request log. Only Operation is required.
type LogLine struct {
	Operation string
	Within    string // the kind of the request, if the operation is only a part of it
	Key       string
	IsPrefix  bool             // Key is a prefix, which may be empty
	ServedBy  partition.NodeID // "" if the operation has reached no replica, or those of many partitions
	Outcome   string
}

// LogRequest writes a line of the request log.
func (s *Service) LogRequest(from Origin, line *LogLine) {
	var attributes []slog.Attr
	add := func(name, value string) {
		if value != "" {
			attributes = append(attributes, slog.String(name, value))
		}
	}
	add("caller", from.Caller)
	add("addr", from.Addr)
	add("protocol", from.Protocol)
	add("op", line.Operation)
	add("in", line.Within)

	if line.IsPrefix {
		attributes = append(attributes, keyAttribute("prefix", line.Key))
	} else if line.Key != "" {
		attributes = append(attributes, keyAttribute("key", line.Key))
		if c := s.configurationOf(line.Key); c != nil {
			add("partition", c.ID.String())
			replicas := partition.NodeIDs(c.Replicas)
			slices.Sort(replicas)
			attributes = append(attributes, slog.Any("replicas", replicas))
		}
	}

	switch line.ServedBy {
	case "":
	case s.Backend.Self():
		add("route", "local")
	default:
		add("route", "forwarded")
		add("to", string(line.ServedBy))
	}
	add("outcome", line.Outcome)
	s.log.LogAttrs(context.Background(), LevelTrace, "request", attributes...)
}

// keyAttribute returns a key as quoted text or, like the HTTP API, in base64 if it is not UTF-8.
func keyAttribute(name, key string) slog.Attr {
	if !utf8.ValidString(key) {
		return slog.String(name+"_base64", base64.StdEncoding.EncodeToString([]byte(key)))
	}
	return slog.Any(name, quotedText(key))
}

// quotedText is always quoted in a log. slog's text format does that for bytes, but only if necessary for a string.
type quotedText []byte

// MarshalJSON implements json.Marshaler.
func (t quotedText) MarshalJSON() ([]byte, error) { return json.Marshal(string(t)) }

// configurationOf returns the configuration of a key's partition, or nil if the node has none.
func (s *Service) configurationOf(key string) *partition.Configuration {
	m := s.Backend.Map()
	if m == nil || len(m.Partitions) == 0 {
		return nil
	}
	return &m.Partitions[partition.OfString(key, len(m.Partitions))]
}

// PrimaryOf returns the primary of a key, or "". The request log names it for operations that have no attempts of their
// own, because they are parts of a transaction, or share one with other clients.
func (s *Service) PrimaryOf(key string) partition.NodeID {
	if c := s.configurationOf(key); c != nil {
		return c.Primary
	}
	return ""
}

// Target returns the node that has received the last attempt, or "" if there was none.
func (o *Forwarded) Target() partition.NodeID { return o.target }

// OutcomeOf returns the outcome of a request that has ended with err, which may be nil.
func OutcomeOf(err error) Outcome {
	if err == nil {
		return OutcomeOK
	}
	if outcome, ok := kindOutcomes[KindOf(err)]; ok {
		return outcome
	}
	return OutcomeRejected
}

// localReads contains the keys that this node's replicas have served for a Call.
type localReads struct{ keys sync.Map }

// HasReadLocally reports whether this node's replica has served a read of the key. It returns false unless the request
// log was on when the call began.
func (c *Call) HasReadLocally(key string) bool {
	if c.localReads == nil {
		return false
	}
	_, ok := c.localReads.keys.Load(key)
	return ok
}
