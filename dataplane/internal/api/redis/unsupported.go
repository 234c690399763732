package redis

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

// unsupportedError rejects something that Redis would run. Because no application expects it, it aborts the whole
// transaction or script.
type unsupportedError struct {
	reason  status.UnsupportedReason
	text    string // the message after resp.UnsupportedCode
	command string // a name from this package's tables, never a client's bytes; "" until withCommand sets it

	isUnknownToRedis bool // the Redis that INFO reports lacks the command too: see unknownCommand
}

func unsupported(reason status.UnsupportedReason, text string) unsupportedError {
	return unsupportedError{reason: reason, text: text}
}

func overLimit(text string) unsupportedError { return unsupported(status.UnsupportedLimit, text) }

func (e unsupportedError) Error() string {
	if e.isUnknownToRedis {
		return "ERR " + e.text + " (" + strings.TrimSpace(resp.UnsupportedCode) + ")"
	}
	return resp.UnsupportedCode + e.text
}

func (e unsupportedError) reply() resp.Reply { return resp.Unsupported(e.text) }

// replyFor converts an error into a reply. limitErrorOf can recover an unsupportedError from the result.
func replyFor(err error) resp.Reply {
	if e, ok := errors.AsType[unsupportedError](err); ok {
		return e.reply()
	}
	return resp.Error(err.Error())
}

func isUnsupported(err error) bool {
	_, ok := errors.AsType[unsupportedError](err)
	return ok
}

// limitErrorOf returns the error of a reply from resp.Unsupported, or nil. Running commands and scripts can only
// return replies, so they report an exceeded limit in this way.
func limitErrorOf(reply *resp.Reply) error {
	if !reply.IsUnsupported() {
		return nil
	}
	return overLimit(strings.TrimPrefix(reply.Content(), resp.UnsupportedCode))
}

// withCommand names the command of an unsupportedError, unless it is named already. The innermost command of a script
// or a transaction therefore wins.
func withCommand(err error, name string) error {
	if e, ok := errors.AsType[unsupportedError](err); ok {
		if e.command == "" {
			e.command = name
		}
		return e
	}
	return err
}

// countUnsupported counts an unsupportedError that is sent to the client. An error without a command's name is
// attributed to the connection's last command.
func (c *conn) countUnsupported(err error) {
	e, ok := errors.AsType[unsupportedError](err)
	if !ok {
		return
	}

	if last := c.client.lastCommand.Load(); e.command == "" && last != nil {
		e.command = last.name
	}
	use := status.UnsupportedUse{Command: e.command, Reason: e.reason, Role: c.client.session.Role()}
	c.server.requests.Metrics.CountUnsupported(use)
}

// probes are the commands with which clients and tools ask what a server can do. Their callers expect "ERR unknown
// command" from an old or a managed Redis, and continue. None of them reads or writes a key.
var probes = strings.Fields("acl client cluster command config debug lastsave latency memory module role " +
	"sentinel slowlog")

// unknownCommand returns an error with the wording that client libraries look for. words is the command as the client
// sent it, and name is its normal form, such as "client|tracking".
//
// Libraries try a recent command or a module's, and fall back if the error begins with "ERR unknown command". A command
// that Redis 7.2 lacks too therefore gets that reply, although it is still reported and still aborts a transaction.
// The older commands keep UNSUPPORTED, because their callers expect no such error, and phpredis would hide an ERR.
func unknownCommand(words [][]byte, name string) error {
	text := fmt.Sprintf("%.64s", words[0])
	if len(words) > 1 {
		text += fmt.Sprintf(" %.64s", words[1])
	}
	text = "unknown command '" + text + "'"

	parent, _, _ := strings.Cut(name, "|")
	missing := func(text, label string) error {
		e := unsupported(status.UnsupportedCommand, text)
		e.command = label
		e.isUnknownToRedis = label == status.OtherCommand || slices.Contains(newerCommands, label)
		return e
	}

	for _, known := range []string{name, parent} {
		if feature, ok := featureOf[known]; ok {
			return missing(text+": Holdfast has no "+feature+"; see "+docsPage, known)
		}
	}

	text += "; " + commandsPage + " lists the commands of Holdfast"
	if slices.Contains(probes, parent) {
		return replyError("ERR " + text)
	}

	// The metrics use only known names, so that a client cannot add series.
	if slices.Contains(otherMissingCommands, parent) {
		return missing(text, parent)
	}
	return missing(text, status.OtherCommand)
}

// featureOf maps each command in missingFeatures to its feature.
var featureOf = func() map[string]string {
	features := map[string]string{}
	for feature, names := range missingFeatures {
		for name := range strings.FieldsSeq(names) {
			features[name] = feature
		}
	}
	return features
}()

// otherMissingCommands lists further commands of Redis that the metrics and the status report by name. With
// missingFeatures and probes, it covers all commands of Redis 7.2 that Holdfast lacks.
var otherMissingCommands = strings.Fields("bgrewriteaof bgsave digest dump failover lolwut migrate monitor object " +
	"pfdebug pfselftest psync replconf replicaof restore restore-asking save script shutdown slaveof sync")

// newerCommands lists the commands in otherMissingCommands and missingFeatures that Redis has added after 7.2.
var newerCommands = strings.Fields("digest xackdel xdelex " + missingFeatures["expiry of hash fields"])

// missingFeatures lists the features of Redis that Holdfast lacks, each with its commands.
var missingFeatures = map[string]string{
	"expiry of hash fields": "hexpire hexpireat hexpiretime hpersist hpexpire hpexpireat hpexpiretime hpttl httl",
	"blocking commands":     "blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin",
	"bitmaps":               "bitcount bitfield bitfield_ro bitop bitpos getbit setbit",
	"HyperLogLog":           "pfadd pfcount pfmerge",
	"swap of databases":     "swapdb",
	"functions":             "fcall fcall_ro function",
	"client-side caching":   "client|tracking client|caching",

	"streams": "xack xackdel xadd xautoclaim xclaim xdel xdelex xgroup xinfo xlen xpending xrange xread xreadgroup " +
		"xrevrange xsetid xtrim",
	"pub/sub": "psubscribe publish pubsub punsubscribe spublish ssubscribe subscribe sunsubscribe unsubscribe",
	"geospatial indexes": "geoadd geodist geohash geopos georadius georadius_ro georadiusbymember " +
		"georadiusbymember_ro geosearch geosearchstore",
}

// Support describes whether a node can run a command.
type Support struct {
	IsSupported bool
	IsProbe     bool   // the command is missing, and its callers continue without it
	Feature     string // the missing feature, such as "streams"; "" for a single command
}

var allCommands = sync.OnceValue(newCommandTable)

// SupportOf looks up a command by the name that Redis uses in INFO commandstats, such as "get" or "client|tracking".
func SupportOf(name string) Support {
	var args [][]byte
	for word := range strings.SplitSeq(name, "|") {
		args = append(args, []byte(word))
	}
	if _, err := allCommands().lookUp(args); err == nil {
		return Support{IsSupported: true}
	}

	parent := string(args[0])
	feature := cmp.Or(featureOf[name], featureOf[parent])
	return Support{IsProbe: feature == "" && slices.Contains(probes, parent), Feature: feature}
}
