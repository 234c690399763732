package redis

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/partition"
)

// A cursor of SCAN is a number, so it cannot contain a key. It consists of a partition's ID and the hash of the last
// key that was read there. To continue, a node recalls that key, or searches the partition for the hash.

const (
	// hashBits is the size of a key's hash in a cursor. With 14 more bits for the partition, a cursor fits into the 53
	// bits of a float, which is how some clients read it.
	hashBits = 39
	// rememberedCursors is the minimum number of recent cursors whose keys a node remembers.
	rememberedCursors = 2048
	// rememberedScans is the number of scans whose last position a node remembers.
	rememberedScans = 256
	// maxNearbyScans is the number of these positions after which a node looks for the key of an unknown cursor.
	maxNearbyScans = 16
)

// cursorAt returns the cursor that follows a key in a partition. A nil key stands for the partition's beginning.
func cursorAt(id partition.ID, key []byte) uint64 {
	if key == nil {
		return uint64(id) << hashBits
	}
	hash := max(1, xxhash.Sum64(key)>>(64-hashBits)) // a hash of 0 is reserved for the beginning
	return uint64(id)<<hashBits | hash
}

// cursors remembers the keys of recent cursors. It keeps two maps, and drops the older one when the newer one is full.
// It is safe for concurrent use.
type cursors struct {
	mu           sync.Mutex
	newer, older map[uint64][]byte // guarded by mu
	scans        []scanPosition    // the last cursor that this node gave each scan, the oldest first; guarded by mu
}

// scanPosition is a cursor and its key. The key is nil at the beginning of a partition.
type scanPosition struct {
	cursor uint64
	key    []byte
}

// remember records that a scan has advanced from the cursor that this node gave it last.
func (c *cursors) remember(previous, cursor uint64, key []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if i := slices.IndexFunc(c.scans, func(p scanPosition) bool { return p.cursor == previous }); i >= 0 {
		c.scans = slices.Delete(c.scans, i, i+1)
	} else if len(c.scans) == rememberedScans {
		c.scans = slices.Delete(c.scans, 0, 1)
	}
	c.scans = append(c.scans, scanPosition{cursor, key})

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

// scansIn returns the positions of the latest scans in a partition.
func (c *cursors) scansIn(id partition.ID) (found []scanPosition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range slices.Backward(c.scans) {
		if partition.ID(p.cursor>>hashBits) == id && len(found) < maxNearbyScans {
			found = append(found, p)
		}
	}
	return found
}

// These constants determine how much one SCAN reads.
const (
	// defaultScanCount is the default of the option COUNT.
	defaultScanCount = 10
	// scanGrowth limits the partitions of a SCAN's next page, as a multiple of those that it has read.
	scanGrowth = 16
	// scanSlack is how far a page of several partitions may exceed COUNT, which is only a hint in Redis too.
	scanSlack = 20
)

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

type scanOptions struct {
	cursor    uint64
	pattern   []byte
	count     int
	onlyNames bool
	types     typeFilter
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
		case i+1 == len(args): // all other options take an argument
			return o, errSyntax
		default:
			i++
			if err = o.set(command, word, args[i]); err != nil {
				return o, err
			}
		}
	}
	return o, nil
}

// set stores an option that takes an argument.
func (o *scanOptions) set(command string, option, arg []byte) error {
	switch {
	case is(option, "match"):
		o.pattern = arg
	case is(option, "type") && command == "scan":
		o.types = typeFilter{hasType: true, name: arg}
		if !slices.Contains(redisTypes, string(appendLower(nil, arg))) {
			return replyError(fmt.Sprintf("ERR unknown type name '%.64s'", arg))
		}
	case is(option, "count"):
		count, err := parseInt(arg)
		if err != nil {
			return err
		}
		if count < 1 {
			return errSyntax
		}
		o.count = int(min(count, maxPageKeys))
	default:
		return errSyntax
	}
	return nil
}

func (c *conn) scan(args [][]byte) resp.Reply {
	o, err := parseScan("scan", args)
	if err != nil {
		return c.errorReplyWithoutMoved(err)
	}

	return c.forKeyspace(access.List, c.matching(o.pattern), func(k *keyspace) (resp.Reply, error) {
		k.types = o.types
		cursor, keys, err := c.server.scan(k, o.cursor, o.count)
		if err != nil {
			return resp.Null, err
		}
		return resp.Array(resp.Text(strconv.FormatUint(cursor, 10)), resp.Array(keys...)), nil
	})
}

