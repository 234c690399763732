package redissource

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/holdfast-io/holdfast/partition"
)

const (
	// pageKeys is the COUNT of SCAN.
	pageKeys = 1000
	// groupBytes is roughly how much one pipeline reads. It bounds the memory of both sides, and the source's pauses.
	groupBytes = 4 << 20
	// elementBytes is the assumed memory of an element, until MEMORY USAGE has told the real size.
	elementBytes = 256
	// readAttempts limits the reads of a key that changes its type, or loses fields, between two steps.
	readAttempts = 10
	// fieldTTLCommand tells whether fields of a hash expire. Redis has it from 7.4 on, and Valkey from 9.0 on.
	fieldTTLCommand = "hpttl"
)

// reader reads the keys of one server. Each step is a pipeline for many keys: DESIGN.md has the reasons.
type reader struct {
	conn
	version partition.ClusterVersion
	visit   func(Key)

	lacksMemoryUsage bool
	lacksFieldTTLs   bool
}

// candidate is a key on its way through the steps.
type candidate struct {
	Key
	kind     *kind
	length   int      // the bytes of a string, or the elements of a collection
	bytes    int      // the size of the value, or an estimate
	elements [][]byte // the strings of a collection
	isGone   bool     // the key was deleted, or has expired
	isStale  bool     // the key has changed between two steps, and must be read again
}

// isOpen reports whether the next step applies to the key.
func (c *candidate) isOpen() bool { return c.Unfit == "" && !c.isGone && !c.isStale }

func (c *candidate) isOpenCollection() bool { return c.isOpen() && c.kind.isCollection() }

func (c *candidate) isOpenHash() bool { return c.isOpen() && c.Type == "hash" }

// noteChange marks the key as stale after WRONGTYPE. It returns any other error.
func (c *candidate) noteChange(err error) error {
	if hasCode(err, "WRONGTYPE") {
		c.isStale = true
		return nil
	}
	return err
}

func (r *reader) readDatabase(ctx context.Context, database int) error {
	if err := r.use(ctx, database); err != nil {
		return err
	}
	for cursor := uint64(0); ; {
		names, next, err := r.Scan(ctx, cursor, "", pageKeys).Result()
		if err != nil {
			return err
		}
		for attempt := 1; len(names) > 0; attempt++ {
			if names, err = r.readKeys(ctx, database, names, attempt == readAttempts); err != nil {
				return err
			}
		}
		if next == 0 {
			return nil
		}
		cursor = next
	}
}

// readKeys visits keys, and returns those that must be read again.
func (r *reader) readKeys(ctx context.Context, database int, names []string, isLastAttempt bool) (again []string, err error) {
	keys := make([]*candidate, len(names))
	for i, name := range names {
		keys[i] = &candidate{Key: Key{Database: database, Name: name}}
	}
	if err := runSteps(ctx, keys, r.readTypes, r.readLengths, r.readMemory); err != nil {
		return nil, err
	}
	for _, group := range groups(keys) {
		if err := runSteps(ctx, group, r.readValues, r.readFieldTTLs); err != nil {
			return nil, err
		}
		for _, c := range group {
			if c.isStale && !isLastAttempt {
				again = append(again, c.Name)
			} else if !c.isGone {
				r.visit(c.finish())
			}
			*c = candidate{} // the page must not keep the values of all its groups
		}
	}
	return again, nil
}

func runSteps(ctx context.Context, keys []*candidate, steps ...func(context.Context, []*candidate) error) error {
	for _, step := range steps {
		if err := step(ctx, keys); err != nil {
			return err
		}
	}
	return nil
}

// groups splits keys into runs of at most groupBytes. A larger key is alone.
func groups(keys []*candidate) (all [][]*candidate) {
	start := 0
	bytes := 0
	for i, c := range keys {
		if !c.isOpen() {
			continue
		}
		if bytes > 0 && bytes+c.bytes > groupBytes {
			all = append(all, keys[start:i])
			start = i
			bytes = 0
		}
		bytes += c.bytes
	}
	return append(all, keys[start:])
}

// ask runs one pipeline. For each key that is selected, send queues commands, and receive gets the one that send has returned.
func (r *reader) ask(ctx context.Context, keys []*candidate, isSelected func(*candidate) bool,
	send func(redis.Pipeliner, *candidate) *redis.Cmd, receive func(*candidate, *redis.Cmd) error,
) error {
	keys = slices.DeleteFunc(slices.Clone(keys), func(c *candidate) bool { return !isSelected(c) })
	pipe := r.Pipeline()
	replies := make([]*redis.Cmd, len(keys))
	for i, c := range keys {
		replies[i] = send(pipe, c)
	}
	all, err := pipe.Exec(ctx)
	if err != nil && !isReply(err) {
		return err
	}
	for i, c := range keys {
		if err := receive(c, replies[i]); err != nil {
			if redis.IsExecAbortError(err) || isMissing(err) {
				return cmp.Or(firstError(all), err) // EXEC does not say which command was rejected
			}
			return err
		}
	}
	return nil
}

func firstError(commands []redis.Cmder) error {
	for _, command := range commands {
		if err := command.Err(); err != nil {
			return err
		}
	}
	return nil
}

