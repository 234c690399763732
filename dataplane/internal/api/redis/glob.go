package redis

// matches reports whether a key matches a Redis glob pattern. In a pattern, * matches any bytes, ? matches one byte,
// [a-c] and [^a-c] match one byte of a set, and \ escapes the next byte. The running time is at most proportional to
// the product of both lengths.
func matches(pattern, key []byte) bool {
	const noStar = -1
	var p, k int        // the positions in pattern and key
	afterStar := noStar // the position in pattern after the last *
	starEnd := 0        // the position in key up to which that * matches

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
			p += n
			k++
			continue
		}

		// After a mismatch, let the last * match one more byte, and retry from there.
		if afterStar == noStar {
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

// matchSet is like matchByte, for a pattern that begins with a set. An unclosed set extends to the end of the pattern.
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
		if min(low, high) <= c && c <= max(low, high) { // a range may be reversed, as in [z-a]
			isMember = true
		}
	}

	if isMember == isNegated {
		return 0
	}
	return min(i+1, len(pattern))
}

// literalPrefix returns the bytes with which all keys that match a pattern begin.
func literalPrefix(pattern []byte) (prefix []byte) {
	for i := 0; i < len(pattern); i++ {
		if c := pattern[i]; c == '*' || c == '?' || c == '[' {
			break
		}
		if pattern[i] == '\\' && i+1 < len(pattern) {
			i++
		}
		prefix = append(prefix, pattern[i])
	}
	return prefix
}
