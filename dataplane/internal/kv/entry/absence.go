package entry

// Absence is the version of a key without a value. It names a range of the partition's log in which the key was absent.
// Unlike ETags, two absences of an unchanged key may differ, because each replica knows another part of the log. They
// are therefore compared with Overlaps (rule R3).
type Absence struct {
	IsKnown bool // the zero value proves nothing
	Lineage uint32
	From    uint64 // when the key was read, no later entry had deleted it
	Until   uint64 // the read has seen the entries up to this one
}

// Overlaps reports whether two reads of a key prove that it was absent all the time between them. Their order does not
// matter. If the key had a value in between, the later read would know of a delete that the earlier one has not seen.
func (a Absence) Overlaps(b Absence) bool {
	areComparable := a.IsKnown && b.IsKnown && a.Lineage == b.Lineage
	return areComparable && a.From <= b.Until && b.From <= a.Until
}
