package redis

import (
	"bytes"
	"cmp"
	"slices"
	"strconv"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// hashBits is the size of a key's hash in a cursor. The partition takes 14 more bits. Some clients read a cursor
	// as a float, which has 53.
	hashBits = 39
	// maxPage is the most keys that one page has.
	maxPage = 10_000
	// rememberedCursors is the least number of cursors whose keys a node remembers.
	rememberedCursors = 2048
)

// cursorAt returns the cursor after a key of a partition. Without a key it is that of the partition's beginning.
func cursorAt(id partition.ID, key []byte) uint64 {
	if key == nil {
		return uint64(id) << hashBits
	}
	return uint64(id)<<hashBits | max(1, xxhash.Sum64(key)>>(64-hashBits))
}

// cursors remembers the keys of recent cursors. It is safe for concurrent use.
type cursors struct {
	mu           sync.Mutex
	newer, older map[uint64][]byte
}

func (c *cursors) remember(cursor uint64, key []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.newer == nil || len(c.newer) == rememberedCursors {
		c.older = c.newer
		c.newer = map[uint64][]byte{}
	}
	c.newer[cursor] = bytes.Clone(key)
}

// key returns the key of a cursor, or nil.
func (c *cursors) key(cursor uint64) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	if key := c.newer[cursor]; key != nil {
		return key
	}
	return c.older[cursor]
}

// keyspace is what a command for all keys covers.
type keyspace struct {
	call       request.Call
	partitions []partition.ID // sorted
	types      typeFilter
	pattern    []byte
	prefix     []byte               // all keys that match the pattern have this prefix
	memory     *request.Reservation // covers the current page
}

// openKeyspace authorizes the caller, and returns the keys of the port that match a pattern. Release its memory.
func (c *conn) openKeyspace(verbs access.Verbs, pattern []byte) (*keyspace, error) {
	k := &keyspace{call: c.newCall(), pattern: pattern, prefix: literalPrefix(pattern), memory: c.server.requests.ResponseMemory.NewReservation()}
	if len(pattern) > request.MaxKeySize {
		return nil, overLimit("a pattern may have " + strconv.Itoa(request.MaxKeySize) + " bytes")
	}
	if err := denied(c.client.session.CheckPrefix(verbs, string(k.prefix))); err != nil {
		return nil, err
	}
	m, failure := k.call.Map()
	if failure != nil {
		return nil, failure
	}
	var slots slotTable
	if c.port == ClusterPort {
		slots = c.server.slotTable(m)
	}
	only, hasTag := partition.OfPrefix(k.prefix, len(m.Partitions))
	for id := range partition.ID(len(m.Partitions)) {
		if (!hasTag || id == only) && (c.port == PlainPort || slots.isOwn(id)) {
			k.partitions = append(k.partitions, id)
		}
	}
	return k, nil
}

// forKeyspace runs a command for all keys.
func (c *conn) forKeyspace(verbs access.Verbs, pattern []byte, run func(*keyspace) (resp.Reply, error)) (reply resp.Reply) {
	k, err := c.openKeyspace(verbs, pattern)
	if err == nil {
		defer k.memory.Release()
		reply, err = run(k)
	}
	if err != nil {
		return c.errorReply(err, severalSlots)
	}
	return reply
}

// list returns the next keys of some partitions.
func (k *keyspace) list(partitions []partition.ID, after []byte, limit int) (listing.Page, error) {
	page, failure := k.call.List(listing.Query{Prefix: k.prefix, After: after, Limit: limit}, partitions, k.memory)
	page.More = page.More && len(page.Items) > 0
	return page, failed(failure)
}

// appendMatches appends the keys of a page that match the pattern, and have not expired.
func (k *keyspace) appendMatches(keys []resp.Reply, page *listing.Page) []resp.Reply {
	for i := range page.Items {
		if item := &page.Items[i]; (!item.HasTTL || item.ExpiresIn > 0) && k.types.admits(item) && matches(k.pattern, item.Name) {
			keys = append(keys, resp.Text(string(item.Name))) // the copy frees the page
		}
	}
	return keys
}

func lastKey(page *listing.Page) []byte { return page.Items[len(page.Items)-1].Name }

var everyKey = []byte("*")

// typeFilter is the option TYPE of SCAN.
type typeFilter struct {
	hasType bool
	name    []byte
}

func (f typeFilter) admits(item *listing.Item) bool {
	return !f.hasType || is(f.name, typeName(item.Format))
}

// scanOptions are the arguments of SCAN.
type scanOptions struct {
	cursor  uint64
	pattern []byte
	count   int
	typeFilter
}

func parseScan(args [][]byte) (o scanOptions, err error) {
	o = scanOptions{pattern: everyKey, count: 10}
	if o.cursor, err = strconv.ParseUint(string(args[1]), 10, 64); err != nil {
		return o, replyError("ERR invalid cursor")
	}
	for option := range slices.Chunk(args[2:], 2) {
		switch {
		case len(option) == 1:
			return o, errSyntax
		case is(option[0], "match"):
			o.pattern = option[1]
		case is(option[0], "type"):
			o.typeFilter = typeFilter{hasType: true, name: option[1]}
		case is(option[0], "count"):
			count, err := parseInt(option[1])
			if err != nil {
				return o, err
			}
			o.count = int(min(count, maxPage))
			if count < 1 {
				return o, errSyntax
			}
		default:
			return o, errSyntax
		}
	}
	return o, nil
}