// scan examines about count keys after a cursor, in the order of the partitions. It returns those that match, and the
// next cursor, which is 0 when the scan is complete.
func (s *Server) scan(k *keyspace, cursor uint64, count int) (next uint64, keys []resp.Reply, err error) {
	// If the keyspace lacks the cursor's partition, the scan continues at the beginning of the next one.
	first, isCovered := slices.BinarySearch(k.partitions, partition.ID(cursor>>hashBits))
	rest := k.partitions[first:]
	var after []byte
	var previous uint64
	if isCovered && cursor != cursorAt(rest[0], nil) {
		if after, previous, err = s.keyOfCursor(k, rest[0], cursor, count); err != nil {
			return 0, nil, err
		}
	}

	stride := scanStride{width: 1, maxWidth: len(rest)}
	for len(rest) > 0 {
		width := min(stride.width, len(rest))
		page, err := k.list(rest[:width], after, scanPageLimit(count, width))
		if err != nil {
			return 0, nil, err
		}

		switch {
		case page.More && width == 1:
			next = cursorAt(rest[0], lastKey(&page))
			s.cursors.remember(previous, next, lastKey(&page))
			return next, k.appendMatches(keys, &page), nil
		case page.More: // a cursor cannot point into several partitions, so the page is of no use
			stride.narrow(width)
		default: // the page completes its partitions
			keys = k.appendMatches(keys, &page)
			count -= len(page.Items)
			rest = rest[width:]
			if after == nil { // only whole partitions are a useful sample of how many keys the others contain
				stride.advance(width, len(page.Items), count)
			}
			after = nil
		}

		// Stop after enough keys, or after a quarter of the timeout.
		if len(rest) > 0 && (count <= 0 || k.call.TimeLeft() < k.call.Timeout()*3/4) {
			return cursorAt(rest[0], nil), keys, nil
		}
	}
	return 0, keys, nil
}

// scanPageLimit returns how many keys a page of some partitions may contain, if the client still wants count keys.
func scanPageLimit(count, partitions int) int {
	if partitions > 1 {
		count += scanSlack
	}
	return min(count, maxPageKeys)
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
		target := wanted + scanSlack/4 // aim a little higher, but well within the limit of the page
		s.width = max(1, min(s.width, target*s.partitions/s.keys))
	}
}

// narrow reduces the stride after width partitions contained too many keys for one page.
func (s *scanStride) narrow(width int) {
	s.maxWidth = max(1, width/4)
	s.width = s.maxWidth
}

// keyOfCursor returns the key that a cursor follows, and the cursor that this node probably gave the same scan last.
// The key is nil if it is gone, or if half of the time has passed. The scan then restarts the partition.
//
// Unless this node remembers the cursor, it searches the partition. A scan whose calls go to several nodes has been at
// this one a few pages earlier, so the search begins after each recent scan's position too, with pages that grow.
func (s *Server) keyOfCursor(
	k *keyspace, id partition.ID, cursor uint64, count int,
) (key []byte, previous uint64, _ error) {
	if key := s.cursors.key(cursor); key != nil {
		return key, cursor, nil
	}

	const growth = 4
	isAtCursor := func(item listing.Item) bool { return cursorAt(id, item.Name) == cursor }
	beginning := cursorAt(id, nil)
	searches := append(s.cursors.scansIn(id), scanPosition{cursor: beginning})

	// A scan that deletes its keys is never found. It counts as the latest one, or it would add a search with each call.
	latest := searches[0].cursor
	for limit := count; len(searches) > 0; {
		limit = min(growth*limit, maxPageKeys)
		var unfinished []scanPosition
		for _, from := range searches {
			if k.call.TimeLeft() <= k.call.Timeout()/2 {
				return nil, latest, nil
			}
			page, err := k.list([]partition.ID{id}, from.key, limit)
			if err != nil {
				return nil, 0, err
			}

			if at := slices.IndexFunc(page.Items, isAtCursor); at >= 0 {
				return bytes.Clone(page.Items[at].Name), from.cursor, nil
			}
			// Only the search from the beginning continues to the end, because it covers the keys of all others.
			if page.More && (limit < maxPageKeys || from.cursor == beginning) {
				unfinished = append(unfinished, scanPosition{from.cursor, lastKey(&page)})
			}
		}
		searches = unfinished
	}
	return nil, latest, nil
}
