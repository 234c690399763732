package redis

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
)

const (
	// hashBits is the size of a key's hash in a cursor. With 14 more bits for the partition, a cursor fits into the 53
	// bits of a float, which is how some clients read it.
	hashBits = 39
	// maxPage is the maximum number of keys in a page.
	maxPage = 10_000
	// defaultScanCount is the default of the option COUNT.
	defaultScanCount = 10
	// scanGrowth limits the partitions of a SCAN's next page, as a multiple of those that it has read.
	scanGrowth = 16
	// scanSlack is how far a page of several partitions may exceed COUNT, which is only a hint in Redis too.
	scanSlack = 20
	// listedKeyBytes is the memory for a key of a reply beside its name, with room for the array to grow.
	listedKeyBytes = 2 * resp.ItemBytes
	// partitionListBytes is the memory for a partition in the lists of a query.
	partitionListBytes = 16
	// rememberedCursors is the minimum number of recent cursors whose keys a node remembers.
	rememberedCursors = 2048
)

// cursorAt returns the cursor that follows a key in a partition. A nil key stands for the partition's beginning.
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
	c.newer[cursor] = key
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

// scope describes the keys that a command addresses without listing them.
type scope struct {
	database database.Number
	hasAll   bool   // the scope is all keys of all databases
	pattern  []byte // the names match this pattern
}

// matching returns the keys of the connection's database that match a pattern.
func (c *conn) matching(pattern []byte) scope {
	return scope{database: c.client.database, pattern: pattern}
}

// permission returns the check that a caller has verbs for the whole scope.
func (s scope) permission(verbs access.Verbs) func(*access.Caller) error {
	return func(c *access.Caller) error {
		if s.hasAll {
			return c.CheckPrefix(verbs, "")
		}
		return c.CheckDatabase(verbs, s.database, string(literalPrefix(s.pattern)))
	}
}

// keyspace reads the keys of a scope.
type keyspace struct {
	scope
	call       request.Call
	partitions []partition.ID // sorted
	types      typeFilter
	query      listing.Query // its prefix is common to all stored keys of the scope
	memory     *replyMemory  // covers the current page, and the keys of the reply
}

// openKeyspace authorizes the caller, and returns the keys of a scope that the port serves.
func (c *conn) openKeyspace(s scope, permission func(*access.Caller) error) (*keyspace, error) {
	if len(s.pattern) > request.MaxKeySize {
		return nil, overLimit("a pattern is limited to " + strconv.Itoa(request.MaxKeySize) + " bytes")
	}
	if err := denied(c.client.session.Check(permission)); err != nil {
		return nil, err
	}

	k := &keyspace{scope: s, call: c.newCall(), memory: &c.replyMemory}
	k.query.Prefix = s.database.Key(literalPrefix(s.pattern))
	if s.database == 0 && database.IsReserved(k.query.Prefix) {
		return nil, errReservedKey
	}

	m, failure := k.call.Map()
	if failure != nil {
		return nil, failure
	}
	if err := k.memory.hold(len(m.Partitions) * partitionListBytes); err != nil {
		return nil, err
	}
	k.query.ByDatabase = !s.hasAll && hasDatabases(m)

	var slots slotTable
	if c.port == ClusterPort {
		slots = c.server.slotTable(m)
	}
	only, hasTag := partition.OfPrefix(k.query.Prefix, len(m.Partitions))
	for id := range partition.ID(len(m.Partitions)) {
		mayMatch := !hasTag || id == only
		if mayMatch && (c.port == StandalonePort || slots.isOwn(id)) {
			k.partitions = append(k.partitions, id)
		}
	}
	return k, nil
}

// forKeyspace runs a command on the keys of a scope, and turns an error into its reply.
func (c *conn) forKeyspace(verbs access.Verbs, s scope, run func(*keyspace) (resp.Reply, error)) resp.Reply {
	k, err := c.openKeyspace(s, s.permission(verbs))
	if err != nil {
		return c.errorReply(err, severalSlots)
	}

	reply, err := run(k)
	if err != nil {
		return c.errorReply(err, severalSlots)
	}
	return reply
}

// list returns the next keys of some partitions. It also reserves the memory that appendMatches needs for them.
func (k *keyspace) list(partitions []partition.ID, after []byte, limit int) (listing.Page, error) {
	q := k.query
	q.After = after
	q.Limit = limit
	page, failure := k.call.List(q, partitions, k.memory.reservation, k.memory.held)
	if failure != nil {
		return listing.Page{}, failure
	}

	if err := k.memory.reserve(2*page.Bytes() + len(page.Items)*listedKeyBytes); err != nil {
		return listing.Page{}, err
	}
	page.More = page.More && len(page.Items) > 0
	return page, nil
}