func (c *conn) scan(args [][]byte) resp.Reply {
	o, err := parseScan(args)
	if err != nil {
		return c.errorReply(err, severalSlots)
	}
	return c.forKeyspace(access.List, o.pattern, func(k *keyspace) (resp.Reply, error) {
		k.types = o.typeFilter
		cursor, keys, err := c.server.scan(k, o.cursor, o.count)
		return resp.Array(resp.Text(strconv.FormatUint(cursor, 10)), resp.Array(keys...)), err
	})
}

// scan examines count keys after a cursor, partition by partition. It returns those that match, and the next cursor.
func (s *Server) scan(k *keyspace, cursor uint64, count int) (next uint64, keys []resp.Reply, err error) {
	first, isCovered := slices.BinarySearch(k.partitions, partition.ID(cursor>>hashBits))
	rest := k.partitions[first:]
	var after []byte
	if isCovered && cursor != cursorAt(rest[0], nil) {
		if after = s.cursors.key(cursor); after == nil {
			if after, err = s.findCursor(k, rest[:1], cursor); err != nil {
				return 0, nil, err
			}
		}
	}
	for len(rest) > 0 {
		page, err := k.list(rest[:1], after, count)
		if err != nil {
			return 0, nil, err
		}
		keys = k.appendMatches(keys, &page)
		count = count - len(page.Items)
		after = nil
		if page.More {
			next = cursorAt(rest[0], lastKey(&page))
			s.cursors.remember(next, lastKey(&page))
			return next, keys, nil
		}
		rest = rest[1:]
		if len(rest) > 0 && (count <= 0 || k.call.TimeLeft() < s.limits.Timeout*3/4) {
			return cursorAt(rest[0], nil), keys, nil
		}
	}
	return 0, keys, nil
}

// findCursor looks for the key of a cursor that this node does not remember. It returns nil if the key is gone, or
// after half of the time. The scan then restarts the partition.
func (s *Server) findCursor(k *keyspace, one []partition.ID, cursor uint64) ([]byte, error) {
	for after := []byte(nil); k.call.TimeLeft() > s.limits.Timeout/2; {
		page, err := k.list(one, after, maxPage)
		if at := slices.IndexFunc(page.Items, func(i listing.Item) bool { return cursorAt(one[0], i.Name) == cursor }); at >= 0 {
			return page.Items[at].Name, nil
		}
		if !page.More {
			return nil, err
		}
		after = lastKey(&page)
	}
	return nil, nil
}

func (c *conn) allKeys(args [][]byte) resp.Reply {
	return c.forKeyspace(access.List, args[1], func(k *keyspace) (resp.Reply, error) {
		var keys []resp.Reply
		for after := []byte(nil); ; {
			page, err := k.list(k.partitions, after, maxPage)
			keys = k.appendMatches(keys, &page)
			switch {
			case len(keys) > c.server.limits.MaxKeys:
				return resp.Null, overLimit("more than " + strconv.Itoa(c.server.limits.MaxKeys) + " keys match; use SCAN, or raise --redis-max-keys")
			case !page.More:
				return resp.Array(keys...), err
			case k.call.TimeLeft() < c.server.limits.Timeout/4:
				return resp.Null, overLimit("there are too many keys to look at in time; use SCAN, or a pattern that begins with a prefix")
			}
			after = lastKey(&page)
		}
	})
}

func (c *conn) dbSize([][]byte) resp.Reply {
	return c.forKeyspace(access.List, everyKey, func(k *keyspace) (resp.Reply, error) {
		keys, failure := k.call.Count(k.partitions)
		return resp.Int(keys), failed(failure)
	})
}

var errFlushDisabled = unsupported(status.UnsupportedDisabled,
	"FLUSHDB and FLUSHALL are disabled, because they delete the keys of all applications. Delete keys by prefix, or start the nodes with --redis-allow-flush")

// flush deletes all keys, page by page. Each page has the timeout of a command, and is authorized against the
// newest RBAC policy.
func (c *conn) flush(args [][]byte) resp.Reply {
	if !isFlushMode(args[1:]) {
		return errSyntax.reply()
	}
	if !c.server.limits.AllowFlush {
		return c.errorReply(errFlushDisabled, severalSlots)
	}
	if c.pipeline.hasFailed || c.pipeline.moved != nil {
		return c.errorReply(errEarlierFailure, severalSlots)
	}
	return c.forKeyspace(access.List|access.Write, everyKey, func(k *keyspace) (resp.Reply, error) {
		j := job{server: c.server, slot: severalSlots}
		err := c.deleteAll(k, &j)
		if err != nil && j.written != notWritten {
			j.written = inDoubt
			err = errPartial
		}
		c.pipeline.lastWrite = cmp.Or(j.written, c.pipeline.lastWrite)
		return resp.OK, err
	})
}

func (c *conn) deleteAll(k *keyspace, j *job) error {
	for after := []byte(nil); ; k.call = c.newCall() {
		page, err := k.list(k.partitions, after, maxOperations)
		if err != nil || len(page.Items) == 0 {
			return err
		}
		ops := make([]replica.Operation, len(page.Items))
		results := make([]request.Result, len(page.Items))
		for i := range ops {
			ops[i] = replica.Operation{Action: replica.Delete, Key: page.Items[i].Name}
		}
		k.call = c.newCall()
		k.call.Do(ops, results)
		for i := range ops {
			if _, failure := j.resultOf(&ops[i], &results[i]); failure != nil {
				err = failure
			}
		}
		s := c.client.session
		if err == nil && page.More {
			if err = denied(s.Renew()); err == nil {
				err = denied(s.CheckPrefix(access.List|access.Write, ""))
			}
		}
		after = lastKey(&page)
		if err != nil || !page.More {
			return err
		}
	}
}

func isFlushMode(args [][]byte) bool {
	return len(args) == 0 || (len(args) == 1 && (is(args[0], "sync") || is(args[0], "async")))
}