func (r *reader) readTypes(ctx context.Context, keys []*candidate) error {
	return r.ask(ctx, keys, (*candidate).isOpen,
		func(pipe redis.Pipeliner, c *candidate) *redis.Cmd { return pipe.Do(ctx, "type", c.Name) },
		func(c *candidate, reply *redis.Cmd) (err error) {
			c.Type, err = reply.Text()
			c.isGone = c.Type == "none"
			c.kind = kinds[c.Type]
			c.Unfit = c.checkName(r.version)
			return err
		})
}

func (r *reader) readLengths(ctx context.Context, keys []*candidate) error {
	return r.ask(ctx, keys, (*candidate).isOpen,
		func(pipe redis.Pipeliner, c *candidate) *redis.Cmd { return pipe.Do(ctx, c.kind.length, c.Name) },
		func(c *candidate, reply *redis.Cmd) (err error) {
			c.length, err = reply.Int()
			c.Unfit = c.kind.checkLength(c.length)
			c.bytes = c.length
			if c.kind.isCollection() {
				c.bytes = c.length * elementBytes
			}
			return c.noteChange(err)
		})
}

// readMemory finds collections with few but huge elements. MEMORY USAGE visits each element, so it runs in groups.
func (r *reader) readMemory(ctx context.Context, keys []*candidate) error {
	for _, group := range groups(keys) {
		if r.lacksMemoryUsage {
			return nil
		}
		err := r.ask(ctx, group, (*candidate).isOpenCollection,
			func(pipe redis.Pipeliner, c *candidate) *redis.Cmd {
				return pipe.Do(ctx, "memory", "usage", c.Name, "samples", "0")
			},
			func(c *candidate, reply *redis.Cmd) error {
				bytes, err := reply.Int()
				switch {
				case errors.Is(err, redis.Nil):
					c.isGone = true
				case isUnavailable(err):
					r.lacksMemoryUsage = true
				case err != nil:
					return err
				default:
					c.bytes = bytes
					c.Unfit = c.kind.checkMemory(c.length, bytes)
				}
				return nil
			})
		if err != nil {
			return err
		}
	}
	return nil
}

// readValues reads each value with its TTL in a transaction of its own, because a cluster rejects one for several slots.
// The TxPipeline of the library would take a round trip for each key.
func (r *reader) readValues(ctx context.Context, keys []*candidate) error {
	sent := time.Now() // the server reads a TTL later, so a value never expires later than at the source
	return r.ask(ctx, keys, (*candidate).isOpen,
		func(pipe redis.Pipeliner, c *candidate) *redis.Cmd {
			pipe.Do(ctx, "multi")
			pipe.Do(ctx, c.kind.read(c.Name)...)
			pipe.Do(ctx, "pttl", c.Name)
			return pipe.Do(ctx, "exec")
		},
		func(c *candidate, reply *redis.Cmd) error {
			results, err := reply.Slice()
			if err != nil {
				return err
			}
			return c.noteChange(c.setValue(results, sent))
		})
}

// setValue takes the results of the transaction of readValues.
func (c *candidate) setValue(results []any, sent time.Time) error {
	const noKey, noTTL = -2, -1
	if len(results) != 2 {
		return fmt.Errorf("EXEC has returned %d results, want 2", len(results))
	}
	switch ttl, ok := results[1].(int64); {
	case !ok:
		return fmt.Errorf("PTTL of %q has returned %v", c.Name, results[1])
	case ttl == noKey:
		c.isGone = true
		return nil
	case ttl != noTTL:
		c.Unfit = checkTTL(ttl)
		c.Record.ExpiresAt = new(sent.Add(time.Duration(ttl) * time.Millisecond))
	}
	switch value := results[0].(type) {
	case error:
		return value
	case string:
		c.Record.Value = []byte(value)
	case []any:
		c.isGone = len(value) == 0 // all fields of a hash have expired, and the server has not deleted it yet
		c.elements = make([][]byte, len(value))
		for i, element := range value {
			c.elements[i] = fmt.Append(nil, element)
		}
	default:
		return fmt.Errorf("the read of %q has returned no value", c.Name)
	}
	return nil
}

// readFieldTTLs finds hashes whose fields expire. A field that is gone may have had a TTL, so its hash is read again.
func (r *reader) readFieldTTLs(ctx context.Context, keys []*candidate) error {
	if r.lacksFieldTTLs {
		return nil
	}
	const noField = -2
	return r.ask(ctx, keys, (*candidate).isOpenHash,
		func(pipe redis.Pipeliner, c *candidate) *redis.Cmd {
			args := []any{fieldTTLCommand, c.Name, "fields", len(c.elements) / 2}
			for pair := range slices.Chunk(c.elements, 2) {
				args = append(args, pair[0])
			}
			return pipe.Do(ctx, args...)
		},
		func(c *candidate, reply *redis.Cmd) error {
			ttls, err := reply.Int64Slice()
			switch {
			case isMissing(err):
				r.lacksFieldTTLs = true
			case err != nil:
				return c.noteChange(err)
			case slices.ContainsFunc(ttls, func(ttl int64) bool { return ttl >= 0 }):
				c.Unfit = "fields of the hash expire; Holdfast has TTLs only for whole keys"
			case slices.Contains(ttls, noField):
				c.isStale = true
			}
			return nil
		})
}
