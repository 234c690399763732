package main

// raftRules has the rules that keep the coordinators' state machines equal.
var raftRules = []rule{
	{"4 raft: a snapshot loses the history of the map", []edit{{stateDir + "snapshot.go",
		"&m.bookkeeping}", "func() *bookkeeping { b := m.bookkeeping; b.History.Hash = 0; return &b }()}"}}, scenario{}},
	{"4 raft: a command depends on the local clock", []edit{
		{stateDir + "moves.go", "import (\n	\"fmt\"\n", "import (\n	\"fmt\"\n	\"time\"\n"},
		{stateDir + "moves.go", "move.StartVersion = t.index", "move.StartVersion = uint64(time.Now().UnixNano())"},
	}, scenario{}},
	{"4 raft: a report about a known map freezes the map", []edit{{stateDir + "frozen_map.go",
		"	if t.bookkeeping.History.compare(stamp) == KnownStamp {\n", "	if false {\n"}},
		scenario{"coordinator/state", "TestOwnMapsAreKnown"}},
}
