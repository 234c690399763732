package wire

import (
	"github.com/holdfast-io/holdfast/dataplane/codec"
	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// AppendConfiguration appends the encoding of a partition's configuration.
func AppendConfiguration(dst []byte, c *partition.Configuration) []byte {
	w := codec.Walker{Out: dst}
	walkConfiguration(&w, c)
	return w.Out
}

// DecodeConfiguration decodes the configuration at the start of b and returns the bytes
// after it. The configuration shares no memory with b.
func DecodeConfiguration(b []byte) (c *partition.Configuration, rest []byte, err error) {
	var w codec.Walker
	w.Decode("configuration", ErrMalformed, b)
	c = new(partition.Configuration)
	walkConfiguration(&w, c)
	return c, w.Rest(), w.Err()
}

func walkConfiguration(w *codec.Walker, c *partition.Configuration) {
	codec.Uint(w, &c.ID, "partition")
	codec.Uint(w, &c.Epoch, "epoch")
	codec.Fixed32(w, &c.Lineage, "lineage")
	codec.String(w, &c.Primary, "primary")
	walkReplicas(w, &c.Replicas, "replicas")
	walkReplicas(w, &c.Learners, "learners")
	walkReplicas(w, &c.Eligible, "eligible")
	walkReplicas(w, &c.Unavailable, "unavailable")
}

func walkOptionalConfiguration(w *codec.Walker, c **partition.Configuration) {
	if codec.Optional(w, c, "configuration") {
		walkConfiguration(w, *c)
	}
}

func walkReplicas(w *codec.Walker, list *[]partition.Replica, field string) {
	for r := range codec.List(w, list, field) {
		codec.String(w, &r.Node, field)
		codec.Fixed64(w, &r.Store, field)
	}
}

func walkPartitions(w *codec.Walker, list *[]partition.ID) {
	for id := range codec.List(w, list, "partitions") {
		codec.Uint(w, id, "partition")
	}
}

func walkPosition(w *codec.Walker, p *entry.Position, field string) {
	codec.Uint(w, &p.Sequence, field)
	codec.Uint(w, &p.Epoch, field)
}

// walkRequestKind visits the first byte of a request that is no operation.
func walkRequestKind(w *codec.Walker, want byte) {
	kind := [1]byte{want}
	codec.Array(w, kind[:], "kind")
	w.Check(kind[0] == want, "kind")
}

// copyKeyValue copies a key and a value with one allocation. Empty ones become nil.
func copyKeyValue(key, value []byte) (k, v []byte) {
	if len(key)+len(value) == 0 {
		return nil, nil
	}
	b := make([]byte, len(key)+len(value))
	at := copy(b, key)
	copy(b[at:], value)
	if at > 0 {
		k = b[:at:at]
	}
	if at < len(b) {
		v = b[at:]
	}
	return k, v
}
