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
	// hashBits is the size of a key's hash in a cursor. The partition takes 14 more bits. Some clients read a cursor
	// as a float, which has 53.
	hashBits = 39
	// maxPage is the most keys that one page has.
	maxPage = 10_000
	// scanGrowth limits the partitions of a SCAN's next page, as a multiple of those that it has read.
	scanGrowth = 16
	// scanSlack is how many keys a page of several partitions may have beyond COUNT, which is only a hint in Redis too.
	scanSlack = 20
	// listedKeyBytes is the memory for a key of a reply beside its name, with room for the array to grow.
	listedKeyBytes = 2 * resp.ItemBytes
	// partitionListBytes is the memory for a partition in the lists of a query.
	partitionListBytes = 16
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

// scope is the keys that a command names without listing them.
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
	query      listing.Query // all stored keys of the scope have its prefix
	memory     *replyMemory  // covers the current page, and the keys of the reply
}

// openKeyspace authorizes the caller, and returns the keys of a scope that the port serves.
func (c *conn) openKeyspace(s scope, permission func(*access.Caller) error) (*keyspace, error) {
	if len(s.pattern) > request.MaxKeySize {
		return nil, overLimit("a pattern may have " + strconv.Itoa(request.MaxKeySize) + " bytes")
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
		if (!hasTag || id == only) && (c.port == StandalonePort || slots.isOwn(id)) {
			k.partitions = append(k.partitions, id)
		}
	}
	return k, nil
}

// forKeyspace runs a command for all keys.
func (c *conn) forKeyspace(verbs access.Verbs, s scope, run func(*keyspace) (resp.Reply, error)) (reply resp.Reply) {
	k, err := c.openKeyspace(s, s.permission(verbs))
	if err == nil {
		reply, err = run(k)
	}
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

// match returns the name of a stored key, and whether the scope has the key. A page has keys of other databases if this
// node's map is from before cluster version 3.
func (s *scope) match(key []byte) (name []byte, ok bool) {
	db, name, ok := database.Split(key)
	return name, s.hasAll || (ok && db == s.database && matches(s.pattern, name))
}

// appendMatches appends the keys of a page that match the pattern, and have not expired.
func (k *keyspace) appendMatches(keys []resp.Reply, page *listing.Page) []resp.Reply {
	for i := range page.Items {
		item := &page.Items[i]
		if name, ok := k.match(item.Name); ok && (!item.HasTTL || item.ExpiresIn > 0) && k.types.admits(item) {
			keys = append(keys, resp.Text(string(name))) // the copy frees the page
			k.memory.held += len(name) + listedKeyBytes
		}
	}
	return keys
}

// lastKey returns a copy, which does not keep the page in memory.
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

// redisTypes has the names that SCAN accepts after TYPE. No key is a stream.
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
	o = scanOptions{pattern: everyKey, count: 10}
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
	o, err := parseScan("scan", args)
	if err != nil {
		return c.errorReply(err, severalSlots)
	}
	return c.forKeyspace(access.List, c.matching(o.pattern), func(k *keyspace) (resp.Reply, error) {
		k.types = o.typeFilter
		cursor, keys, err := c.server.scan(k, o.cursor, o.count)
		return resp.Array(resp.Text(strconv.FormatUint(cursor, 10)), resp.Array(keys...)), err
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
	partitions, keys int // the SCAN has read this many so far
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

// narrow notes that this many partitions had too many keys for one page.
func (s *scanStride) narrow(width int) {
	s.maxWidth = max(1, width/4)
	s.width = s.maxWidth
}

// findCursor looks for the key of a cursor that this node does not remember. It returns nil if the key is gone, or
// after half of the time. The scan then restarts the partition.
func (s *Server) findCursor(k *keyspace, one []partition.ID, cursor uint64) ([]byte, error) {
	for after := []byte(nil); k.call.TimeLeft() > s.limits.Timeout/2; {
		page, err := k.list(one, after, maxPage)
		if at := slices.IndexFunc(page.Items, func(i listing.Item) bool { return cursorAt(one[0], i.Name) == cursor }); at >= 0 {
			return bytes.Clone(page.Items[at].Name), nil
		}
		if !page.More {
			return nil, err
		}
		after = lastKey(&page)
	}
	return nil, nil
}

func (c *conn) allKeys(args [][]byte) resp.Reply {
	return c.forKeyspace(access.List, c.matching(args[1]), func(k *keyspace) (resp.Reply, error) {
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

// randomKeyChoices is the number of keys among which RANDOMKEY chooses.
const randomKeyChoices = 100

// randomKey returns one of the first keys of a random partition. If that has none, all partitions count.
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

// firstKeys returns the keys of the first page that has any. A page may have only expired ones.
func (k *keyspace) firstKeys(partitions []partition.ID) ([]resp.Reply, error) {
	for after := []byte(nil); ; {
		page, err := k.list(partitions, after, randomKeyChoices)
		if keys := k.appendMatches(nil, &page); len(keys) > 0 || !page.More {
			return keys, err
		}
		after = lastKey(&page)
	}
}

func (c *conn) dbSize([][]byte) resp.Reply {
	return c.forKeyspace(access.List, c.matching(everyKey), func(k *keyspace) (resp.Reply, error) {
		keys, _, failure := k.call.Count(k.partitions, false)
		return resp.Int(keys[k.database]), failed(failure)
	})
}
