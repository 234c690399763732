package history

// Summary counts the operations of a history by their outcome.
type Summary struct {
	Acknowledged, Reads, ConditionsFailed, NotApplied, Unknown int
	Reasons                                                    map[string]int // why operations were not applied
	Slowest                                                    *Operation     // the slowest applied operation; nil: none was applied
}

// Summarize counts the operations. reason shortens the Detail of an operation that was not
// applied, so that equal reasons are counted together.
func Summarize(operations []Operation, reason func(detail string) string) Summary {
	s := Summary{Reasons: map[string]int{}}
	for i := range operations {
		o := &operations[i]
		switch {
		case o.Outcome == Unknown:
			s.Unknown++
		case o.Outcome == NotApplied:
			s.NotApplied++
			s.Reasons[reason(o.Detail)]++
		case o.Outcome == ConditionFailed:
			s.ConditionsFailed++
		case o.IsWrite():
			s.Acknowledged++
		default:
			s.Reads++
		}
		if o.Outcome == Applied && (s.Slowest == nil || o.Return-o.Call > s.Slowest.Return-s.Slowest.Call) {
			s.Slowest = o
		}
	}
	return s
}