// match returns the client's name for a stored key, and whether the scope includes the key. A page can contain keys of
// other databases if this node's map predates cluster version 3.
func (s *scope) match(key []byte) (name []byte, ok bool) {
	db, name, ok := database.Split(key)
	if s.hasAll {
		return name, true
	}
	return name, ok && db == s.database && matches(s.pattern, name)
}

// appendMatches appends the keys of a page that match the pattern, and have not expired.
func (k *keyspace) appendMatches(keys []resp.Reply, page *listing.Page) []resp.Reply {
	for i := range page.Items {
		item := &page.Items[i]
		hasExpired := item.HasTTL && item.ExpiresIn <= 0
		if name, ok := k.match(item.Name); ok && !hasExpired && k.types.admits(item) {
			keys = append(keys, resp.Text(string(name))) // copy the name, so that the page can be freed
			k.memory.held += len(name) + listedKeyBytes
		}
	}
	return keys
}

// lastKey returns a copy of a page's last key, which does not keep the page in memory.
func lastKey(page *listing.Page) []byte { return bytes.Clone(page.Items[len(page.Items)-1].Name) }

var everyKey = []byte("*")

// typeFilter is the option TYPE of SCAN.
type typeFilter struct {
	hasType bool
	name    []byte
}

func (f typeFilter) admits(item *listing.Item) bool {
	return !f.hasType || is(f.name, typeName(item.Format))
}

// redisTypes lists the names that SCAN accepts after TYPE, although no key is ever a stream.
var redisTypes = strings.Fields("string hash list set zset stream")

// scanOptions are the arguments of SCAN.
type scanOptions struct {
	cursor    uint64
	pattern   []byte
	count     int
	onlyNames bool
	typeFilter
}

// parseScan parses the cursor, which is args[1], and the options of SCAN or one of its relatives.
func parseScan(command string, args [][]byte) (o scanOptions, err error) {
	o = scanOptions{pattern: everyKey, count: defaultScanCount}
	if o.cursor, err = strconv.ParseUint(strings.TrimPrefix(string(args[1]), "+"), 10, 64); err != nil {
		return o, replyError("ERR invalid cursor")
	}

	for i := 2; i < len(args); i++ {
		switch word := args[i]; {
		case is(word, "novalues") && command != "hscan":
			return o, replyError("ERR NOVALUES option can only be used in HSCAN")
		case is(word, "noscores") && command != "zscan":
			return o, replyError("ERR NOSCORES option can only be used in ZSCAN")
		case is(word, "novalues"), is(word, "noscores"):
			o.onlyNames = true
		case i+1 == len(args):
			return o, errSyntax
		case is(word, "match"):
			i++
			o.pattern = args[i]
		case is(word, "type") && command == "scan":
			i++
			o.typeFilter = typeFilter{hasType: true, name: args[i]}
			if !slices.Contains(redisTypes, string(appendLower(nil, args[i]))) {
				return o, replyError(fmt.Sprintf("ERR unknown type name '%.64s'", args[i]))
			}
		case is(word, "count"):
			i++
			count, err := parseInt(args[i])
			if err != nil {
				return o, err
			}
			if count < 1 {
				return o, errSyntax
			}
			o.count = int(min(count, maxPage))
		default:
			return o, errSyntax
		}
	}
	return o, nil
}

func (c *conn) scan(args [][]byte) resp.Reply {
	o, err := parseScan("scan", args)
	if err != nil {
		return c.errorReply(err, severalSlots)
	}

	return c.forKeyspace(access.List, c.matching(o.pattern), func(k *keyspace) (resp.Reply, error) {
		k.types = o.typeFilter
		cursor, keys, err := c.server.scan(k, o.cursor, o.count)
		if err != nil {
			return resp.Null, err
		}
		return resp.Array(resp.Text(strconv.FormatUint(cursor, 10)), resp.Array(keys...)), nil
	})
}

// scan examines about count keys after a cursor, in the order of the partitions. It returns those that match, and the
// next cursor.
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

	stride := scanStride{width: 1, maxWidth: len(rest)}
	for len(rest) > 0 {
		width := min(stride.width, len(rest))
		limit := count
		if width > 1 {
			limit += scanSlack
		}
		page, err := k.list(rest[:width], after, min(limit, maxPage))

		switch {
		case err != nil:
			return 0, nil, err
		case page.More && width == 1:
			next = cursorAt(rest[0], lastKey(&page))
			s.cursors.remember(next, lastKey(&page))
			return next, k.appendMatches(keys, &page), nil
		case page.More: // a cursor cannot point into several partitions, so the page is of no use
			stride.narrow(width)
		default:
			keys = k.appendMatches(keys, &page)
			count -= len(page.Items)
			rest = rest[width:]
			if after == nil { // the end of a partition says little about the others
				stride.advance(width, len(page.Items), count)
			}
			after = nil
		}

		// Stop after enough keys, or after a quarter of the timeout.
		if len(rest) > 0 && (count <= 0 || k.call.TimeLeft() < s.limits.Timeout*3/4) {
			return cursorAt(rest[0], nil), keys, nil
		}
	}
	return 0, keys, nil
}

