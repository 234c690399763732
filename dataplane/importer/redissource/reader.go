package redissource

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/gomodule/redigo/redis"
)

const (
	// pageKeys is the COUNT of SCAN.
	pageKeys = 1000
	// groupBytes is roughly how much one pipeline reads. It bounds the memory that the importer and the server need,
	// and how long the server's other clients must wait.
	groupBytes = 4 << 20
	// elementBytes is the assumed memory of an element, until MEMORY USAGE reports the real size.
	elementBytes = 256
	// readAttempts limits the reads of a key that changes its type, or loses fields, between two steps.
	readAttempts = 10
	// maxCursorRepeats limits how many times in a row SCAN may return an unchanged cursor, as a busy proxy may do.
	maxCursorRepeats = 100
	// fieldTTLCommand reveals whether fields of a hash expire. It requires Redis 7.4 or Valkey 9.0.
	fieldTTLCommand = "hpttl"
)

// reader reads the keys of one server in steps: their types, lengths, memory usage, values, and the TTLs of hash
// fields. Each step is a pipeline for many keys; DESIGN.md explains why.
type reader struct {
	conn
	visit func(Key)

	// These are set once the server has rejected the command of a step, which is skipped from then on.
	lacksMemoryUsage bool
	lacksFieldTTLs   bool
}

// readDatabase scans a database, and calls r.visit for each of its keys.
func (r *reader) readDatabase(database int) error {
	if err := r.selectDatabase(database); err != nil {
		return err
	}

	const firstCursor, finalCursor = "0", "0"
	repeats := 0
	for cursor := firstCursor; ; {
		names, next, err := r.scan(cursor)
		if err != nil {
			return err
		}
		if err := r.readPage(database, names); err != nil {
			return err
		}
		if next == finalCursor {
			return nil
		}

		if next == cursor {
			repeats++
		} else {
			repeats = 0
		}
		if repeats == maxCursorRepeats {
			return malformed("SCAN keeps returning the cursor %.40q", cursor)
		}
		cursor = next
	}
}

// readPage visits the keys of one page of SCAN, and reads those again that change in the meantime.
func (r *reader) readPage(database int, names []string) error {
	for attempt := 1; len(names) > 0; attempt++ {
		isLastAttempt := attempt == readAttempts
		changed, err := r.readKeys(database, names, isLastAttempt)
		if err != nil {
			return err
		}
		names = changed
	}
	return nil
}

// readKeys reads keys and passes them to r.visit. It returns the names of the keys that changed between two steps and
// must be read again. The last attempt visits such keys with an error instead.
func (r *reader) readKeys(database int, names []string, isLastAttempt bool) (again []string, err error) {
	keys := make([]*candidate, len(names))
	for i, name := range names {
		keys[i] = &candidate{Key: Key{Database: database, Name: name}}
	}
	if err := runSteps(keys, r.readTypes, r.readLengths, r.readMemory); err != nil {
		return nil, err
	}

	for _, group := range groups(keys) {
		if err := runSteps(group, r.readValues, r.readFieldTTLs); err != nil {
			return nil, err
		}
		for _, c := range group {
			if c.isStale && !isLastAttempt {
				again = append(again, c.Name)
			} else if !c.isGone {
				r.visit(c.finish())
			}
			*c = candidate{} // release the value, so that only one group's values are in memory at a time
		}
	}
	return again, nil
}

func runSteps(keys []*candidate, steps ...func([]*candidate) error) error {
	for _, step := range steps {
		if err := step(keys); err != nil {
			return err
		}
	}
	return nil
}

// groups splits keys into consecutive groups of at most groupBytes. A larger key forms its own group.
func groups(keys []*candidate) (all [][]*candidate) {
	start := 0
	bytes := 0
	for i, c := range keys {
		if !c.isPending() {
			continue // the key stays in its group to be visited, but its value is not read
		}
		if bytes > 0 && bytes+c.size > groupBytes {
			all = append(all, keys[start:i])
			start = i
			bytes = 0
		}
		bytes += c.size
	}
	return append(all, keys[start:])
}

// ask runs one pipeline with the commands of each selected key. It then calls receive once for each of these keys,
// with the reply that outcomeOf selects.
func (r *reader) ask(keys []*candidate, isSelected func(*candidate) bool,
	commandsFor func(*candidate) []command, receive func(c *candidate, reply any) error,
) error {
	keys = slices.DeleteFunc(slices.Clone(keys), func(c *candidate) bool { return !isSelected(c) })
	if len(keys) == 0 {
		return nil
	}

	var commands []command
	for _, c := range keys {
		commands = append(commands, commandsFor(c)...)
	}
	replies, err := r.pipeline(commands)
	if err != nil {
		return err
	}

	perKey := len(commands) / len(keys) // a step sends the same number of commands for each key
	for i, c := range keys {
		if err := receive(c, outcomeOf(replies[i*perKey:][:perKey])); err != nil {
			return fmt.Errorf("db %d, key %q: %w", c.Database, c.Name, err)
		}
	}
	return nil
}

