package history

import (
	"maps"
	"math"
	"slices"
	"strings"
)

// A unit contains the operations that are checked together: those on the keys for which UnitOf returns one name.
type unit struct {
	keys       map[string]int // the index of each key's content in the state
	operations []*input
	readers    map[Item]int // by key and value: see countReaders
}

// input is what an operation does to the keys of a unit.
type input struct {
	*Operation
	reads  []Operation // a list reads each key of the unit in its range
	someOf [][]string  // the keys of each common prefix that a list has found, of which at least one has a value
}

// String returns the operation and its outcome. For a list it includes only the unit's keys.
func (in *input) String() string {
	if in.Page == nil {
		return in.Operation.String()
	}
	text := "list:"
	if in.IsRestored() {
		text = in.Node + ":"
	}
	for i := range in.reads {
		text += " " + in.reads[i].Key + " " + in.reads[i].String()
	}
	for _, keys := range in.someOf {
		text += " one of " + strings.Join(keys, ", ")
	}
	return text
}

// UnitOf returns the name of the keys that are checked together with a key. These are the keys with the same hash tag,
// or else with the same beginning up to a closing parenthesis. Parentheses mean nothing to the servers, so such a unit
// spans partitions. Any other key is a unit of its own.
func UnitOf(key string) string {
	if end := strings.IndexByte(key, ')'); end >= 0 && TagOf(key) == key {
		return key[:end+1]
	}
	return TagOf(key)
}

// TagOf returns what decides a key's slot: its hash tag, with the braces, or the whole key if there is no tag.
func TagOf(key string) string {
	if open := strings.IndexByte(key, '{'); open >= 0 {
		if length := strings.IndexByte(key[open+1:], '}'); length > 0 {
			return key[open : open+length+2]
		}
	}
	return key
}

// collect groups operations by unit.
func collect(operations []Operation) map[string]*unit {
	units := map[string]*unit{}
	values := map[Item]string{} // by key and ETag, to complete the lists that omit values
	for i := range operations {
		for _, key := range operations[i].Keys() {
			u := units[UnitOf(key)]
			if u == nil {
				u = &unit{keys: map[string]int{}}
				units[UnitOf(key)] = u
			}
			if _, ok := u.keys[key]; !ok {
				u.keys[key] = len(u.keys)
			}
		}
		for _, p := range operations[i].Parts() {
			switch {
			case p.ETag == "" || p.Outcome != Applied || p.Blind:
			case p.WritesValue():
				values[Item{Key: p.Key, ETag: p.ETag}] = p.Value
			case p.Kind == Get || p.Kind == Increment:
				values[Item{Key: p.Key, ETag: p.ETag}] = p.Read
			}
		}
	}

	var keys []string
	for _, u := range units {
		keys = slices.AppendSeq(keys, maps.Keys(u.keys))
	}
	slices.Sort(keys)

	for i := range operations {
		o := &operations[i]
		switch {
		case o.Outcome == NotApplied || (!o.IsWrite() && o.Outcome != Applied):
			// The operation had no effect. If a write was applied nonetheless, later reads will not fit.
		case o.Page != nil:
			addPage(units, keys, values, o)
		case o.Outcome == Unknown:
			endless := *o
			endless.Return = math.MaxInt64 // the write may take effect at any time, even after an expiry
			units[UnitOf(o.Key)].add(&input{Operation: &endless})
		default:
			units[UnitOf(o.Key)].add(&input{Operation: o})
		}
	}

	for _, u := range units {
		u.countReaders()
	}
	return units
}

