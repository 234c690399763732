package redis

import (
	"bytes"

	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

// clonedReply returns a bulk string with a copy of data, so that a short reply does not keep a whole value in memory.
func clonedReply(data []byte) resp.Reply { return resp.Bytes(bytes.Clone(data)) }

func scoreReply(score float64) resp.Reply {
	return resp.Double(string(collection.AppendScore(make([]byte, 0, 32), score)))
}

// columns selects the parts of an element that appear in a reply.
type columns uint8

const (
	nameColumn columns = 1 << iota
	valueColumn
	scoreColumn
	scoreTextColumn // the score is a bulk string in RESP3 too
	nested          // two columns are an array in RESP2 too

	noColumn columns = 0
)

// pack returns a reply with the selected parts of the elements at the given positions. shape is resp.Array, resp.Set,
// resp.Map or resp.Pairs.
func pack(c *collection.Collection, at positions, parts columns, shape func(...resp.Reply) resp.Reply) resp.Reply {
	var p resp.Packer
	var score []byte
	for i := range at {
		if parts&nested != 0 {
			p.BeginPair()
		}
		if parts&nameColumn != 0 {
			p.AddBytes(c.Name(i))
		}

		switch {
		case parts&valueColumn != 0:
			p.AddBytes(c.Value(i))
		case parts&scoreColumn != 0:
			score = collection.AppendScore(score[:0], c.Score(i))
			p.AddDouble(score)
		case parts&scoreTextColumn != 0:
			score = collection.AppendScore(score[:0], c.Score(i))
			p.AddBytes(score)
		}
	}
	return p.As(shape)
}

// shape returns the usual shape of a reply with these columns.
func (parts columns) shape() func(...resp.Reply) resp.Reply {
	if parts == nameColumn {
		return resp.Array
	}
	return resp.Pairs
}