// outcomeOf returns the first error among the replies for one key, or the last reply if there is no error. The first
// error is preferred because EXEC does not explain why an earlier command was rejected.
func outcomeOf(replies []any) any {
	for _, reply := range replies {
		if _, isError := reply.(redis.Error); isError {
			return reply
		}
	}
	return replies[len(replies)-1]
}

// readTypes reads each key's type. It also detects the keys that SCAN lists although the user may not read them.
func (r *reader) readTypes(keys []*candidate) error {
	typeOf := func(c *candidate) []command { return []command{{"type", c.Name}} }
	return r.ask(keys, (*candidate).isPending, typeOf, r.receiveType)
}

func (r *reader) receiveType(c *candidate, reply any) (err error) {
	c.Type, err = redis.String(reply, nil)
	if hasCode(err, "NOPERM") {
		c.Err = ConfigError{fmt.Errorf("the source denies the key: %w", err)}
		return nil
	}
	if err != nil {
		return err
	}

	c.Type = printable(c.Type)
	c.isGone = c.Type == "none"
	c.kind = kinds[c.Type]
	c.unfit = c.checkKey()
	return nil
}

// readLengths reads each value's length, rejects the values that are too long, and estimates the sizes of the others.
func (r *reader) readLengths(keys []*candidate) error {
	lengthOf := func(c *candidate) []command { return []command{{c.kind.lengthCommand, c.Name}} }
	return r.ask(keys, (*candidate).isPending, lengthOf, receiveLength)
}

func receiveLength(c *candidate, reply any) (err error) {
	if c.length, err = redis.Int(reply, nil); err != nil {
		return c.absorbWrongType(err)
	}

	c.unfit = c.kind.checkLength(c.length)
	c.size = c.length
	if c.kind.isCollection() {
		c.size = c.length * elementBytes
	}
	return nil
}

// readMemory finds collections with few but huge elements. MEMORY USAGE visits each element, so it runs in groups.
func (r *reader) readMemory(keys []*candidate) error {
	const allElements = 0
	usageOf := func(c *candidate) []command { return []command{{"memory", "usage", c.Name, "samples", allElements}} }

	for _, group := range groups(keys) {
		if r.lacksMemoryUsage {
			return nil
		}
		if err := r.ask(group, (*candidate).isPendingCollection, usageOf, r.receiveMemory); err != nil {
			return err
		}
	}
	return nil
}

func (r *reader) receiveMemory(c *candidate, reply any) error {
	bytes, err := redis.Int(reply, nil)
	switch {
	case errors.Is(err, redis.ErrNil):
		c.isGone = true
	case isUnavailable(err): // the import can do without this step, which only avoids reads
		r.lacksMemoryUsage = true
	case hasCode(err, "ERR"):
		// The estimate stays for this key only, because the error may be temporary.
	case err != nil:
		return err
	default:
		c.size = bytes
		c.unfit = c.kind.checkMemory(c.length, bytes)
	}
	return nil
}

// readValues reads each value together with its TTL. Every key needs its own transaction, because a cluster rejects
// one that spans several slots.
func (r *reader) readValues(keys []*candidate) error {
	// Count the TTLs from before the server reads them, so that no value expires later than at the source.
	sent := time.Now()
	return r.ask(keys, (*candidate).isPending,
		func(c *candidate) []command {
			return []command{{"multi"}, c.kind.commandToRead(c.Name), {"pttl", c.Name}, {"exec"}}
		},
		func(c *candidate, reply any) error {
			results, err := redis.Values(reply, nil)
			if err != nil {
				return err
			}
			return c.absorbWrongType(c.setValue(results, sent))
		})
}

// readFieldTTLs finds hashes whose fields expire. A field that is gone may have had a TTL, so its hash is read again.
func (r *reader) readFieldTTLs(keys []*candidate) error {
	if r.lacksFieldTTLs {
		return nil
	}
	return r.ask(keys, (*candidate).isPendingHash, fieldTTLsOf, r.receiveFieldTTLs)
}

// fieldTTLsOf returns the command that asks for the TTLs of all fields of a hash.
func fieldTTLsOf(c *candidate) []command {
	args := command{fieldTTLCommand, c.Name, "fields", len(c.elements) / 2}
	for pair := range slices.Chunk(c.elements, 2) {
		args = append(args, pair[0])
	}
	return []command{args}
}

func (r *reader) receiveFieldTTLs(c *candidate, reply any) error {
	const noField = -2 // the reply of HPTTL for a field that does not exist
	ttls, err := redis.Int64s(reply, nil)
	switch {
	case lacksCommand(err):
		// A server without the command has no such TTLs. One that denies it may have them, so that is an error.
		r.lacksFieldTTLs = true
	case err != nil:
		return c.absorbWrongType(err)
	case slices.ContainsFunc(ttls, func(ttl int64) bool { return ttl >= 0 }):
		c.unfit = "fields of the hash expire; Holdfast has TTLs only for whole keys"
	case slices.Contains(ttls, noField):
		c.isStale = true
	}
	return nil
}
