package redissource

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/gomodule/redigo/redis"
)

// slotCount is the number of slots of a Redis Cluster.
const slotCount = 16384

var errResharding = errors.New("the cluster is migrating slots or has failed over, so keys may be missing; " +
	"repeat the import when the cluster is stable")

// addCluster adds the nodes in a reply to CLUSTER SLOTS. It identifies primaries by their IDs, because several may
// announce the same address.
func (s *Source) addCluster(ranges []any) error {
	s.isCluster = true
	slots := 0
	for _, reply := range ranges {
		var first, last int
		nodes, err := scanArray(reply, &first, &last)
		if err != nil {
			return err
		}
		slots += last - first + 1
		isValidRange := 0 <= first && first <= last && last < slotCount
		if !isValidRange || slots > slotCount {
			return malformed("CLUSTER SLOTS has an invalid or repeated range, %d to %d", first, last)
		}

		if err := s.addRange(first, last, nodes); err != nil {
			return err
		}
	}

	if len(s.shards) == 0 {
		return errors.New("the node belongs to no cluster with slots")
	}
	return nil
}

// addRange adds the nodes that serve a range of slots. The primary comes first.
func (s *Source) addRange(first, last int, nodes []any) error {
	for i, node := range nodes {
		addr, id, err := s.parseNode(node)
		if err != nil {
			return err
		}

		if i == 0 {
			sh := s.findOrAddShard(addr, id)
			sh.slots = appendSlots(sh.slots, first, last)
		} else if !slices.Contains(s.replicas, addr) {
			s.replicas = append(s.replicas, addr)
		}
	}
	return nil
}

// parseNode parses a node in the reply of CLUSTER SLOTS.
func (s *Source) parseNode(reply any) (addr, id string, err error) {
	var host string
	var port int
	if _, err := scanArray(reply, &host, &port, &id); err != nil {
		return "", "", err
	}
	if host == "" || host == "?" { // the node does not know its address, or its host name
		host = hostOf(s.addr)
	}
	return net.JoinHostPort(printable(host), strconv.Itoa(port)), printable(id), nil
}

// scanArray stores the first elements of an array from CLUSTER SLOTS, and returns the others.
func scanArray(reply any, into ...any) ([]any, error) {
	elements, err := redis.Values(reply, nil)
	if err != nil {
		return nil, fmt.Errorf("parse CLUSTER SLOTS: %w", err)
	}
	rest, err := redis.Scan(elements, into...)
	if err != nil {
		return nil, fmt.Errorf("parse CLUSTER SLOTS: %w", err)
	}
	return rest, nil
}

// findOrAddShard returns the shard of a primary.
func (s *Source) findOrAddShard(addr, id string) *shard {
	if i := slices.IndexFunc(s.shards, func(sh *shard) bool { return sh.id == id }); i >= 0 {
		return s.shards[i]
	}
	sh := &shard{addr: addr, id: id}
	s.shards = append(s.shards, sh)
	return sh
}

// appendSlots appends the slots from first to last inclusive. It omits numbers that are not valid slots.
func appendSlots(slots []int, first, last int) []int {
	for slot := max(first, 0); slot <= min(last, slotCount-1); slot++ {
		slots = append(slots, slot)
	}
	return slots
}

// checkSlots verifies that the connection leads to the shard's primary, and that this primary serves exactly the
// shard's slots and is not migrating any.
func (s *Source) checkSlots(c conn, sh *shard) error {
	if !s.isCluster {
		return nil
	}
	nodes, err := redis.String(c.do("cluster", "nodes"))
	if err != nil {
		return err
	}

	const idColumn, flagsColumn, slotsColumn = 0, 2, 8
	for line := range strings.Lines(nodes) {
		columns := strings.Fields(line)
		isOwnLine := len(columns) >= slotsColumn && strings.Contains(columns[flagsColumn], "myself")
		if !isOwnLine {
			continue
		}

		if columns[idColumn] != sh.id {
			return ConfigError{fmt.Errorf("the address leads to node %s, and not to %s; "+
				"each primary must announce its own address", printable(columns[idColumn]), sh.id)}
		}
		if isSameSlots(columns[slotsColumn:], sh.slots) {
			return nil
		}
	}
	return errResharding // the node's slots have changed since CLUSTER SLOTS, or it does not list itself
}

// isSameSlots reports whether ranges of CLUSTER NODES, such as "5" and "7-9", cover exactly these slots.
// The entry of a migrating slot does not parse as a range, so it makes the result false.
func isSameSlots(ranges []string, want []int) bool {
	var slots []int
	for _, text := range ranges {
		from, to, _ := strings.Cut(text, "-")
		if to == "" {
			to = from
		}
		first, firstErr := strconv.Atoi(from)
		last, lastErr := strconv.Atoi(to)
		if firstErr != nil || lastErr != nil {
			return false
		}
		if len(slots) > slotCount { // a reply that repeats ranges must not exhaust the memory
			return false
		}
		slots = appendSlots(slots, first, last)
	}

	slices.Sort(slots)
	return slices.Equal(slots, slices.Sorted(slices.Values(want)))
}
