package coordinator_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/partition"
)

// raftChecker checks the five properties in figure 3 of the Raft paper (Ongaro and Ousterhout, 2014), and that no
// term decreases. It believes nothing that the library reports about itself. Instead it watches every write to the
// members' stores, and derives from them who leads and what is committed.
type raftChecker struct {
	t             *testing.T
	initialVoters []string

	mu         sync.Mutex
	terms      map[string]uint64   // the stored term of each member
	leaders    map[uint64]string   // the leader of each term, which is the first member to store an entry of it
	newest     map[uint64]position // the last entry that the leader of each term has created
	entries    map[position]*loggedEntry
	committed  []position        // the committed entries, by index
	commitTerm []uint64          // the term in which each of them was committed
	histories  map[uint64]uint64 // the history hash of each version of the map
	latestTerm uint64            // the highest term that has had a leader
}

// position identifies an entry of Raft's log.
type position struct{ index, term uint64 }

// loggedEntry is an entry that at least one member has stored.
type loggedEntry struct {
	content  string
	previous position
	holders  map[string]bool // the members that stored it while they were in its term
	voters   []string        // the voters of the last configuration up to this entry
}

// isHeldByMajority reports whether more than half of some voters have stored the entry.
func (e *loggedEntry) isHeldByMajority(voters []string) bool {
	holders := 0
	for _, id := range voters {
		if e.holders[id] {
			holders++
		}
	}
	return holders > len(voters)/2
}

// firstEntry is the configuration that all members write before Raft starts.
var firstEntry = position{index: 1, term: 1}

func newRaftChecker(t *testing.T, initialVoters []string) *raftChecker {
	return &raftChecker{
		t:             t,
		initialVoters: initialVoters,
		newest:        map[uint64]position{},
		terms:         map[string]uint64{},
		leaders:       map[uint64]string{},
		entries:       map[position]*loggedEntry{},
		committed:     []position{{}, firstEntry},
		commitTerm:    []uint64{0, firstEntry.term},
		histories:     map[uint64]uint64{},
	}
}

// watch makes the checker see the writes of a coordinator.
func (c *raftChecker) watch(config *coordinator.Config) {
	id := config.ID
	config.WrapRaftStores = func(s coordinator.RaftStores) coordinator.RaftStores {
		watched := watchedStores{LogStore: s.Log, StableStore: s.Stable, snapshots: s.Snapshots, id: id, checker: c}
		s.Log = watched
		s.Stable = watched
		return s
	}
}

func (c *raftChecker) storedTerm(id string, term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if term < c.terms[id] {
		c.t.Errorf("the term of %s decreased from %d to %d", id, c.terms[id], term)
	}
	c.terms[id] = term
}

// emptied records that a member has lost its data directory.
func (c *raftChecker) emptied(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.terms, id)
}

func (c *raftChecker) storedEntry(id string, l *raft.Log, previous position) {
	c.mu.Lock()
	defer c.mu.Unlock()

	at := position{index: l.Index, term: l.Term}
	if at == firstEntry {
		return // a new member receives it from the leader
	}

	content := fmt.Sprintf("%v %x of %v", l.Type, l.Data, l.AppendedAt.UnixNano())
	entry := c.entries[at]
	if entry == nil {
		c.createdEntry(id, at, previous)
		entry = &loggedEntry{content: content, previous: previous, holders: map[string]bool{}}
		entry.voters = c.votersAfter(previous, l)
		c.entries[at] = entry
		c.newest[at.term] = at
	}

	// If all copies of an entry agree on their predecessor, then the logs are equal up to that entry.
	if content != entry.content {
		c.t.Errorf("Log Matching: %s stored %s at %+v, want %s", id, content, at, entry.content)
	}
	if previous != entry.previous {
		c.t.Errorf("Log Matching: %s stored %+v after %+v, want it after %+v", id, at, previous, entry.previous)
	}

	if c.terms[id] == at.term {
		entry.holders[id] = true
	}
	c.commitHeldEntries(at)
}

// votersAfter returns the voters once an entry is appended to the log that ends with previous.
func (c *raftChecker) votersAfter(previous position, l *raft.Log) (voters []string) {
	if l.Type != raft.LogConfiguration {
		return c.votersAt(previous)
	}

	for _, server := range raft.DecodeConfiguration(l.Data).Servers {
		if server.Suffrage == raft.Voter {
			id, _, _ := strings.Cut(string(server.ID), "/") // the ID of the data directory follows
			voters = append(voters, id)
		}
	}
	slices.Sort(voters)
	return voters
}

func (c *raftChecker) votersAt(at position) []string {
	if entry := c.entries[at]; entry != nil {
		return entry.voters
	}
	return c.initialVoters
}

// committedVoters returns the voters of the last committed configuration.
func (c *raftChecker) committedVoters() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.votersAt(c.committed[len(c.committed)-1])
}

// commitHeldEntries commits the last entry of a term, up to last, that a majority has stored. A leader uses a
// configuration as soon as it has appended it, so a majority of that one commits earlier entries too (Ongaro, 2014,
// section 4.1).
func (c *raftChecker) commitHeldEntries(last position) {
	leadersVoters := c.votersAt(c.newest[last.term])
	for at := last; at.term == last.term && at.index >= uint64(len(c.committed)); at = c.entries[at].previous {
		if entry := c.entries[at]; entry.isHeldByMajority(entry.voters) || entry.isHeldByMajority(leadersVoters) {
			c.commit(at)
			return
		}
	}
}

