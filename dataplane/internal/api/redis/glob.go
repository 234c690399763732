package redis

// matches reports whether a key matches a pattern of Redis: * for any bytes, ? for one, [a-c] or [^a-c] for one of a
// set, and \ before a byte that stands for itself. It takes at most the product of both lengths in steps.
func matches(pattern, key []byte) bool {
	p := 0
	k := 0
	afterStar := -1
	starEnd := 0 // the last * stands for the key up to starEnd
	for k < len(key) {
		if p < len(pattern) && pattern[p] == '*' {
			p++
			if p == len(pattern) {
				return true
			}
			afterStar = p
			starEnd = k
			continue
		}
		if n := matchByte(pattern[p:], key[k]); n > 0 {
			p = p + n
			k = k + 1
			continue
		}
		if afterStar < 0 {
			return false
		}
		starEnd++
		p = afterStar
		k = starEnd
	}
	for p < len(pattern) && pattern[p] == '*' {
		p++
	}
	return p == len(pattern)
}

// matchByte returns the length of the pattern's first element if that matches c, and otherwise 0.
func matchByte(pattern []byte, c byte) int {
	switch {
	case len(pattern) == 0:
		return 0
	case pattern[0] == '[':
		return matchSet(pattern, c)
	case pattern[0] == '\\' && len(pattern) > 1:
		if pattern[1] == c {
			return 2
		}
	case pattern[0] == '?' || pattern[0] == c:
		return 1
	}
	return 0
}

// matchSet is matchByte for a set. The end of the pattern ends the set too.
func matchSet(pattern []byte, c byte) int {
	i := 1
	isNegated := len(pattern) > 1 && pattern[1] == '^'
	isMember := false
	if isNegated {
		i++
	}
	for ; i < len(pattern) && pattern[i] != ']'; i++ {
		low, high := pattern[i], pattern[i]
		if low == '\\' && i+1 < len(pattern) {
			i++
			low, high = pattern[i], pattern[i]
		} else if i+2 < len(pattern) && pattern[i+1] == '-' {
			i += 2
			high = pattern[i]
		}
		isMember = isMember || (min(low, high) <= c && c <= max(low, high))
	}
	if isMember == isNegated {
		return 0
	}
	return min(i+1, len(pattern))
}

// literalPrefix returns the bytes with which all keys that match a pattern begin.
func literalPrefix(pattern []byte) (prefix []byte) {
	for i := 0; i < len(pattern) && pattern[i] != '*' && pattern[i] != '?' && pattern[i] != '['; i++ {
		if pattern[i] == '\\' && i+1 < len(pattern) {
			i++
		}
		prefix = append(prefix, pattern[i])
	}
	return prefix
}