// scanStride chooses how many partitions a SCAN reads at once. If few keys have the pattern's prefix, most partitions
// contain none, and each would cost a round trip.
type scanStride struct {
	width, maxWidth  int
	partitions, keys int // how many the SCAN has read so far
}

// advance counts a page, and chooses the width that will probably yield the wanted number of keys.
func (s *scanStride) advance(partitions, keys, wanted int) {
	s.partitions += partitions
	s.keys += keys
	s.width = min(s.maxWidth, scanGrowth*s.partitions)
	if s.keys > 0 {
		s.width = max(1, min(s.width, (wanted+scanSlack/4)*s.partitions/s.keys))
	}
}

// narrow reduces the stride after width partitions contained too many keys for one page.
func (s *scanStride) narrow(width int) {
	s.maxWidth = max(1, width/4)
	s.width = s.maxWidth
}

// findCursor looks for the key of a cursor that this node does not remember. It returns nil if the key is gone, or
// after half of the time. The scan then restarts the partition.
func (s *Server) findCursor(k *keyspace, one []partition.ID, cursor uint64) ([]byte, error) {
	isAtCursor := func(item listing.Item) bool { return cursorAt(one[0], item.Name) == cursor }
	var after []byte
	for k.call.TimeLeft() > s.limits.Timeout/2 {
		page, err := k.list(one, after, maxPage)
		if err != nil {
			return nil, err
		}

		if at := slices.IndexFunc(page.Items, isAtCursor); at >= 0 {
			return bytes.Clone(page.Items[at].Name), nil
		}
		if !page.More {
			return nil, nil
		}
		after = lastKey(&page)
	}
	return nil, nil
}

func (c *conn) allKeys(args [][]byte) resp.Reply {
	return c.forKeyspace(access.List, c.matching(args[1]), func(k *keyspace) (resp.Reply, error) {
		var keys []resp.Reply
		var after []byte
		for {
			page, err := k.list(k.partitions, after, maxPage)
			if err != nil {
				return resp.Null, err
			}

			keys = k.appendMatches(keys, &page)
			switch {
			case len(keys) > c.server.limits.MaxKeys:
				return resp.Null, overLimit(fmt.Sprintf("more than %d keys match; use SCAN, or raise --redis-max-keys",
					c.server.limits.MaxKeys))
			case !page.More:
				return resp.Array(keys...), nil
			case k.call.TimeLeft() < c.server.limits.Timeout/4:
				return resp.Null, overLimit("there are too many keys to look at in time; " +
					"use SCAN, or a pattern that begins with a prefix")
			}
			after = lastKey(&page)
		}
	})
}

// randomKeyChoices is the number of keys among which RANDOMKEY chooses.
const randomKeyChoices = 100

// randomKey returns one of the first keys of a random partition, or of all partitions if that one is empty.
func (c *conn) randomKey([][]byte) resp.Reply {
	return c.forKeyspace(access.List, c.matching(everyKey), func(k *keyspace) (resp.Reply, error) {
		if len(k.partitions) == 0 {
			return resp.Null, nil
		}

		one := k.partitions[rand.IntN(len(k.partitions)):][:1]
		for _, partitions := range [][]partition.ID{one, k.partitions} {
			keys, err := k.firstKeys(partitions)
			if err != nil {
				return resp.Null, err
			}
			if len(keys) > 0 {
				return keys[rand.IntN(len(keys))], nil
			}
		}
		return resp.Null, nil
	})
}

// firstKeys returns the keys of the first page in which not all have expired.
func (k *keyspace) firstKeys(partitions []partition.ID) ([]resp.Reply, error) {
	var after []byte
	for {
		page, err := k.list(partitions, after, randomKeyChoices)
		if err != nil {
			return nil, err
		}

		if keys := k.appendMatches(nil, &page); len(keys) > 0 || !page.More {
			return keys, nil
		}
		after = lastKey(&page)
	}
}

func (c *conn) dbSize([][]byte) resp.Reply {
	return c.forKeyspace(access.List, c.matching(everyKey), func(k *keyspace) (resp.Reply, error) {
		keys, _, failure := k.call.Count(k.partitions, false)
		if failure != nil {
			return resp.Null, failure
		}
		return resp.Int(keys[k.database]), nil
	})
}