// createdEntry checks an entry that no member has stored before, and whose writer therefore acts as a leader.
func (c *raftChecker) createdEntry(id string, at, previous position) {
	if leader, isTaken := c.leaders[at.term]; isTaken {
		if leader != id {
			c.t.Errorf("Election Safety: %s and %s both lead in term %d", leader, id, at.term)
		}
		return
	}

	// A leader that was slow to store its first entry need not have what later leaders have committed since.
	last := len(c.committed) - 1
	for c.commitTerm[last] > at.term {
		last--
	}
	if needed := c.committed[last]; c.ancestor(previous, needed.index) != needed {
		c.t.Errorf("Leader Completeness: %s leads in term %d without the committed entry %+v", id, at.term, needed)
	}

	c.leaders[at.term] = id
	c.latestTerm = max(c.latestTerm, at.term)
}

// ancestor returns the entry with an index in the log that ends with last, or last itself if that log is shorter.
func (c *raftChecker) ancestor(last position, index uint64) position {
	for last.index > index && c.entries[last] != nil {
		last = c.entries[last].previous
	}
	return last
}

// commit records that an entry and its predecessors are committed.
func (c *raftChecker) commit(at position) {
	for index := uint64(len(c.committed)); index <= at.index; index++ {
		c.committed = append(c.committed, c.ancestor(at, index))
		c.commitTerm = append(c.commitTerm, at.term)
	}
}

// committedAt returns the committed entry with an index, or false if there is none yet.
func (c *raftChecker) committedAt(index uint64) (position, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if index >= uint64(len(c.committed)) {
		return position{}, false
	}
	return c.committed[index], true
}

// deletedEntry checks the deletion of an entry that the member's snapshot does not contain.
func (c *raftChecker) deletedEntry(id string, at position) {
	if committed, ok := c.committedAt(at.index); ok && committed == at {
		c.t.Errorf("%s deleted the committed entry %+v", id, at)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.leaders[c.terms[id]] == id {
		c.t.Errorf("Leader Append-Only: %s deleted %+v while it led", id, at)
	}
}

// applied checks a member's map. Its version is the index of an entry, and its history is a hash of all commands.
func (c *raftChecker) applied(id string, stamp partition.Stamp) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if stamp.Version >= uint64(len(c.committed)) {
		c.t.Errorf("State Machine Safety: %s applied entry %d before it was committed", id, stamp.Version)
	}
	if history, isKnown := c.histories[stamp.Version]; isKnown && history != stamp.History {
		c.t.Errorf("State Machine Safety: %s applied other commands up to entry %d than another member", id, stamp.Version)
	}
	c.histories[stamp.Version] = stamp.History
}

// progress returns the highest term that has had a leader, and the numbers of leaders and of committed entries.
func (c *raftChecker) progress() (latestTerm uint64, leaders, committed int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.latestTerm, len(c.leaders), len(c.committed) - 1
}

// watchedStores report the writes of one member to a raftChecker.
type watchedStores struct {
	raft.LogStore
	raft.StableStore
	snapshots raft.SnapshotStore
	id        string
	checker   *raftChecker
}

func (s watchedStores) SetUint64(key []byte, value uint64) error {
	if string(key) == "CurrentTerm" {
		s.checker.storedTerm(s.id, value)
	}
	return s.StableStore.SetUint64(key, value)
}

func (s watchedStores) StoreLogs(logs []*raft.Log) error {
	previous := s.positionOf(logs[0].Index - 1)
	for _, l := range logs {
		s.checker.storedEntry(s.id, l, previous)
		previous = position{index: l.Index, term: l.Term}
	}
	return s.LogStore.StoreLogs(logs)
}

func (s watchedStores) DeleteRange(first, last uint64) error {
	for index := max(first, s.snapshot().index+1); index <= last; index++ {
		s.checker.deletedEntry(s.id, s.positionOf(index))
	}
	return s.LogStore.DeleteRange(first, last)
}

// positionOf returns the member's entry with an index. A snapshot overrides the log, which may have a stale entry.
func (s watchedStores) positionOf(index uint64) position {
	var l raft.Log
	err := s.GetLog(index, &l)
	stored := position{index: l.Index, term: l.Term}

	if committed, ok := s.checker.committedAt(index); ok && err == nil && stored == committed {
		return stored // reading the snapshot would double the time of the test
	}

	switch snapshot := s.snapshot(); {
	case index == snapshot.index:
		return snapshot
	case index < snapshot.index && err != nil: // the snapshot stands for all committed entries before it
		committed, _ := s.checker.committedAt(index)
		return committed
	}
	return stored
}

// snapshot returns the last entry of the member's snapshot, or zero.
func (s watchedStores) snapshot() position {
	list, _ := s.snapshots.List() // after an error the coordinator stops, which fails the test
	if len(list) == 0 {
		return position{}
	}
	return position{index: list[0].Index, term: list[0].Term}
}
