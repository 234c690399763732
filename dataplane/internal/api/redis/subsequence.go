package redis

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

// maxSubsequenceCells limits the product of the two lengths in LCS, to which its time and memory are proportional.
const maxSubsequenceCells = 1 << 20

type subsequenceOptions struct {
	wantsLength, wantsRanges, wantsRangeLengths bool

	minRangeLength int64
}

func parseSubsequenceOptions(args [][]byte) (o subsequenceOptions, err error) {
	for i := 0; i < len(args); i++ {
		switch {
		case is(args[i], "len"):
			o.wantsLength = true
		case is(args[i], "idx"):
			o.wantsRanges = true
		case is(args[i], "withmatchlen"):
			o.wantsRangeLengths = true
		case is(args[i], "minmatchlen") && i+1 < len(args):
			i++
			if o.minRangeLength, err = parseInt(args[i]); err != nil {
				return o, err
			}
		default:
			return o, errSyntax
		}
	}

	if o.wantsLength && o.wantsRanges {
		return o, replyError("ERR If you want both the length and indexes, please just use IDX.")
	}
	return o, nil
}

func planLCS(r invocation) (plan, error) {
	o, optionErr := parseSubsequenceOptions(r.args[3:])
	p := reading(func(v []*value) resp.Reply {
		a, b := v[0].data, v[1].data
		switch {
		case v[0].format.IsCollection() || v[1].format.IsCollection():
			return resp.Error("ERR The specified keys must contain string values")
		case optionErr != nil: // Redis checks the types first
			return replyFor(optionErr)
		case int64(len(a))*int64(len(b)) > maxSubsequenceCells:
			const format = "the product of the two lengths is limited to %d; compare longer values in the client"
			return overLimit(fmt.Sprintf(format, maxSubsequenceCells)).reply()
		}
		return o.reply(a, commonRanges(a, b))
	})

	p.growth = 2 * maxSubsequenceCells // each cell is a uint16
	return p, nil
}

// commonRange is a run of bytes that occurs in both strings.
type commonRange struct{ inA, inB, length int }

// prefixTable contains the length of the longest common subsequence for each pair of prefixes of two strings.
type prefixTable struct {
	lengths []uint16
	width   int // the length of the second string
}

func newPrefixTable(a, b []byte) prefixTable {
	t := prefixTable{lengths: make([]uint16, len(a)*len(b)), width: len(b)}
	for i := range a {
		for j := range b {
			length := max(t.lengthUpTo(i-1, j), t.lengthUpTo(i, j-1))
			if a[i] == b[j] {
				length = t.lengthUpTo(i-1, j-1) + 1
			}
			t.lengths[i*t.width+j] = length
		}
	}
	return t
}

// lengthUpTo returns the length for the prefixes that end at the indexes i and j. An empty prefix ends at -1.
func (t prefixTable) lengthUpTo(i, j int) uint16 {
	if i < 0 || j < 0 {
		return 0
	}
	return t.lengths[i*t.width+j]
}

// commonRanges returns a longest common subsequence, last range first. If there are several, it picks the same one as
// Redis.
// See Wagner and Fischer, "The String-to-String Correction Problem", 1974.
func commonRanges(a, b []byte) (ranges []commonRange) {
	table := newPrefixTable(a, b)

	// Walk back from the ends of both strings, and collect the runs of equal bytes.
	for i, j := len(a)-1, len(b)-1; i >= 0 && j >= 0; {
		length := 0
		for i >= 0 && j >= 0 && a[i] == b[j] {
			length++
			i--
			j--
		}
		switch {
		case length > 0:
			ranges = append(ranges, commonRange{inA: i + 1, inB: j + 1, length: length})
		case table.lengthUpTo(i-1, j) > table.lengthUpTo(i, j-1):
			i--
		default:
			j--
		}
	}
	return ranges
}

func (o subsequenceOptions) reply(a []byte, ranges []commonRange) resp.Reply {
	var common []byte
	for _, r := range slices.Backward(ranges) {
		common = append(common, a[r.inA:r.inA+r.length]...)
	}
	if o.wantsLength {
		return resp.Int(len(common))
	}
	if !o.wantsRanges {
		return resp.Bytes(common)
	}
	return resp.Map(resp.Text("matches"), o.rangesReply(ranges), resp.Text("len"), resp.Int(len(common)))
}

// rangesReply lists where each range that is long enough begins and ends in both strings.
func (o subsequenceOptions) rangesReply(ranges []commonRange) resp.Reply {
	var matches []resp.Reply
	for _, r := range ranges {
		if int64(r.length) < o.minRangeLength {
			continue
		}
		match := []resp.Reply{
			resp.Array(resp.Int(r.inA), resp.Int(r.inA+r.length-1)),
			resp.Array(resp.Int(r.inB), resp.Int(r.inB+r.length-1)),
		}
		if o.wantsRangeLengths {
			match = append(match, resp.Int(r.length))
		}
		matches = append(matches, resp.Array(match...))
	}
	return resp.Array(matches...)
}