// countReaders counts the reads of each value that a key can have only once. A search that replaces such a value before
// all its reads is doomed, but would notice that only after it had tried every order of the operations in between.
func (u *unit) countReaders() {
	u.readers = map[Item]int{}
	writers := map[Item]int{}
	isIncremented := map[string]bool{}
	mayFall := map[string]bool{} // something other than a positive increment changes the key
	for _, in := range u.operations {
		for _, o := range in.candidates() {
			switch o.Kind {
			case Get:
				if in.Outcome == Applied && !in.IsRestored() && o.showsValue() {
					u.readers[Item{Key: o.Key, Value: o.Read}]++
				}
			case Increment:
				isIncremented[o.Key] = true
				mayFall[o.Key] = mayFall[o.Key] || o.Delta <= 0
			default:
				mayFall[o.Key] = true
				writers[Item{Key: o.Key, Value: o.Value}]++
			}
		}
	}
	maps.DeleteFunc(u.readers, func(i Item, _ int) bool { return writers[i] > 1 || (isIncremented[i.Key] && mayFall[i.Key]) })
}

// candidates returns the operations on one key each that may have run.
func (in *input) candidates() []Operation {
	switch t := in.Transaction; {
	case in.Page != nil:
		return in.reads
	case t == nil:
		return []Operation{*in.Operation}
	case in.Outcome == Unknown:
		return slices.Concat(t.Then, t.Else)
	default:
		return t.Branch()
	}
}

func (o *Operation) showsValue() bool {
	return o.Kind == Get && o.Outcome != Unknown && o.Found && !o.Blind
}

// countDown sets the number of reads that a key's value awaits after an operation. It returns false if the operation
// replaces a value too early.
func (u *unit) countDown(before content, o *Operation, after *content) bool {
	if after.exists == before.exists && after.value == before.value {
		after.unread = before.unread
		if o.showsValue() && after.unread > 0 {
			after.unread--
		}
		return true
	}
	if after.exists {
		after.unread = u.readers[Item{Key: o.Key, Value: after.value}]
	}
	return before.unread == 0
}

// add adds an operation to the history of the unit.
func (u *unit) add(in *input) { u.operations = append(u.operations, in) }

// addPage adds a page of a list to all units with keys in its range. keys has all keys, sorted.
func addPage(units map[string]*unit, keys []string, values map[Item]string, o *Operation) {
	found := map[string]*Item{}
	for i := range o.Page.Items {
		found[o.Page.Items[i].Key] = &o.Page.Items[i]
	}

	inputs := map[string]*input{}
	inputOf := func(key string) *input {
		name := UnitOf(key)
		if inputs[name] == nil {
			inputs[name] = &input{Operation: o}
			units[name].add(inputs[name])
		}
		return inputs[name]
	}
	isOneMoment := func(key string) bool {
		spansPartitions := UnitOf(key) != TagOf(key)
		return !o.Page.IsStream && (!spansPartitions || o.Page.IsSnapshot || o.IsRestored())
	}

	summarized := map[string][]string{} // the keys of each listed common prefix
	first, _ := slices.BinarySearch(keys, max(o.Page.After, o.Page.Prefix))
	for _, key := range keys[first:] {
		if !strings.HasPrefix(key, o.Page.Prefix) {
			break
		}
		if !o.Page.Covers(key) {
			if name, _ := o.Page.Name(key); o.Page.IsInRange(name) {
				summarized[name] = append(summarized[name], key)
			}
			continue
		}

		get := o.read(key, found[key])
		if value, ok := values[Item{Key: key, ETag: get.ETag}]; get.Blind && ok {
			get.Read = value
			get.Blind = false
		}

		if isOneMoment(key) {
			in := inputOf(key)
			in.reads = append(in.reads, get)
		} else {
			units[UnitOf(key)].add(&input{Operation: &get})
		}
	}

	// A common prefix proves something about a unit only if no other unit has keys with that prefix.
	for _, prefix := range o.Page.CommonPrefixes {
		some := summarized[prefix]
		isInOtherUnit := func(key string) bool { return UnitOf(key) != UnitOf(prefix) }
		if len(some) > 0 && isOneMoment(prefix) && !slices.ContainsFunc(some, isInOtherUnit) {
			in := inputOf(prefix)
			in.someOf = append(in.someOf, some)
		}
	}
}

// apply returns the contents after an operation, or false if its response does not fit them.
func (u *unit) apply(s []content, in *input) (bool, []content) {
	switch {
	case in.Transaction != nil:
		return u.transact(s, in.Operation)
	case in.IsRestored():
		return u.allowsRestored(s, in), s // an expiry in the other cluster says nothing about this one
	case in.Page != nil:
		if slices.ContainsFunc(in.someOf, func(keys []string) bool { return u.countExisting(s, keys) == 0 }) {
			return false, s
		}
		return u.run(s, in.reads)
	}
	return u.run(s, []Operation{*in.Operation})
}

// allowsRestored reports whether a restore of these contents may lead to a page.
func (u *unit) allowsRestored(s []content, in *input) bool {
	for i := range in.reads {
		read := &in.reads[i]
		if !s[u.keys[read.Key]].allowsRestored(read, in.Page.Age) {
			return false
		}
	}
	return true
}

// run is the step of operations on one key each, at one moment.
func (u *unit) run(s []content, operations []Operation) (bool, []content) {
	next := s
	for i := range operations {
		place := u.keys[operations[i].Key]
		ok, c := next[place].step(&operations[i])
		if !ok || !u.countDown(next[place], &operations[i], &c) {
			return false, s
		}
		if c != next[place] {
			if &next[0] == &s[0] {
				next = slices.Clone(s) // states are immutable
			}
			next[place] = c
		}
	}
	return true, next
}

// transact is the step of a transaction. If the outcome is unknown, every check that may hold is assumed to hold. For a
// key that may have expired, this is sound only if Else writes nothing, because a failed check is then
// indistinguishable from a transaction that never ran.
func (u *unit) transact(s []content, o *Operation) (bool, []content) {
	t := o.Transaction
	if o.Outcome != Unknown && u.countExisting(s, t.Counted) != t.Existing {
		return false, s
	}

	branch := o.Transaction.Then
	now := slices.Clone(s) // states are immutable
	for i := range t.Checks {
		c := &t.Checks[i]
		key := &now[u.keys[c.Key]]
		mayHold, mayFail := key.meets(c, o)
		fails := i+1 == t.Failed
		switch {
		case o.Outcome == Unknown:
			fails = !mayHold
		case fails && !mayFail, !fails && !mayHold:
			return false, s
		}

		testsExistence := c.Absent || (c.Value == "" && c.ETag == "")
		foundAbsent := testsExistence && fails != c.Absent
		if o.Outcome != Unknown && foundAbsent {
			*key = key.withoutValue() // the value has expired, if the key had one
		}
		if fails {
			branch = t.Else
			break
		}
	}

	operations := slices.Clone(branch)
	for i := range operations {
		operations[i].Call = o.Call
		operations[i].Return = o.Return
		operations[i].Outcome = o.Outcome
	}
	return u.run(now, operations)
}

func (u *unit) countExisting(s []content, keys []string) (count int) {
	for _, key := range keys {
		if s[u.keys[key]].exists {
			count++
		}
	}
	return count
}

// meets reports whether a check of a transaction may hold, and whether it may fail. Both are true if the
// value may have expired.
func (s content) meets(c *Condition, o *Operation) (mayHold, mayFail bool) {
	mayBeAbsent := s.maybeAbsent(o)
	switch {
	case c.IsWatched:
		return s.watchers&watcherBit(o.Client) != 0, true
	case c.Absent:
		return mayBeAbsent, s.exists
	case c.ETag != "":
		matches, maybe := s.matches(&Operation{Expected: c.Value, IfMatch: c.ETag})
		return matches, !matches || maybe || mayBeAbsent
	case c.Value != "":
		return s.exists && s.value == c.Value, mayBeAbsent || s.value != c.Value
	}
	return s.exists, mayBeAbsent
}
